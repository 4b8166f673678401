package worker

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// shellCommand runs a command line as it is. A shell would replace the names of variables by the
// text of headers, and run what that text report. The process group is its own, because Ctrl-C is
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

// guard is a job object. Windows ends the processes in it when the worker ends, however that happens.
type guard struct{ job windows.Handle }

func startGuard() (*guard, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, err
	}
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	return &guard{job}, err
}

// watch has a command end with the worker. That fails if the command has ended already.
func (g *guard) watch(pid int) (done func()) {
	if p, err := windows.OpenProcess(windows.PROCESS_SET_QUOTA|windows.PROCESS_TERMINATE, false, uint32(pid)); err == nil {
		_ = windows.AssignProcessToJobObject(g.job, p)
		_ = windows.CloseHandle(p)
	}
	return func() {}
}

func (g *guard) close() { _ = windows.CloseHandle(g.job) }

// readerGone reports whether a file is a pipe whose other end is closed.
func readerGone(f *os.File) bool {
	if kind, _ := windows.GetFileType(windows.Handle(f.Fd())); kind != windows.FILE_TYPE_PIPE {
		return false
	}
	var written uint32
	err := windows.WriteFile(windows.Handle(f.Fd()), nil, &written, nil)
	return errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_NO_DATA)
}
