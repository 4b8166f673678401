package sharehub

import (
	"errors"
	"fmt"
	"sort"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// The log trusts bytes that this process has written or read before, but a disk can alter them at any time. A consumer
// that gets a damaged batch only fetches it again. A worker would run the altered job, or use up its attempts. So a
// queue checks the checksum of each batch that it decodes or delivers.

// NoteDamage takes the error of a read of the log. If that shows damage, it asks the node to repair the replica, and
// makes later takes stop before the damaged batch.
func (p *Partition) NoteDamage(err error) {
	invalid, ok := errors.AsType[*record.Error](err)
	if corrupt := ok && invalid.Kind == record.Corrupt || errors.Is(err, kerr.CorruptMessage); !corrupt {
		return
	}
	p.damaged.Store(true)
	if p.hub.cfg.Doubt != nil {
		p.hub.cfg.Doubt(p.key.Topic, p.key.Partition)
	}
}

// checkBatch verifies the checksum of one batch of the log.
func (p *Partition) checkBatch(raw []byte) error {
	if err := record.CheckCRC(raw); err != nil {
		p.NoteDamage(err)
		return protocol.Errorf(kerr.CorruptMessage, "a stored record batch is damaged: %v", err)
	}
	return nil
}

// checkBatches verifies the batches of k, which go to a Kafka client without being decoded.
func (p *Partition) checkBatches(k *logScan, r log.Range) error {
	for i := 0; i < len(k.begins); {
		at := k.begins[i] // small batches are read together
		have, err := k.readBytes(r, at, max(k.ends[i], min(k.ends[len(k.ends)-1], at+partBytes)))
		if err != nil {
			return protocol.Errorf(kerr.KafkaStorageError, "%v", err)
		}
		for ; i < len(k.begins) && k.ends[i] <= at+len(have); i++ {
			if err := p.checkBatch(have[k.begins[i]-at : k.ends[i]-at]); err != nil {
				return err
			}
		}
	}
	return nil
}

// readRemedy returns the remedy for a queue that cannot read from an offset on. Only a person may give up jobs, so a queue
// never skips a damaged batch by itself. The caller holds mu.
func (p *Partition) readRemedy(first int64) string {
	damage := p.damageAt(first)
	if damage == "" {
		return "check the log and the disk of the partition's leader"
	}
	// The damaged header cannot be trusted to tell where its batch ends. But the log reports the same place and cause for
	// exactly those offsets that the damage hides.
	hidden := sort.Search(int(p.log.HighWatermark()-first), func(i int) bool { return p.damageAt(first+int64(i)) != damage })
	q := queuewire.Queue{Topic: p.hub.topicName(p.key), Group: p.key.Group}
	return fmt.Sprintf("if the partition has other replicas, wait until one of them leads. Otherwise see docs/operation/disks.md, "+
		"or discard the damaged jobs, so that the later ones run: fanfold queue purge %s --partition %d --offset %d-%d",
		q.Args(), p.key.Partition, first, first+int64(max(hidden, 1))-1)
}

// damageAt returns the log's description of the damage that keeps it from reading an offset, or "".
func (p *Partition) damageAt(offset int64) string {
	r := p.log.Read(partition.FetchRequest{Offset: offset, MaxBytes: 1, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, Again: true})
	r.Records.Release()
	if !errors.Is(r.Err, kerr.CorruptMessage) {
		return ""
	}
	return r.Err.Error()
}
