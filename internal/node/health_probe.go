package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	probeInterval = time.Second
	// probeHangsAfter is how long a probe may take before the disk counts as hanging.
	probeHangsAfter = time.Second
	// probeName is removed as soon as the file is open, so a copy of the directory does not have it.
	probeName = "probe.tmp"
)

// diskProbe writes and syncs one block each second, on the disk of the data directory and on the disk for new replicas.
// The replicas' own writes would not show a fault of an idle node, or its end on a node that has withdrawn.
type diskProbe struct {
	mu struct {
		sync.Mutex
		running bool
		waited  time.Duration // for how many health checks the running probe has not returned
		err     error         // of the last probe that has returned
	}
}

func (p *diskProbe) run(ctx context.Context, n *Node) {
	files := probeFiles{fs: n.scratchFS, open: map[string]vfs.File{}}
	defer files.close()
	for wait.For(ctx, probeInterval) {
		if len(n.Image().Nodes()) < 2 {
			p.end(nil) // no other node could take over
			continue
		}
		p.begin()
		n.reports.sync.Begin(time.Now(), nil)
		err := files.write(n.probedDirs())
		n.reports.sync.End(time.Now(), err == nil)
		p.end(err)
	}
}

func (p *diskProbe) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.running = true
}

func (p *diskProbe) end(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.running = false
	p.mu.waited = 0
	p.mu.err = err
}

// probeResult is the state of the disks.
type probeResult struct {
	hangs bool
	err   error
}

// result returns the state of the disks. Each health check calls it once.
func (p *diskProbe) result() probeResult {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.running {
		p.mu.waited += healthInterval
	}
	return probeResult{hangs: p.mu.waited >= probeHangsAfter, err: p.mu.err}
}

// probedDirs returns one directory on each disk without which the node is of no use. A disk that holds only some
// topics is not among them, because its replicas give up their leaderships by themselves.
func (n *Node) probedDirs() []string {
	if topics, err := n.newReplicas(); err == nil && topics != n.disks {
		return []string{n.opts.DataDir, n.topicsDir()}
	}
	return []string{n.opts.DataDir}
}

// probeFiles keeps the files open, because overwriting a block costs no journal commit, while creating a file does.
type probeFiles struct {
	fs    vfs.FS
	open  map[string]vfs.File // by directory
	block [4096]byte
}

// write probes the directories. A lack of space or of file descriptors says nothing about the disk.
func (f *probeFiles) write(dirs []string) error {
	for _, dir := range dirs {
		err := f.writeIn(dir)
		if err == nil {
			continue
		}
		f.close() // a file whose sync has failed is not trusted again
		if isDiskError(err) {
			return fmt.Errorf("write a test block in %s: %w", dir, err)
		}
	}
	return nil
}

func isDiskError(err error) bool {
	return !isFull(err) && !errno.Is(err, syscall.EMFILE) && !errno.Is(err, syscall.ENFILE)
}

func (f *probeFiles) writeIn(dir string) error {
	if f.open[dir] == nil {
		name := filepath.Join(dir, probeName)
		if err := f.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		file, err := f.fs.Create(name)
		if err != nil {
			return err
		}
		_ = f.fs.Remove(name) // if the system refuses that for an open file, the next start removes it
		f.open[dir] = file
	}
	if _, err := f.open[dir].WriteAt(f.block[:], 0); err != nil {
		return err
	}
	return f.open[dir].Sync()
}

func (f *probeFiles) close() {
	for dir, file := range f.open {
		_ = file.Close() // its content does not matter
		delete(f.open, dir)
	}
}
