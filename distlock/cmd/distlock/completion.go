package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// completionTimeout is how long a shell may wait for names.
const completionTimeout = 2 * time.Second

// completeNames offers the names that are held or waited for, as the first
// argument only. It reports no errors, which would appear in the line that the
// user is typing.
func completeNames(flag *string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		var names []string
		_ = backend.With(ctx, *flag, func(p distlock.Provider) error {
			all, err := distlock.List(ctx, p, prefix)
			names = completions(all)
			return err
		})
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeJobs offers the names of the jobs that the command line does not have yet.
func completeJobs(flag *string) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		var names []string
		_ = backend.With(ctx, *flag, func(p distlock.Provider) error {
			all, err := distlock.ListJobs(ctx, p)
			for _, s := range all {
				if strings.HasPrefix(s.Name, prefix) && output.Printable(s.Name) == s.Name && !slices.Contains(args, s.Name) {
					names = append(names, cobra.CompletionWithDesc(s.Name, output.Printable(string(s.State))))
				}
			}
			return err
		})
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completions returns each name once, with a description for the shell. A
// backend that does not know names has keys without a kind, and a name with a
// control character, such as a line break, cannot be completed.
func completions(all []distlock.Status) []string {
	var names []string
	for i, s := range all {
		if s.Kind == "" || output.Printable(s.Name) != s.Name {
			continue
		}
		if i > 0 && all[i-1].Name == s.Name {
			continue
		}
		names = append(names, cobra.CompletionWithDesc(s.Name, string(s.Kind)+" held by "+output.HolderCount(s)))
	}
	return names
}

// choiceFlag defines a flag that takes one of several values, which the shell offers.
func choiceFlag[T ~string](cmd *cobra.Command, value *T, name, usage string, values ...T) {
	c := choice[T]{value: value}
	for _, v := range values {
		c.allowed = append(c.allowed, string(v))
	}
	cmd.Flags().Var(c, name, usage)
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(c.allowed, cobra.ShellCompDirectiveNoFileComp)) // The flag exists.
}

// A choice is the value of a choiceFlag.
type choice[T ~string] struct {
	value   *T
	allowed []string
}

// String, Set and Type implement pflag.Value.
func (c choice[T]) String() string { return string(*c.value) }
func (c choice[T]) Type() string   { return strings.Join(c.allowed, "|") }
func (c choice[T]) Set(s string) error {
	if last := len(c.allowed) - 1; !slices.Contains(c.allowed, s) {
		return fmt.Errorf("must be %s or %s", strings.Join(c.allowed[:last], ", "), c.allowed[last])
	}
	*c.value = T(s)
	return nil
}
