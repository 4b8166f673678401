package broker

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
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
		for _, t := range a.Types {
			if t == share.Renew {
				return "locks are renewed only by requests of version 2 that say so (IsRenewAck)"
			}
		}
	}
	return ""
}

// sharePartition returns a share partition, if the client may read the topic and this node
// leads the partition.
func (s *Server) sharePartition(image *cluster.Image, may *access, group string, at sharePartitionKey) (*cluster.Topic, *sharehub.Partition, error) {
	t, err := topicByID(image, at.topic)
	if err != nil {
		return nil, nil, err
	}
	if err := may.check(acl.Read, acl.Topic, t.Name); err != nil {
		return nil, nil, err
	}
	r, err := s.replicaOf(t, at.number)
	if err != nil {
		return t, nil, err
	}
	if err := s.followerError(t, at.number, r); err != nil {
		return t, nil, err
	}
	p, err := s.shares.Partition(share.Key{Group: group, Topic: at.topic, Partition: at.number}, r)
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
	return int32(s.shareConfig(group).LockDuration.Milliseconds())
}
