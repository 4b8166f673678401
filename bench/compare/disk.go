//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/bench"
)

// diskAlone adds how long the records of a load wait if each is only written to a file in dir and
// synced. There is no broker and no socket, and the files do not grow.
func (m *measured) diskAlone(ctx context.Context, dir string, l bench.Load) error {
	l.Watch = bench.Watch{}
	r, err := bench.ExchangeWith(ctx, l, func(context.Context, int) (bench.Exchanger, error) { return newSyncedFile(dir) })
	if err == nil && r.Ack == nil {
		err = errors.New("it synced nothing in the time that counts")
	}
	if err != nil {
		return fmt.Errorf("measure the disk alone: %w", err)
	}
	m.Values[diskP50], m.Values[diskP99] = r.Ack.P50, r.Ack.P99
	return nil
}

// syncedFile overwrites a file from its beginning to its end, again and again (bench.Exchanger).
type syncedFile struct {
	file *os.File
	at   int64
}

const syncedFileBytes = 64 << 10

func newSyncedFile(dir string) (bench.Exchanger, error) {
	file, err := os.CreateTemp(dir, "disk-alone-")
	if err != nil {
		return nil, err
	}
	f := &syncedFile{file: file}
	if err := f.Exchange(make([]byte, syncedFileBytes)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (f *syncedFile) Exchange(value []byte) error {
	if f.at+int64(len(value)) > syncedFileBytes {
		f.at = 0
	}
	if _, err := f.file.WriteAt(value, f.at); err != nil {
		return err
	}
	f.at += int64(len(value))
	return os.NewSyscallError("fdatasync", unix.Fdatasync(int(f.file.Fd())))
}

func (f *syncedFile) Close() error { return errors.Join(f.file.Close(), os.Remove(f.file.Name())) }
