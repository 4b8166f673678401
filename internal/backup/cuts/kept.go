package cuts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

const (
	// metadataWithin is how long a node waits for the metadata's leader. If it is cut off, the caller soon asks another.
	metadataWithin = 5 * time.Second
	// commitWithin is how long the entries before a cut may take to be committed.
	commitWithin = 5 * time.Second
	// storeWithin lets a node say that its tiered store is silent before the caller gives up on the node.
	storeWithin = backupwire.Lease / 3
	// mostKept limits the cuts of one node.
	mostKept = 16
)

// kept is this node's part of a cut.
type kept struct {
	*replication.Cut
	lease *time.Timer
	end   context.CancelFunc

	// Guarded by Service.mu. They are replaced, not changed.
	confirmed []replication.GroupID
	captured  map[replication.GroupID]*replication.Captured
}

// hold begins to keep a cut. Its first lease is short, because the request may have come after the attempt was given up.
func (s *Service) hold(id uint64, most time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.kept) >= mostKept || s.mu.kept[id] != nil {
		return fmt.Errorf("%d backups are running", len(s.mu.kept))
	}
	cut, err := s.node.Hold(most)
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(s.host.UntilStop())
	k := &kept{Cut: cut, lease: time.AfterFunc(2*most, end), end: end}
	s.mu.kept[id] = k
	s.host.Go(func() {
		<-ctx.Done()
		s.mu.Lock()
		delete(s.mu.kept, id)
		k.lease.Stop()
		s.mu.Unlock()
		cut.Close()
	})
	return nil
}

// find returns a cut as it is now, and renews its lease.
func (s *Service) find(id uint64) (kept, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.mu.kept[id]
	if k == nil {
		return kept{}, protocol.Errorf(kerr.LeaderNotAvailable, "node %d no longer keeps the backup's files: it has restarted, or was not asked in time", s.node.NodeID())
	}
	k.lease.Reset(backupwire.Lease)
	return *k, nil
}

// change changes a cut, unless it has ended.
func (s *Service) change(id uint64, change func(*kept)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.mu.kept[id]; k != nil {
		change(k)
	}
}

func (s *Service) end(id uint64) { s.change(id, func(k *kept) { k.end() }) }

// renew ends a cut that keeps deleted segments on a full disk.
func (s *Service) renew(id uint64) error {
	k, err := s.find(id)
	full := s.node.Full() != nil
	for _, c := range k.captured {
		if full && c.Log.KeepsRemoved() {
			k.end()
			return protocol.Errorf(kerr.PolicyViolation, "node %d has ended the backup, because its disk is full and the backup keeps deleted records there", s.node.NodeID())
		}
	}
	return err
}

// parts returns the partitions that were confirmed and captured.
func (s *Service) parts(ctx context.Context, id uint64) (parts []backupwire.Part, _ error) {
	k, err := s.find(id)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, commitWithin)
	defer cancel()
	captured := k.Await(ctx)
	s.change(id, func(k *kept) { k.captured = captured })
	for _, group := range k.confirmed {
		c := captured[group]
		if c == nil {
			continue
		}
		part := backupwire.Part{PartitionID: backupwire.PartitionID(group), Term: c.Term, State: c.State}
		for _, segment := range c.Log.Segments() {
			part.Segments = append(part.Segments, backupwire.Segment(segment))
		}
		parts = append(parts, part)
	}
	return parts, nil
}

func (s *Service) read(call backupwire.Call) (log.Range, error) {
	k, err := s.find(call.Cut)
	if err != nil {
		return log.Range{}, err
	}
	c := k.captured[replication.GroupID(call.Of)]
	if c == nil {
		return log.Range{}, protocol.Errorf(kerr.InvalidRequest, "node %d does not have this partition of the backup", s.node.NodeID())
	}
	batches, err := c.Log.Read(call.From, call.End, min(call.MaxBytes, backupwire.MaxReadBytes))
	if _, damaged := errors.AsType[*log.CorruptionError](err); damaged {
		s.node.Doubt(call.Of.Topic, call.Of.Partition) // another replica leads at the next attempt
	}
	if err != nil {
		return log.Range{}, protocol.Errorf(kerr.KafkaStorageError, "%v", err)
	}
	return batches, nil
}

// download reads an object of tiered storage. If another leader has deleted it, the program takes a new cut.
func (s *Service) download(ctx context.Context, call backupwire.Call) (object []byte, _ error) {
	if _, err := s.find(call.Cut); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, storeWithin)
	defer cancel()
	at := tier.Place{Cluster: call.Home, Topic: call.Of.Topic, Partition: call.Of.Partition}
	err := s.node.Tier().Download(ctx, at, call.Object, func(data []byte) error {
		object = slices.Clone(data)
		return nil
	})
	if objectstore.IsLost(err) {
		s.node.Tier().ReportLost(at, call.Object)
		return nil, protocol.Errorf(kerr.CorruptMessage, "tiered storage: %v", err)
	}
	if err != nil {
		return nil, protocol.Errorf(kerr.KafkaStorageError, "tiered storage: %v", err)
	}
	return object, nil
}
