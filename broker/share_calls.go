package broker

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol"
)

// What ShareFetch and ShareAcknowledge have in common.

// maxShareMember is the longest member id: a UUID as text.
const maxShareMember = 36

// checkShareRequest refuses a request that names no group or member.
func checkShareRequest(group, member *string) (*kerr.Error, string) {
	switch {
	case group == nil || *group == "":
		return kerr.InvalidRequest, "the request names no group"
	case member == nil || *member == "":
		return kerr.InvalidRequest, "the request names no member"
	case len(*member) > maxShareMember:
		return kerr.InvalidRequest, "the member id is longer than 36 characters"
	}
	return nil, ""
}

// checkRenew returns what is wrong if a request renews locks without announcing it.
func checkRenew(acks []share.Acknowledgement, allowed bool) string {
	if allowed {
		return ""
	}
	for _, a := range acks {
		for _, t := range a.Verdicts {
			if t.Extends() {
				return "locks are renewed only by requests of version 2 that say so (IsRenewAck)"
			}
		}
	}
	return ""
}

// sharePartition returns a share partition, if the client may read the topic and this node
// leads the partition.
func (s *Server) sharePartition(image *cluster.Image, may *access, group string, at sharePartitionKey) (*cluster.Topic, *sharehub.Partition, error) {
	t, err := host.TopicByID(image, at.topic)
	if err != nil {
		return nil, nil, err
	}
	if err := may.check(acl.Read, acl.Topic, t.Name); err != nil {
		return nil, nil, err
	}
	p, err := s.queues.Partition(group, t, at.number)
	return t, p, err
}

// shareError returns an error in the form that answers need.
func (s *Server) shareError(err error) (int16, string) {
	if err == nil {
		return 0, ""
	}
	code, text := protocol.ErrorOf(err)
	s.metrics.failed(code)
	return code, text
}

// movedLeader reports whether an answer with that error names the leader.
func movedLeader(code int16) bool {
	return code == kerr.NotLeaderForPartition.Code || code == kerr.FencedLeaderEpoch.Code
}

// shareLockMillis is how long a group's deliveries are their members'. One of its
// partitions knows that; nil: there is none. To work it out takes longer than all else of a
// small request.
func (s *Server) shareLockMillis(group string, p *sharehub.Partition) int32 {
	if p != nil {
		if d := p.LockDuration(); d > 0 {
			return int32(d.Milliseconds())
		}
	}
	return s.queues.GroupConfig(group).LockMillis
}

// shorterLock returns the partition with the shorter locks, because an answer has one time for all queues of
// a group. Either may be nil.
func shorterLock(a, b *sharehub.Partition) *sharehub.Partition {
	if a == nil || a.LockDuration() == 0 || b != nil && b.LockDuration() > 0 && b.LockDuration() < a.LockDuration() {
		return b
	}
	return a
}

// transactionsOf returns the transactions in which records are accepted.
func transactionsOf(acks []share.Acknowledgement) (in []share.Transaction) {
	for i := range acks {
		if t := acks[i].Options.Transaction; t.ID != "" && !slices.Contains(in, t) {
			in = append(in, t)
		}
	}
	return in
}

// checkShareTransactions returns why a client cannot accept records in transactions, or nil.
func checkShareTransactions(may *access, in []share.Transaction) error {
	for _, t := range in {
		if err := may.check(acl.Write, acl.TransactionalID, t.ID); err != nil {
			return err
		}
	}
	return nil
}
