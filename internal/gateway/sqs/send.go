package sqs

import (
	"cmp"
	"errors"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// outgoing is a message of a request.
type outgoing struct {
	Message
	system []aws.Attribute
}

// parseMessage reads a message from the request, or from an entry of its batch.
func (r request) parseMessage(p aws.Params) (m outgoing, err error) {
	m.Body, m.GroupID, m.DeduplicationID = p.Bytes("MessageBody"), p.Text("MessageGroupId"), p.Text("MessageDeduplicationId")
	for _, name := range [...]string{"MessageGroupId", "MessageDeduplicationId"} {
		if len(p.Bytes(name)) == 0 && p.Has(name) {
			return m, invalid("", name, idRule, name)
		}
	}
	if delay, given := p.Int(attrDelay); given {
		if m.Delay = new(seconds(delay)); delay < 0 || delay > maxDelaySeconds {
			return m, invalid(delay, attrDelay, "DelaySeconds must be >= 0 and <= %d.", maxDelaySeconds)
		}
	}
	if m.Attributes, err = aws.ReadAttributes(p.Map("MessageAttributes", "MessageAttribute", "Name", "Value")); err != nil {
		return m, invalidValue.Errorf("%v", err)
	}
	if trace := r.HTTP.Header.Get("X-Amzn-Trace-Id"); len(trace) <= maxTraceBytes {
		m.TraceHeader = trace
	}
	for _, entry := range p.Map("MessageSystemAttributes", "MessageSystemAttribute", "Name", "Value") {
		a, err := aws.ReadAttribute(entry)
		if err != nil || a.Name != "AWSTraceHeader" || a.Type != "String" {
			return m, invalidValue.Errorf("Message system attribute '%.100s' is invalid. There is only AWSTraceHeader, with a value of type String.", a.Name)
		}
		m.system, m.TraceHeader = []aws.Attribute{a}, string(a.Value)
	}
	return m, nil
}

// writeSent writes the fields of a message that is stored.
func (r request) writeSent(q *Queue, m *outgoing, record *queueapi.Message, at *queueapi.Published) {
	w := &r.Out
	if record.ID == nil {
		w.Bytes("MessageId", record.Headers[0].Value)
	} else {
		w.Text("MessageId", derivedID(q.place(at.Partition, at.Offset, 0), record.ID))
	}
	r.writeMD5("MD5OfMessageBody", aws.MD5Of(m.Body))
	if len(m.Attributes) > 0 {
		r.writeMD5("MD5OfMessageAttributes", aws.AttributesMD5(m.Attributes))
	}
	if len(m.system) > 0 {
		r.writeMD5("MD5OfMessageSystemAttributes", aws.AttributesMD5(m.system))
	}
	if q.FIFO {
		w.Text("SequenceNumber", sequenceNumber(at.Partition, at.Offset))
	}
}

func (r request) writeMD5(field string, sum aws.MD5) { r.Out.Bytes(field, sum[:]) }

func (r request) send() error {
	q, err := r.queue(queueapi.OpPublish)
	if err != nil {
		return err
	}
	m, err := r.parseMessage(r.Params)
	if err := cmp.Or(r.Err(), err); err != nil {
		return err
	}
	record, err := q.Record(r.Caller, &m.Message)
	if err != nil {
		return err
	}
	results, err := r.queues.PublishTo(r.Context(), r.Caller, q.Entry, []queueapi.Message{record})
	if err != nil {
		return err
	}
	r.writeSent(q, &m, &record, &results[0])
	return results[0].Err
}

func (r request) sendBatch() error {
	q, err := r.queue(queueapi.OpPublish)
	if err != nil {
		return err
	}
	b, err := r.batch()
	if err != nil {
		return err
	}
	var messages [maxEntries]outgoing
	var places [maxEntries]int // in records
	records, bytes := make([]queueapi.Message, 0, len(b.entries)), 0
	for i, entry := range b.entries {
		var record queueapi.Message
		if messages[i], err = r.parseMessage(entry); err == nil {
			record, err = q.Record(r.Caller, &messages[i].Message)
		}
		switch b.errs[i], bytes = err, bytes+messages[i].size(); {
		case err == nil:
			places[i], records = len(records), append(records, record)
		case errors.Is(err, errNoGroup), errors.Is(err, errNoDeduplicationID):
			return invalidValue.Errorf("%v", err)
		}
	}
	if bytes > maxMessageBytes {
		return batchRequestTooLong.Errorf("Batch requests cannot be longer than %d bytes. You have sent %d bytes.", maxMessageBytes, bytes)
	}
	var results []queueapi.Published
	if err = r.Err(); err == nil && len(records) > 0 {
		results, err = r.queues.PublishTo(r.Context(), r.Caller, q.Entry, records)
	}
	if err != nil {
		return err
	}
	for i := range b.errs {
		if b.errs[i] == nil {
			b.errs[i] = results[places[i]].Err
		}
	}
	return r.answerBatch(&b, func(i int) { r.writeSent(q, &messages[i], &records[places[i]], &results[places[i]]) })
}
