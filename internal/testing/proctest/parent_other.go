//go:build !linux

package proctest

import "syscall"

// endWithParent returns nil, because these kernels cannot end a process with its parent. It
// ends at its limit.
func endWithParent() *syscall.SysProcAttr { return nil }
