//go:build !linux

package kubernetes

import "os/exec"

func runPlugin(cmd *exec.Cmd) error { return cmd.Run() }
