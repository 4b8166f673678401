package broker

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// ShareAcknowledge (79), versions 1 and 2.
//
//	1    share groups (KIP-932)
//	2    renewed locks (KIP-1222)

// startShareAcknowledge answers when everything is stored.
func (c *conn) startShareAcknowledge(k *call, body *wire.Buffer, request []byte) error {
	decoded, err := protocol.Decode(k.header.Key, k.header.Version, request)
	if err != nil {
		body.Free()
		k.finish()
		return badInputf("%v", err)
	}
	if c.refuses(k, decoded) {
		body.Free()
		return nil
	}
	req := decoded.(*kmsg.ShareAcknowledgeRequest)
	resp := req.ResponseKind().(*kmsg.ShareAcknowledgeResponse)
	k.answer = message{resp}
	c.push(k)
	var left atomic.Int32
	left.Store(1)
	done := func(by completer) {
		if left.Add(-1) == 0 {
			c.complete(k, by)
		}
	}
	c.shareAcknowledge(req, resp, func() func() {
		left.Add(1)
		return func() { done(byCallback) }
	})
	body.Free() // tagged fields are still parts of it
	done(byReader)
	return nil
}

// shareAcknowledge handles all acknowledgements. It calls begin for each partition. The
// function that begin returns is called when that partition has its result.
func (c *conn) shareAcknowledge(req *kmsg.ShareAcknowledgeRequest, resp *kmsg.ShareAcknowledgeResponse, begin func() func()) {
	refuse := func(code *kerr.Error, text string) {
		resp.ErrorCode = code.Code
		if text != "" {
			resp.ErrorMessage = &text
		}
		c.srv.metrics.failed(code.Code)
	}
	if code, text := checkShareRequest(req.GroupID, req.MemberID); code != nil {
		refuse(code, text)
		return
	}
	key := shareSessionKey{*req.GroupID, *req.MemberID}
	if req.ShareSessionEpoch == epochInitial {
		refuse(kerr.InvalidShareSessionEpoch, "acknowledgements need a session: ShareFetch begins one")
		return
	}
	session, code := c.srv.shareSessions.resumeForAcks(key, req.ShareSessionEpoch)
	if code != nil {
		refuse(code, "")
		return
	}
	var known *sharehub.Partition
	image, may := c.srv.node.Image(), c.access()
	resp.Topics = make([]kmsg.ShareAcknowledgeResponseTopic, len(req.Topics))
	for i, t := range req.Topics {
		resp.Topics[i].TopicID = t.TopicID
		resp.Topics[i].Partitions = make([]kmsg.ShareAcknowledgeResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			acks, wrong := make([]share.Acknowledgement, len(p.AcknowledgementBatches)), ""
			for k, b := range p.AcknowledgementBatches {
				var text string
				acks[k], text = acknowledgement(b.FirstOffset, b.LastOffset, b.AcknowledgeTypes, &b.UnknownTags, session.selfPaced.Load())
				wrong = cmp.Or(wrong, text)
			}
			out, at, stored := &resp.Topics[i].Partitions[j], sharePartitionKey{t.TopicID, p.Partition}, begin()
			out.Partition = p.Partition
			topic, partition, err := c.srv.sharePartition(image, &may, key.group, at)
			known = shorterLock(known, partition)
			if text := cmp.Or(wrong, checkRenew(acks, req.IsRenewAck)); err == nil && text != "" {
				err = protocol.Errorf(kerr.InvalidRequest, "%s", text)
			}
			in := transactionsOf(acks)
			if err == nil {
				err = checkShareTransactions(&may, in)
			}
			answer := func(err error) {
				c.shareAcknowledged(out, topic, at, err)
				if err != nil && session.selfPaced.Load() {
					queuewire.SetCause(&out.UnknownTags, err)
				}
				stored()
			}
			if err != nil {
				answer(err)
				continue
			}
			if len(in) == 0 && req.ShareSessionEpoch == queuewire.SeparateAckEpoch {
				partition.AcknowledgeSeparately(key.member, acks, answer)
				continue
			}
			if len(in) == 0 {
				session.acknowledge(partition, acks, session.acks.track(answer)) // the next fetch's response leaves behind this one
				continue
			}
			c.srv.host.Go(func() {
				ctx, cancel := context.WithTimeout(c.srv.host.UntilStop(), answerWithin)
				defer cancel()
				answer(c.srv.queues.AcknowledgeIn(ctx, in, partition, key.member, acks))
			})
		}
	}
	resp.AcquisitionLockTimeoutMillis = c.srv.shareLockMillis(key.group, known)
	if known != nil && session.selfPaced.Load() {
		queuewire.SetMaxRunning(&resp.UnknownTags, known.MaxRunning())
	}
	if req.ShareSessionEpoch == epochFinal {
		c.srv.endShareSession(c, session)
	}
}

// shareAcknowledged fills in the answer for a partition.
func (c *conn) shareAcknowledged(out *kmsg.ShareAcknowledgeResponseTopicPartition, t *cluster.Topic, at sharePartitionKey, err error) {
	var text string
	if out.ErrorCode, text = c.srv.shareError(err); text != "" {
		out.ErrorMessage = &text
	}
	out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = -1, -1
	if t != nil && movedLeader(out.ErrorCode) {
		if l := c.srv.currentLeader(t, at.number); l != nil {
			out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = l.ID, l.Epoch
		}
	}
}
