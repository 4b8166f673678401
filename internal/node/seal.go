package node

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// seal refuses the records of a replica while a queue of its topic is sealed (cluster.Queue.Sealed), and after the
// topic's deletion. Each replica has one from its start, because any may come to lead. The partition's lock guards it.
type seal struct {
	machine *cluster.Machine
	topic   cluster.TopicID
	index   uint64 // of the image that sealed is from
	sealed  bool
}

// errSealed is an error after which all producers try again.
var errSealed = protocol.Errorf(kerr.NotLeaderForPartition, "the topic is being deleted, or a queue of it is if it is empty")

// Admit implements partition.Admission.
func (s *seal) Admit(*record.Header, []byte, partition.ProduceSink) (func(int64), error) {
	if image := s.machine.Image(); image.Index() != s.index {
		s.index, s.sealed = image.Index(), isSealed(image, s.topic)
	}
	if s.sealed {
		return nil, errSealed
	}
	return nil, nil
}

func isSealed(image *cluster.Image, topic cluster.TopicID) bool {
	t := image.TopicByID(topic)
	if t == nil {
		return true
	}
	for q := range image.QueuesOfTopic(t.Name) {
		if q.Sealed {
			return true
		}
	}
	return false
}
