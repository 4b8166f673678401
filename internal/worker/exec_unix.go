//go:build unix

package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// shellCommand makes the shell run a command. The process group is its own, because Ctrl-C is for
// the worker, which lets its jobs finish.
func shellCommand(ctx context.Context, command string) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd, nil
}

// killGroup ends what is left of a process group.
func killGroup(pid int) { _ = syscall.Kill(-pid, syscall.SIGKILL) }

// guard ends the running commands if the worker dies. A process that gets SIGKILL cannot do that
// itself, and Linux's signal at a parent's death reaches only the shell, not what that has started.
// So a second process reads from a pipe which process groups run, and kills them when the pipe closes.
type guard struct {
	cmd  *exec.Cmd
	pipe io.WriteCloser
}

const guardScript = `trap '' HUP INT TERM
all=' '
while read -r change group; do
	case $change in
	+) all="$all$group " ;;
	-) all="${all%% $group *} ${all#* $group }" ;;
	esac
done
for group in $all; do kill -s KILL -- "-$group"; done`

func startGuard() (*guard, error) {
	cmd := exec.CommandContext(context.Background(), "/bin/sh", "-c", guardScript, "fanfold-guard")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // signals for the worker's group are not for it
	pipe, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return &guard{cmd, pipe}, cmd.Start()
}

// watch has a command end with the worker, until done is called. If somebody has killed the guard,
// jobs go on without it.
func (g *guard) watch(pid int) (done func()) {
	_, _ = fmt.Fprintln(g.pipe, "+", pid)
	return func() { _, _ = fmt.Fprintln(g.pipe, "-", pid) }
}

func (g *guard) close() {
	_ = g.pipe.Close() // it has nothing left to do, and nothing to report
	_ = g.cmd.Wait()
}

// readerGone reports whether a file is a pipe, socket or terminal whose other end is closed.
func readerGone(f *os.File) (gone bool) {
	raw, err := f.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		asked := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
		_, err := unix.Poll(asked, 0)
		for errors.Is(err, unix.EINTR) {
			_, err = unix.Poll(asked, 0)
		}
		gone = asked[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
	})
	return gone || err != nil
}
