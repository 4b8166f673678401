package sharehub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// Unfinished jobs are on the disk. But a redrive, a rewind or a new queue may need records that are only in tiered
// storage. Nobody waits for their download while holding mu, so that other jobs can be acked and extended meanwhile.

// downloadWait limits how long a call waits for one download.
const downloadWait = 20 * time.Second

// reachWait replaces downloadWait in an operator's call, which has a shorter timeout.
const reachWait = 8 * time.Second

func downloadOf(err error) *partition.DownloadError {
	d, _ := errors.AsType[*partition.DownloadError](err)
	return d
}

// readWaiting is Read, but waits for a download until it fails or until giveUp is closed. It does not wait if giveUp is nil.
func readWaiting(l Log, req partition.FetchRequest, giveUp <-chan struct{}) partition.FetchResult {
	r := l.Read(req)
	d := downloadOf(r.Err)
	if d == nil || giveUp == nil {
		return r
	}
	timeout := time.NewTimer(downloadWait)
	defer timeout.Stop()
	for {
		select {
		case <-d.Done:
		case <-giveUp:
			return r
		case <-timeout.C:
			return r
		}
		r = l.Read(req)
		if d = downloadOf(r.Err); d == nil || d.Cause != nil {
			return r
		}
	}
}

// isRemote reports whether a read at an offset would go to the object store.
func isRemote(l Log, offset int64) bool {
	p, ok := l.(*partition.Partition)
	return ok && offset < p.LocalStartOffset() && p.LogStartOffset() < p.LocalStartOffset()
}

// CheckReachable verifies that a record can be read before a group moves back to it. If the object store is down,
// moving back would stall the later jobs too. The error is not retriable, so that the operator sees it.
func CheckReachable(ctx context.Context, l Log, offset int64) error {
	if !isRemote(l, offset) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	source := recordReader{giveUp: ctx.Done()}
	defer source.close()
	offset = max(offset, l.LogStartOffset())
	_, err := source.record(l, offset)
	if downloadOf(err) != nil {
		return protocol.Errorf(kerr.PolicyViolation, "later jobs would wait for the one at offset %d, so try again when the object store responds: %v", offset, err)
	}
	return err
}

// awaitDownload arranges for turn to be called when a download ends. The caller holds mu.
func (p *Partition) awaitDownload(d *partition.DownloadError) {
	before := p.mu.download
	p.mu.download = d
	if before != nil && before.Done == d.Done {
		return
	}
	p.hub.wg.Go(func() {
		select {
		case <-d.Done:
			p.turn()
		case <-p.ctx.Done():
		}
	})
}

// downloading reports whether the last download that a read needed is still in progress. The caller holds mu.
func (p *Partition) downloading() bool { return p.mu.download != nil && !p.mu.download.Ended() }

// tieringWarning returns the warning for a View. other is its warning so far, which only a download overrides. The
// caller holds mu.
func (p *Partition) tieringWarning(other string) string {
	const waiting = "the next jobs are in tiered storage, and later ones wait for their download"
	switch {
	case p.downloading() && p.mu.download.Cause != nil:
		return waiting + ", which fails: " + p.mu.download.Cause.Error()
	case p.downloading():
		return waiting
	case other != "" || p.hub.cfg.KeptLocal == nil:
		return other
	}
	if start := p.mu.share.Start(); start < p.log.HighWatermark() {
		if bytes := p.hub.cfg.KeptLocal(p.key, start); bytes > 0 {
			return fmt.Sprintf("unfinished jobs stay on the disks: the one at offset %d keeps %s there beyond local retention", start, units.FormatBytes(bytes))
		}
	}
	return ""
}
