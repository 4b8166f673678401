//go:build ci

package simtest

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/partition"
)

// replacingIn has other replicas in the place of a node's own, of some topics.
func replacingIn(replace func(*partition.Partition) broker.Replica, topics ...string) func(*node.Node) node.Core {
	return func(n *node.Node) node.Core {
		return replacingSome{replacingNode{n, replace}, topics}
	}
}

type replacingSome struct {
	replacingNode
	topics []string
}

func (n replacingSome) Replica(topic [16]byte, number int32) (broker.Replica, error) {
	if t := n.Image().TopicByID(topic); t == nil || !slices.Contains(n.topics, t.Name) {
		return n.Node.Replica(topic, number)
	}
	return n.replacingNode.Replica(topic, number)
}

// soloReplica says that a batch is stored once its own disk has it.
type soloReplica struct{ *partition.Partition }

func (r soloReplica) ProduceIn(epoch int32, batch []byte, _ int16, tag int, sink partition.ProduceSink) {
	r.Partition.ProduceIn(epoch, batch, partition.AcksLeader, tag, sink)
}

func TestPlantedQueueStateOnOneNode(t *testing.T) {
	s := Simulation{Nodes: 3, Phases: 1, Queues: true, Faults: []string{"kill", "isolation", "split"}}
	s.Serve = replacingIn(func(p *partition.Partition) broker.Replica { return soloReplica{p} }, "__share_group_state")
	findPlanted(t, s, history.Redelivered)
}

// droppingReplica says that it has stored what it has thrown away.
type droppingReplica struct{ *partition.Partition }

func (r droppingReplica) Produce(_ []byte, _ int16, tag int, sink partition.ProduceSink) {
	sink.Produced(tag, partition.ProduceResult{BaseOffset: r.HighWatermark()})
	sink.Released(tag)
}

func (r droppingReplica) ProduceAnySize(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.Produce(batch, acks, tag, sink)
}

func TestPlantedLostDeadLetters(t *testing.T) {
	s := Simulation{Nodes: 1, Phases: 1, Queues: true, Faults: []string{"cut"}}
	s.Serve = replacingIn(func(p *partition.Partition) broker.Replica { return droppingReplica{p} }, "dlq.jobs")
	findPlanted(t, s, history.LetterMissing)
}

// repeatingReplica stores a batch once as nobody's, which no sequence number protects,
// before it stores it as its producer's.
type repeatingReplica struct{ *partition.Partition }

func (r repeatingReplica) Produce(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	const checksum, attributes, producer, records = 17, 21, 43, 57
	again := slices.Clone(batch)
	for i := producer; i < records; i++ {
		again[i] = 0xff
	}
	binary.BigEndian.PutUint32(again[checksum:], crc32.Checksum(again[attributes:], crc32.MakeTable(crc32.Castagnoli)))
	r.Partition.Produce(again, partition.AcksNone, 0, ignoring{})
	r.Partition.Produce(batch, acks, tag, sink)
}

func (r repeatingReplica) ProduceAnySize(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.Produce(batch, acks, tag, sink)
}

// ignoring does not want to know what became of a batch.
type ignoring struct{}

func (ignoring) Produced(int, partition.ProduceResult) {}
func (ignoring) Released(int)                          {}

func TestPlantedRepeatedDeadLetters(t *testing.T) {
	s := Simulation{Nodes: 1, Phases: 1, Queues: true, Faults: []string{"cut"}}
	s.Serve = replacingIn(func(p *partition.Partition) broker.Replica { return repeatingReplica{p} }, "dlq.jobs")
	findPlanted(t, s, history.LetterTwice)
}

// shortReplica says that its first records are deleted.
type shortReplica struct{ *partition.Partition }

func (r shortReplica) LogStartOffset() int64 { return r.Partition.LogStartOffset() + 3 }

func TestPlantedForgottenJobs(t *testing.T) {
	s := Simulation{Nodes: 1, Phases: 1, Queues: true, Faults: []string{"cut"}}
	s.Serve = replacingIn(func(p *partition.Partition) broker.Replica { return shortReplica{p} }, "jobs")
	findPlanted(t, s, history.Unfinished)
}
