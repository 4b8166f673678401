package simtest

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// LoadDisks fills the nodes' empty disks from an archive, before the nodes start. Tests of migrations use it for data
// in forms that this release no longer writes.
//
// The archive is a compressed tar file with one directory for each node, named by its id. Its entries carry the virtual
// time at which the cluster was stopped. LoadDisks waits until that time, so that the stored data is not from the future.
func (c *Cluster) LoadDisks(ctx context.Context, archive string) error {
	file, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	if err != nil {
		return fmt.Errorf("read %s: %w", archive, err)
	}
	entries := tar.NewReader(unzipped)
	for {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = c.loadEntry(header, entries)
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", archive, err)
		}
		wait.For(ctx, time.Until(header.ModTime))
	}
}

func (c *Cluster) loadEntry(header *tar.Header, content io.Reader) error {
	first, rest, _ := strings.Cut(header.Name, "/")
	id, err := strconv.ParseInt(first, 10, 32)
	if err != nil {
		return err
	}
	name := path.Join("/", rest)
	d := c.Node(int32(id)).disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if header.Typeflag == tar.TypeDir {
		return errors.Join(d.mu.mem.MkdirAll(name), d.mu.mem.SyncDir(path.Dir(name)))
	}
	data, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	return vfs.WriteFileAtomic(d.mu.mem, path.Dir(name), name, data)
}
