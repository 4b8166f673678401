package broker

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// A node that was paused still believes at first that it leads what it led before. Some
// answers make clients do something that cannot be taken back: where a partition ends, what
// a group has committed, and that a client is ahead of the log, which clients take for a
// loss of records. These are sent only after a majority has confirmed that this node leads.

// confirmed returns which of the partitions this node leads. It waits for other nodes.
func (s *Server) confirmed(of []replication.GroupID) []bool {
	if len(of) == 0 {
		return nil
	}
	answer := make(chan []bool, 1)
	s.confirm(of, func(leads []bool) { answer <- leads })
	return <-answer
}

// leadsAlone reports whether this node leads a partition that has no other replica. Then there
// is nobody to ask.
func (s *Server) leadsAlone(id replication.GroupID) bool {
	n, ok := s.node.(loneLeader)
	return ok && n.LeadsAlone(id)
}

// confirm finds out which of the partitions this node leads, and calls done.
func (s *Server) confirm(of []replication.GroupID, done func(leads []bool)) {
	if n, ok := s.node.(confirmer); ok {
		n.Confirm(of, done)
		return
	}
	leads := make([]bool, len(of))
	for i, id := range of {
		leads[i] = s.node.Confirmed(id.Topic, id.Partition)
	}
	done(leads)
}

// isAhead reports whether an error says that a client is ahead of this node's log.
func isAhead(code int16) bool {
	switch code {
	case kerr.OutOfOrderSequenceNumber.Code, kerr.InvalidProducerEpoch.Code, kerr.OffsetOutOfRange.Code:
		return true
	}
	return false
}

var errOutdated = protocol.Errorf(kerr.NotLeaderForPartition, "another node may lead the partition: no majority of its replicas has confirmed that this one does")
