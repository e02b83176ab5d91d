# Prometheus rules for distlock. Copy this file, and name it under rule_files in prometheus.yml.
# docs/monitoring.md says which rule needs adapters/otel, and which also works with `distlock serve`.
# A rule without series is silent.
#
# Each rule merges all processes. If one Prometheus watches several deployments, or several backends
# of one kind (all SQL tables are `sqldb`), add the label that tells them apart to each `by` and `on`.
groups:
  - name: distlock-locks
    rules:
      - alert: LockBackendUnavailable
        expr: max by (distlock_backend) (distlock_backend_stalled_seconds) > 15
        annotations:
          summary: "The {{ $labels.distlock_backend }} backend does not reply to a program. Run distlock doctor."

      - alert: LockBackendDown
        expr: |
          min by (distlock_backend) (distlock_backend_up) == 0
          or max by (distlock_backend) (changes(distlock_backend_up[10m])) > 4
        for: 1m
        annotations:
          summary: "The {{ $labels.distlock_backend }} backend cannot be read, or not reliably, so problems of jobs may go unnoticed. Run distlock doctor."

      # The range keeps the alert if the process exits later. A loss is missed if no scrape comes before the exit.
      - alert: LockLost
        expr: time() - max by (distlock_backend) (max_over_time(distlock_hold_last_loss_timestamp_seconds[10m])) < 600
        annotations:
          summary: "A hold on the {{ $labels.distlock_backend }} backend was lost, so work may have continued without its lock."

      # Choose a threshold for your program. Standbys of jobs and elections do not count.
      - alert: LockWaitTooLong
        expr: max by (distlock_backend) (distlock_wait_longest_seconds) > 300
        annotations:
          summary: "An acquire on the {{ $labels.distlock_backend }} backend has waited for {{ $value | humanizeDuration }}."

      # For each name that was passed to Watch. If all processes are gone, the alert lasts for a day.
      - alert: NoLeader
        expr: |
          max by (distlock_backend, distlock_name) (max_over_time(distlock_holding[1d]))
            unless max by (distlock_backend, distlock_name) (distlock_holding) == 1
        for: 1m
        annotations:
          summary: "No process holds {{ $labels.distlock_name }}."

      # The ranges of 3m let a partition that moves count for its former member. So a deployment stays quiet, and a failing
      # partition stays visible until all run again. If all members are gone, the alert lasts for a day.
      - alert: PartitionsNotRunning
        expr: |
          sum by (distlock_backend, distlock_name) (max_over_time(distlock_partitions_running[3m]))
            < max by (distlock_backend, distlock_name) (distlock_partitions_listed)
          or max by (distlock_backend, distlock_name) (max_over_time(distlock_partitions_failing[3m])) > 0
            unless sum by (distlock_backend, distlock_name) (distlock_partitions_running)
              == max by (distlock_backend, distlock_name) (distlock_partitions_listed)
          or max by (distlock_backend, distlock_name) (max_over_time(distlock_partitions_listed[1d]))
            unless on (distlock_backend, distlock_name) distlock_partitions_listed
        for: 5m
        annotations:
          summary: "Partitions of {{ $labels.distlock_name }} keep failing, or run nowhere. Read the members' logs."

  # A failed read or scrape removes the series of all jobs. The last `or` of a rule keeps its alert
  # until the next successful read, or until the backend has had no source for a day.
  - name: distlock-jobs
    rules:
      # The alert lasts while a job that keeps failing runs again, and ends with a success or a reset.
      # ALERTS_FOR_STATE is the time at which the alert began.
      - alert: JobFailed
        expr: |
          min by (distlock_backend, distlock_name) (distlock_job_ok) == 0
            and on (distlock_backend, distlock_name) max_over_time(distlock_job_state{distlock_state=~"failed|interrupted"}[1h])
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobFailed", alertstate="firing"})
            and on (distlock_backend, distlock_name) distlock_job_state{distlock_state="running"}
            unless max by (distlock_backend, distlock_name) (distlock_job_last_success_timestamp_seconds)
              > max by (distlock_backend, distlock_name) (ALERTS_FOR_STATE{alertname="JobFailed"})
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobFailed"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        for: 1m
        annotations:
          summary: "The job {{ $labels.distlock_name }} has failed. Run distlock jobs --history."

      - alert: JobOverdue
        expr: |
          max by (distlock_backend, distlock_name) (distlock_job_overdue) == 1
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobOverdue"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        annotations:
          summary: "The job {{ $labels.distlock_name }} has not started in time."

      - alert: JobRunningTooLong
        expr: |
          max by (distlock_backend, distlock_name) (distlock_job_over_time) == 1
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobRunningTooLong"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        for: 1m
        annotations:
          summary: "The job {{ $labels.distlock_name }} is still running after its time limit."

      # Whatever else `distlock jobs --check` reports, such as a job that was stopped or has two schedules.
      - alert: JobUnhealthy
        expr: |
          min by (distlock_backend, distlock_name) (distlock_job_ok) == 0
            unless on (distlock_backend, distlock_name) ALERTS{alertname=~"JobFailed|JobOverdue|JobRunningTooLong", alertstate="firing"}
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobUnhealthy"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        for: 5m
        annotations:
          summary: "The job {{ $labels.distlock_name }} has a problem. Run distlock jobs --check."

      # The next two report what has passed too quickly for JobFailed and JobOverdue, and last for an hour.
      # They avoid increase(), which takes any fall for a reset: the count of failed runs falls by one
      # for as long as somebody holds the lock of an interrupted job.
      - alert: JobFailsOften
        expr: |
          max by (distlock_backend, distlock_name) (
            last_over_time(distlock_job_failed_runs_total[1h]) - min_over_time(distlock_job_failed_runs_total[1h])
          ) >= 3
            unless on (distlock_backend, distlock_name) max_over_time(ALERTS{alertname="JobFailed", alertstate="firing"}[70m])
        for: 2m
        annotations:
          summary: "{{ $value }} attempts of the job {{ $labels.distlock_name }} have failed within an hour. Run distlock jobs --history."

      - alert: JobMissedRuns
        expr: |
          max by (distlock_backend, distlock_name) (
            last_over_time(distlock_job_missed_runs_total[1h]) - min_over_time(distlock_job_missed_runs_total[1h])
          ) > 0
            unless on (distlock_backend, distlock_name) max_over_time(ALERTS{alertname="JobOverdue"}[70m])
        annotations:
          summary: "The job {{ $labels.distlock_name }} has missed {{ $value }} of its slots. Run distlock jobs --history."

      # For the lines of distlock cron --listen whose results the backend does not get. A line with --every-host or
      # @reboot must succeed on the host where it has failed, and one with --overlap on any host.
      - alert: CronLineFailed
        expr: |
          group by (distlock_name) (
            distlock_cron_last_run_timestamp_seconds{distlock_state="failed", distlock_every_host="true"}
              unless ignoring (distlock_state) (
                distlock_cron_last_run_timestamp_seconds{distlock_state="succeeded"}
                  > ignoring (distlock_state) distlock_cron_last_run_timestamp_seconds{distlock_state="failed"}
              )
          )
          or max by (distlock_name) (distlock_cron_last_run_timestamp_seconds{distlock_state="failed", distlock_every_host="false"})
            unless max by (distlock_name) (max_over_time(distlock_cron_last_run_timestamp_seconds{distlock_state="succeeded"}[1d]))
              > max by (distlock_name) (distlock_cron_last_run_timestamp_seconds{distlock_state="failed"})
        for: 1m
        annotations:
          summary: "The line {{ $labels.distlock_name }} has failed. Its runner's log has the cause."

      # The backend has lost its data, or the job was reset. The alert lasts until the job starts, or for a day.
      - alert: JobMissing
        expr: |
          group by (distlock_backend, distlock_name) (max_over_time(distlock_job_ok[1d]))
            unless on (distlock_backend, distlock_name) distlock_job_ok
            and on (distlock_backend) distlock_backend_up == 1
          or group by (distlock_backend, distlock_name) (ALERTS{alertname="JobMissing"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        for: 1m
        annotations:
          summary: "The job {{ $labels.distlock_name }} is no longer listed, so nothing reports if it does not start."

      # Remove this rule if you run distlock serve for a backend that has only locks.
      - alert: NoJobs
        expr: |
          max by (distlock_backend) (distlock_backend_up) == 1 unless on (distlock_backend) distlock_job_ok
          or group by (distlock_backend) (ALERTS{alertname="NoJobs"})
            and on (distlock_backend) max_over_time(distlock_backend_up[1d]) unless on (distlock_backend) distlock_backend_up == 1
        for: 5m
        annotations:
          summary: "The {{ $labels.distlock_backend }} backend has no jobs. Check that the metrics and the jobs use the same URL."

      # node_exporter keeps serving a file that nobody writes any more.
      - alert: JobMetricsStale
        expr: time() - node_textfile_mtime_seconds{file=~"(.*/)?distlock[^/]*[.]prom"} > 300
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is {{ $value | humanizeDuration }} old. Check that cron runs."

      # The alert lasts for a day.
      - alert: JobMetricsMissing
        expr: |
          max by (distlock_backend) (max_over_time(distlock_backend_up[1d]))
            unless max by (distlock_backend) (distlock_backend_up)
        for: 5m
        annotations:
          summary: "Nothing exports the jobs of the {{ $labels.distlock_backend }} backend any more, so no alert on a job can fire."
