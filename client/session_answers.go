package client

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// errUnsaid is for what was sent and not carried out, or not as far as known.
var errUnsaid = errors.New("the request failed")

// finish takes the answer to a request.
func (s *session) finish(c *call) {
	if c == s.fetching {
		s.fetching = nil
	} else {
		s.telling = nil
	}
	s.asked.Store(cmp.Or(s.fetching, s.telling))
	err := c.err
	if err == nil {
		err = topError(c.resp)
	}
	if err != nil {
		for _, t := range c.answers {
			t.part.answered(t.answers, c.sent, s.lock, errUnsaid)
			t.part.leader().hurry() // it may be another one by now
		}
		if c.separate { // the session itself may be intact, and its next request finds out
			s.probeAt = time.Now().Add(probeEvery)
			s.member.log.Info("the connection for acks has failed, so they are sent with the fetches", "queue", s.member.queue, "broker", s.node, "cause", err)
			return
		}
		s.member.returned(c.room, 0)
		s.broken = c.err != nil || s.broken && !c.last
		if s.epoch != 0 || c.err != nil {
			s.reset(err)
		}
		return
	}
	s.failures = 0
	switch resp := c.resp.(type) {
	case *kmsg.ShareFetchResponse:
		s.fetched(c, resp)
	case *kmsg.ShareAcknowledgeResponse:
		s.acknowledged(c, resp)
	}
	if c.last {
		s.broken = false
		for _, p := range s.partitions() {
			p.renewNow() // the end of the session has released or shortened the locks that this request renewed
		}
	}
	now := time.Now()
	s.openSeparate(now)
	if s.separatesAcks(now) { // the next fetch will not carry refused acks or gaps
		s.planAcks(now)
	}
}

func topError(resp kmsg.Response) error {
	code, text := int16(0), (*string)(nil)
	switch r := resp.(type) {
	case *kmsg.ShareFetchResponse:
		code, text = r.ErrorCode, r.ErrorMessage
	case *kmsg.ShareAcknowledgeResponse:
		code, text = r.ErrorCode, r.ErrorMessage
	}
	return errorOf(code, text)
}

func errorOf(code int16, text *string) error {
	err := kerr.ErrorForCode(code)
	if err != nil && text != nil && *text != "" {
		return fmt.Errorf("%w: %s", err, *text)
	}
	return err
}

// ackErrorOf is errorOf for the result of acknowledgements. queuewire.CauseOf returns the cause of its error.
func ackErrorOf(code int16, text *string, partition kmsg.Tags) error {
	if code == 0 {
		return nil
	}
	return taggedError{errorOf(code, text), queuewire.PartitionFailure(code, text, &partition)}
}

// reset has the next request begin a new session.
func (s *session) reset(err error) {
	s.epoch, s.reads, s.gatherAt, s.renewAt = 0, nil, time.Time{}, time.Time{}
	s.ackMode = queuewire.AcksInSession // the broker may come back as another version
	s.member.leaveLine(s)
	for _, p := range s.partitions() {
		p.doubt()
	}
	if errors.Is(err, kerr.ShareSessionNotFound) || errors.Is(err, kerr.InvalidShareSessionEpoch) {
		return
	}
	s.retryAt = time.Now().Add(retries.Pause(s.failures))
	if s.failures++; s.failures == 3 {
		s.member.log.Warn("requests to a broker fail; its messages wait", "queue", s.member.queue, "broker", s.node, "cause", err)
	}
	s.member.failed(err)
	s.member.look()
}

// setLock takes the lock time from a response. If it is shorter than the session has assumed, the next
// renewals were planned too late, so they are sent now. That happens if the queue was changed, or if a
// renewal left before a new session had its first response.
func (s *session) setLock(millis int32) {
	lock := time.Duration(millis) * time.Millisecond
	if lock <= 0 {
		return
	}
	if lock < s.lock {
		for _, p := range s.partitions() {
			if p.renewNow() {
				s.renewAt = time.Now()
			}
		}
	}
	s.lock = lock
}

