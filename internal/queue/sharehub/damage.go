package sharehub

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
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
