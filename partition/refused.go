package partition

import (
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// mostRefused bounds how many records of a batch an error names: it goes into an answer.
// Clients that send the others again learn of the rest.
const mostRefused = 1000

// refusedRecords returns an error if a batch has records that the topic does not take. It names
// them (KIP-467), so that clients know which ones to mend, and which ones were only sent with
// them. It is nil if all are taken.
func refusedRecords(cfg *Config, batch []byte, h *record.Header, nowMillis int64, limits record.Limits) error {
	refused := &protocol.Error{Code: kerr.InvalidRecord}
	index, count := int32(0), 0
	err := record.Scan(batch, limits, func(r *record.Record) bool {
		if err := refusedRecord(cfg, h, r, nowMillis); err != nil {
			if count++; count <= mostRefused {
				refused.Records = append(refused.Records, protocol.RecordError{Index: index, Message: err.Message})
			}
			if errors.Is(err, kerr.InvalidTimestamp) {
				refused.Code = err.Code // as Kafka does where there are both
			}
		}
		index++
		return true
	})
	if err != nil || count == 0 {
		return err
	}
	first := &refused.Records[0]
	if refused.Message = first.Message; h.Records > 1 {
		refused.Message = fmt.Sprintf("%d of the batch's %d records are refused; the first is record %d: %s", count, h.Records, first.Index, first.Message)
	}
	return refused
}

// namingRecords is err, or the error that names the records that it is about.
func namingRecords(err error, cfg *Config, batch []byte, h *record.Header, nowMillis int64, limits record.Limits) error {
	var bad *record.Error
	if !cfg.Compact || !errors.As(err, &bad) || bad.Kind != record.InvalidRecord {
		return err
	}
	if named := refusedRecords(cfg, batch, h, nowMillis, limits); named != nil {
		return named
	}
	return err
}

// refusedRecord is why the topic does not take a record; nil: it does.
func refusedRecord(cfg *Config, h *record.Header, r *record.Record, nowMillis int64) *protocol.Error {
	if cfg.Compact && r.Key == nil {
		return protocol.Errorf(kerr.InvalidRecord, "Compacted topic cannot accept message without key")
	}
	at := h.RecordTimestamp(r)
	switch {
	case cfg.LogAppendTime, at == -1: // −1 is no timestamp, which is not held to anything
	case cfg.TimestampBeforeMaxMillis != math.MaxInt64 && at < nowMillis-cfg.TimestampBeforeMaxMillis:
		return protocol.Errorf(kerr.InvalidTimestamp, "timestamp %d is %d ms behind the broker's clock, message.timestamp.before.max.ms is %d", at, nowMillis-at, cfg.TimestampBeforeMaxMillis)
	case isLate(cfg, at, nowMillis):
		return protocol.Errorf(kerr.InvalidTimestamp, "timestamp %d is %d ms ahead of the broker's clock, message.timestamp.after.max.ms is %d", at, at-nowMillis, cfg.TimestampAfterMaxMillis)
	}
	return nil
}

// isLate says that a timestamp is farther ahead than message.timestamp.after.max.ms allows.
func isLate(cfg *Config, at, nowMillis int64) bool {
	return cfg.TimestampAfterMaxMillis != math.MaxInt64 && at > 0 && at-nowMillis > cfg.TimestampAfterMaxMillis
}
