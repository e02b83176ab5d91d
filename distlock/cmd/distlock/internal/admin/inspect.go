package admin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// Inspect is distlock inspect.
func Inspect(ctx context.Context, flag, nameOrKey string, asJSON, asFile bool) error {
	return backend.With(ctx, flag, func(p distlock.Provider) error {
		name := backend.NameArgument(p, nameOrKey)
		all, err := distlock.Inspect(ctx, p, name)
		if err != nil {
			return err
		}
		if asFile {
			return printFile(p, name)
		}
		// A group and a job only add to the answer. So their reads are not retried, as even a denial is on
		// Kubernetes, and the holders of a lock are printed first.
		extras := driver.WithoutReadRetries(ctx)
		members := sync.OnceValue(func() []distlock.GroupMember { return groupMembers(extras, p, name) })
		foundNothing := len(all) == 0 && len(members()) == 0
		where := backend.Locate(flag, p)
		where.Announce(ctx, foundNothing, asJSON)
		switch {
		case asJSON:
			return where.PrintJSONWithGroup(all, name, members())
		case foundNothing:
			fmt.Println(where.NotHeld(name))
		}
		err = errors.Join(output.PrintDetails(os.Stdout, all, time.Now()), output.PrintGroup(os.Stdout, name, members()))
		output.PrintLastRun(extras, os.Stdout, p, name)
		return err
	})
}

// groupMembers returns the members of the partition group with that name, if there is one. A login that is only for
// locks may not read values, so an error does not fail the command.
func groupMembers(ctx context.Context, p distlock.Provider, name string) []distlock.GroupMember {
	members, err := distlock.NewPartitionGroup(p, name, nil).Members(ctx)
	if distlock.Retryable(err) && !errors.Is(err, record.ErrDenied) {
		fmt.Fprintln(os.Stderr, "distlock: cannot tell whether this is a partition group:", output.Printable(err.Error()))
	}
	return members
}

// printFile prints the path of the file of a lock, whether the file exists or not.
func printFile(p distlock.Provider, name string) error {
	files, ok := p.(*distlock.FileProvider)
	if !ok {
		return &exit.Error{Code: exit.Unavailable, Err: errors.New("--file: the locks of this backend are not files")}
	}
	fmt.Println(files.Path(distlock.KindLock, name))
	return nil
}

// List is distlock ls. args has the prefix, if there is one.
func List(ctx context.Context, flag string, args []string, asJSON, watching bool, interval time.Duration) error {
	return backend.With(ctx, flag, func(p distlock.Provider) error {
		where := backend.Locate(flag, p)
		_, hasKeys := p.(*distlock.PostgresProvider)
		jobs := recentJobs(p)
		list := func(ctx context.Context) ([]distlock.Status, error) {
			all, err := distlock.List(ctx, p, strings.Join(args, ""))
			if hasKeys && len(args) > 0 && errors.Is(err, errors.ErrUnsupported) {
				err = &exit.Error{Code: exit.Usage, Err: err}
			}
			if hasKeys && !asJSON && len(all) > 0 {
				where.NameJobLocks(all, jobs(ctx))
			}
			return all, err
		}
		if watching {
			where.Announce(ctx, true, asJSON)
			return output.Watch(ctx, interval, asJSON, list)
		}
		all, err := list(ctx)
		if err != nil {
			return err
		}
		where.Announce(ctx, len(all) == 0, asJSON)
		switch {
		case asJSON:
			return where.PrintJSON(all)
		case len(all) == 0:
			fmt.Fprintln(os.Stderr, "distlock: nothing is held")
		}
		fmt.Print(output.StyleOf(os.Stdout).Heading(output.FormatList(all, time.Now())))
		return nil
	})
}

// recentJobs returns a function that lists the jobs, at most twice a minute. It ignores errors, because
// the jobs only improve a table.
func recentJobs(p distlock.Provider) func(context.Context) []distlock.JobStatus {
	var jobs []distlock.JobStatus
	var read time.Time
	return func(ctx context.Context) []distlock.JobStatus {
		if time.Since(read) > 30*time.Second {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			jobs, _ = distlock.ListJobs(driver.WithoutReadRetries(ctx), p)
			read = time.Now()
		}
		return jobs
	}
}
