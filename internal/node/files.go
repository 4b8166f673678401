package node

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
)

// idleFilesInterval is how often the descriptors of idle files are closed. A file is idle if it
// was not used for that long.
const idleFilesInterval = 10 * time.Second

// cacheFiles makes the node's files share half of the descriptors that the process may have. The
// rest is for connections.
func (n *Node) cacheFiles() {
	n.files = vfs.NewCache(n.opts.FS, cmp.Or(n.opts.MaxOpenFiles, vfs.OpenFileLimit())/2)
	n.opts.FS = n.files
}

func (n *Node) runIdleFiles(ctx context.Context) {
	t := time.NewTicker(idleFilesInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			n.files.CloseIdle()
		}
	}
}
