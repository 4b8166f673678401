package errno

import (
	"io/fs"
	"syscall"
	"testing"
)

func TestFullDisk(t *testing.T) {
	for _, c := range []struct {
		system string
		code   syscall.Errno
		full   bool
	}{
		{"linux", syscall.ENOSPC, true},
		{"linux", 112, false},
		{"windows", 112, true},
		{"windows", syscall.ENOSPC, true}, // the log makes this one itself
		{"windows", 23, false},
	} {
		if full := isOn(c.system, &fs.PathError{Op: "write", Err: c.code}, syscall.ENOSPC); full != c.full {
			t.Errorf("error %d on %s: full is %v", c.code, c.system, full)
		}
	}
}
