# First create the secret: kubectl create secret generic distlock --from-literal=url=redis://cache/
apiVersion: v1
kind: ConfigMap
metadata:
  name: crontab
data:
  crontab: |
    CRON_TZ=Europe/Berlin
    # distlock: nightly-report --max-time 2h
    30 1 * * *  /app/report.sh
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cron
spec:
  replicas: 3
  selector:
    matchLabels: {app: cron}
  template:
    metadata:
      labels: {app: cron}
    spec:
      # A run that takes longer is killed, and another pod takes it over.
      terminationGracePeriodSeconds: 600
      containers:
      - name: cron
        image: billing:1.0 # Your image, with your programs and distlock.
        command: [distlock, cron, --json, --listen, ":9790", /etc/distlock/crontab]
        env:
        - name: DISTLOCK_URL
          valueFrom:
            secretKeyRef: {name: distlock, key: url}
        ports:
        - {name: metrics, containerPort: 9790}
        readinessProbe:
          httpGet: {path: /healthz, port: metrics}
        volumeMounts:
        # Mount the directory: Kubernetes never updates a subPath.
        - {name: crontab, mountPath: /etc/distlock}
      volumes:
      - name: crontab
        configMap: {name: crontab}
