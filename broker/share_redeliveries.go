package broker

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
)

// encode lays out the response. Responses with jobs for Fanfold's library get their last section, the tagged fields,
// from here, because the encoder is a public package that knows nothing of queues.
func (f *shareFetchCall) encode(h protocol.Header) ([]protocol.Chunk, error) {
	redeliveries := f.redeliveries()
	lossLimit := f.lossLimit()
	keepsResults := f.keepsResults()
	ackMode := f.ackMode()
	tags := f.ackCauses()
	if tags.Len() == 0 && len(redeliveries) == 0 && lossLimit == 0 && !keepsResults && ackMode == queuewire.AcksInSession {
		chunks, _, err := f.encoder.Encode(h, &f.answer)
		return chunks, err
	}
	if len(redeliveries) > 0 {
		tags.Set(queuewire.TagRedeliveries, redeliveries)
	}
	if keepsResults {
		queuewire.SetKeepsResults(&tags)
	}
	queuewire.SetAckMode(&tags, ackMode)
	queuewire.SetLossLimit(&tags, lossLimit)
	queuewire.SetMaxRunning(&tags, units.Millis(f.answer.MaxRunningMillis))
	f.answer.MaxRunningMillis = 0
	chunks, frameBytes, err := f.encoder.Encode(h, &f.answer)
	if err != nil {
		return nil, err
	}
	// The frame now ends with a byte that says "no tagged fields". Their count takes its place.
	end := chunks[len(chunks)-1].Bytes
	end[len(end)-1] = byte(tags.Len())
	fields := tags.AppendEach(nil)
	binary.BigEndian.PutUint32(chunks[0].Bytes, uint32(frameBytes+len(fields)-protocol.SizeBytes))
	return append(chunks, protocol.Chunk{Bytes: fields, Tag: -1}), nil
}

// ackCauses returns the tagged field that says why the request's acknowledgements were refused, if any were.
func (f *shareFetchCall) ackCauses() (tags kmsg.Tags) {
	for i := range f.items {
		if it := &f.items[i]; it.ackErr != nil && f.reportsStarts {
			queuewire.AddAckCause(&tags, it.sharePartitionKey.topic, it.number, it.ackErr)
		}
	}
	return tags
}

// ackMode returns the strictest mode among the partitions that have records in this response.
func (f *shareFetchCall) ackMode() queuewire.AckMode {
	mode := queuewire.AcksGathered
	hasRecords := false
	for i := range f.items {
		if taken := &f.items[i].taken; len(taken.Deliveries) > 0 {
			mode = min(mode, taken.AckMode)
			hasRecords = true
		}
	}
	if !hasRecords || !f.reportsStarts {
		return queuewire.AcksInSession
	}
	return mode
}

// keepsResults reports whether the member should report the results of the records in this response.
func (f *shareFetchCall) keepsResults() bool {
	for i := range f.items {
		if f.items[i].taken.KeepsResults {
			return f.reportsStarts
		}
	}
	return false
}

// lossLimit returns the value for queuewire.SetLossLimit.
func (f *shareFetchCall) lossLimit() int {
	for i := range f.items {
		if limit := f.items[i].taken.LossLimit; limit > 0 && f.reportsStarts {
			return limit
		}
	}
	return 0
}

// redeliveries returns the value of queuewire.TagRedeliveries.
func (f *shareFetchCall) redeliveries() (value []byte) {
	if !f.isolates && !f.reportsStarts { // it is not one of Fanfold's libraries
		return nil
	}
	for i := range f.items {
		it := &f.items[i]
		for _, d := range it.taken.Deliveries {
			if d.Uncounted == 0 && d.Losses == 0 {
				continue
			}
			r := queuewire.Redelivery{
				Topic: it.sharePartitionKey.topic, Partition: it.number, First: d.First, Last: d.Last,
				Uncounted: d.Uncounted, IsolationWait: share.IsolationWait(d.Losses),
			}
			value = r.Append(value)
		}
	}
	return value
}