// acknowledged takes the results of acknowledgements.
func (s *session) acknowledged(c *call, resp *kmsg.ShareAcknowledgeResponse) {
	s.setLock(resp.AcquisitionLockTimeoutMillis)
	if len(c.answers) > 0 { // without a partition, the broker does not know the queue
		s.maxRunning.Store(int64(queuewire.MaxRunning(&resp.UnknownTags)))
	}
	results := map[int32]error{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			results[p.Partition] = ackErrorOf(p.ErrorCode, p.ErrorMessage, p.UnknownTags)
		}
	}
	for _, t := range c.answers {
		err, ok := results[t.part.number]
		if !ok {
			err = errUnsaid
		}
		s.answered(t, c, err)
	}
}

// answered passes on a result. If the broker does not lead the partition any more, the answers
// wait until the leader is known.
func (s *session) answered(t told, c *call, err error) {
	t.part.answered(t.answers, c.sent, s.lock, err)
	switch {
	case queuewire.CauseOf(err) == queuewire.ResultPending:
		s.hurry()
	case err != nil && !refused(err):
		s.member.astray(t.part, s)
	}
}

// refused reports whether a broker has refused an acknowledgement for good. One that does not know
// the topic may just have started, and one that refuses the password has not seen the acknowledgement.
func refused(err error) bool {
	var k *kerr.Error
	return errors.As(err, &k) && !k.Retriable && k != kerr.SaslAuthenticationFailed
}

// fetched takes messages, and the results of the acknowledgements that went with the request.
func (s *session) fetched(c *call, resp *kmsg.ShareFetchResponse) {
	s.setLock(resp.AcquisitionLockTimeoutMillis)
	s.maxRunning.Store(int64(queuewire.MaxRunning(&resp.UnknownTags)))
	results := map[int32]error{}
	var all []*delivery
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[j]
			cause := queuewire.AckCause(&resp.UnknownTags, resp.Topics[i].TopicID, p.Partition)
			results[p.Partition] = ackErrorOf(p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage, cause)
			part := s.member.partition(p.Partition)
			if part == nil {
				continue // it was never assigned
			}
			if err := errorOf(p.ErrorCode, p.ErrorMessage); err != nil {
				if errors.Is(err, kerr.TopicAuthorizationFailed) {
					s.member.failed(err)
				}
				s.member.astray(part, s)
				continue
			}
			if len(p.AcquiredRecords) > 0 && resp.Topics[i].TopicID == s.member.topicID() {
				all = append(all, s.decode(part, p, c)...)
			}
		}
	}
	for _, t := range c.answers {
		err, ok := results[t.part.number]
		if !ok {
			err = errUnsaid
		}
		s.answered(t, c, err)
	}
	redeliveries := queuewire.Redeliveries(&resp.UnknownTags)
	keepsResults := queuewire.KeepsResults(&resp.UnknownTags)
	for _, d := range all {
		d.noteRedeliveries(redeliveries)
		if keepsResults {
			d.expectResults()
		}
	}
	if len(all) > 0 {
		s.ackMode = queuewire.AckModeOf(&resp.UnknownTags)
		s.member.setLossLimit(queuewire.LossLimit(&resp.UnknownTags))
	}
	s.member.deliver(c.room, all)
}

// decode makes messages of records.
func (s *session) decode(part *partition, p *kmsg.ShareFetchResponseTopicPartition, c *call) []*delivery {
	now := time.Now()
	renewAt := now.Add(renewAfter(s.lock))
	if s.epoch == 0 {
		renewAt = time.Time{} // the session has ended since
	}
	if s.renewAt.IsZero() || renewAt.Before(s.renewAt) {
		s.renewAt = renewAt
	}
	d := decoder{topic: s.member.queue, partition: p.Partition, decompressor: s.member.decompressor}
	d.open = func(messages int) *delivery {
		return &delivery{
			part: part, session: s, life: c.life, topic: c.topic, came: now, renewed: now, until: now.Add(s.lock), renewAt: renewAt,
			messages: make([]Message, 0, messages), states: make([]incoming, 0, messages),
		}
	}
	all, err := d.decode(p.Records, p.AcquiredRecords)
	if err != nil { // they may be readable the next time
		s.member.log.Error("messages cannot be read, and are given back", "queue", s.member.queue, "partition", p.Partition, "cause", err)
	}
	for _, d := range all {
		d.left = len(d.messages)
	}
	return all
}
