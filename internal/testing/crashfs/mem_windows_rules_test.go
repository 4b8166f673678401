package crashfs_test

import (
	"errors"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func TestRulesOfWindows(t *testing.T) {
	m := crashfs.NewMem(crashfs.MemOptions{})
	must(t, m.MkdirAll("/a/b"))
	must(t, errors.Join(create(t, m, "/a/b/f", "").Close(), create(t, m, "/other", "").Close()))
	f, err := m.Open("/a/b/f")
	must(t, err)
	lock, err := m.Lock("/lock")
	must(t, err)

	_, named := m.Create("/12:00")
	for _, err := range []error{
		named, m.MkdirAll("/topic."), f.Sync(), m.Rename("/a", "/c"), m.Rename("/other", "/a/b/f"),
		m.Remove("/lock"), m.RemoveAll("/lock"), m.Rename("/other", "/lock"),
	} {
		wantErr(t, err, crashfs.ErrWindows)
	}
	must(t, errors.Join(f.Close(), lock.Close()))
	must(t, errors.Join(m.Rename("/other", "/a/b/f"), m.Rename("/a", "/c"), m.Remove("/lock")))
}
