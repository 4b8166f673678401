package broker

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// Tier implements node.Tiering, as the next two methods do.
func (n *servedNode) Tier() *tier.Service {
	if own, ok := n.Core.(node.Tiering); ok {
		return own.Tier()
	}
	return nil
}

func (n *servedNode) TierStatusOf(id replication.GroupID) *tierwire.Status {
	if own, ok := n.Core.(node.Tiering); ok {
		return own.TierStatusOf(id)
	}
	return nil
}

func (n *servedNode) TierStatus() *tierwire.Status {
	if own, ok := n.Core.(node.Tiering); ok {
		return own.TierStatus()
	}
	return nil
}

// tieredOffset answers the three special timestamps of tiered storage.
func tieredOffset(r Replica, a *kmsg.ListOffsetsRequestTopicPartition) (offset int64, epoch int32, err error) {
	p, ok := r.(*partition.Partition)
	if !ok {
		if offset, epoch, err = r.EarliestOffset(a.CurrentLeaderEpoch); a.Timestamp != earliestLocalTimestamp {
			return -1, -1, err
		}
		return offset, epoch, err
	}
	return p.TieredOffset(a.CurrentLeaderEpoch, func(logStart int64, m *manifest.Manifest) int64 {
		switch {
		case a.Timestamp == earliestLocalTimestamp:
			return max(logStart, m.LocalStart)
		case !p.Config().Tiered:
			return -1
		case a.Timestamp == latestTieredTimestamp:
			return m.End() - 1
		}
		return max(logStart, m.End())
	})
}

// downloadWait is how long a fetch waits for a download although it has asked not to wait. Such a client may take an
// empty answer for the end of the log, so after that time it gets an error.
const downloadWait = 5 * time.Second

// impatient reports whether the client has asked not to wait.
func (f *fetchCall) impatient() bool { return f.request.MinBytes <= 0 || f.request.MaxWaitMillis <= 0 }

// download returns the download for which the partition waits, or nil.
func (it *fetchItem) download() *partition.DownloadError {
	d, _ := errors.AsType[*partition.DownloadError](it.result.Err)
	return d
}

// hideDownloads has the answer show partitions whose download is still under way as having no records yet.
func (f *fetchCall) hideDownloads() {
	for i := range f.items {
		if d := f.items[i].download(); d != nil && (f.bytes > 0 || d.Cause == nil && !f.impatient()) {
			f.items[i].result.Err = nil
		}
	}
}
