package main

import (
	"context"
	"errors"
	"os/exec"
	"syscall"

	"golang.org/x/sys/windows"
)

// shellCommand runs a command line as it is. A shell would replace the names of variables by the
// text of headers, and run what that text says. The process group is its own, because Ctrl-C is
// for the worker, which lets its jobs finish.
func shellCommand(ctx context.Context, command string) (*exec.Cmd, error) {
	words, err := windows.DecomposeCommandLine(command)
	if err != nil {
		return nil, err
	}
	if len(words) == 0 {
		return nil, errors.New("the command is empty")
	}
	cmd := exec.CommandContext(ctx, words[0])
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: command, CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
	return cmd, nil
}

// killGroup does nothing: what a command has started ends by itself.
func killGroup(int) {}
