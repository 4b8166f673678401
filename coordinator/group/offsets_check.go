package group

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/machine"
)

// After a restore or a recovery a log may be shorter than it was, and new records then take
// offsets that a group has committed already. The group would skip them. The end of the log does
// not show this, because the log grows again. Its leader epochs do: they jump by
// machine.RestoredEpochs. So each offset is stored with the partition's leader epoch. If that has
// jumped since, nobody gets the offset until it is checked: it is moved back to where the log went
// on after the jump.
//
// The result of a check is not written. The next coordinator comes to the same one, and a record
// would count as a new commit, which outdates the pending offsets of transactions.

// epochJump is the rise of leader epochs that counts as a jump.
const epochJump = machine.EpochJump

// Logs tells a machine about the logs of partitions. Its methods must not block, and not call the
// machine.
type Logs interface {
	// LeaderEpoch returns the newest known leader epoch of a partition, or 0. If it is 0, awaited
	// says that offsets must not be used until it is known.
	LeaderEpoch(topic [16]byte, partition int32) (epoch int32, awaited bool)
	// CheckWanted asks for a call of [Machine.CheckOffsets].
	CheckWanted()
}

// LogEpoch names a leader epoch of a partition.
type LogEpoch struct {
	Topic     [16]byte
	Partition int32
	Epoch     int32
}

// logEpochAtCommit returns the leader epoch that is stored with a new offset.
func (m *Machine) logEpochAtCommit(g *group, topic Topic, partition int32) int32 {
	if m.cfg.Logs == nil {
		return 0
	}
	if epoch, _ := m.cfg.Logs.LeaderEpoch(topic.ID, partition); epoch > 0 {
		return epoch
	}
	if last, _ := g.offsets.get(topic.Name, partition); last.is(topic.ID) {
		return last.logEpoch // the partition has had no leader since this node started
	}
	return 0
}

// epoch returns the leader epoch that the partition had at the commit, or 0. Offsets of earlier
// releases only have what the client said.
func (c *committed) epoch() int32 { return cmp.Or(c.logEpoch, max(c.leaderEpoch, 0)) }

// unchecked reports whether the partition's leader epoch has jumped since an offset was
// committed, or may have. now is the epoch that it has, or 0.
func (m *Machine) unchecked(topic [16]byte, c *committed) (now int32, unchecked bool) {
	if m.cfg.Logs == nil || c.epoch() <= 0 {
		return 0, false
	}
	now, awaited := m.cfg.Logs.LeaderEpoch(topic, c.partition)
	return now, awaited || now-c.epoch() > epochJump
}

// awaitsCheck reports whether an offset must not be used yet, and asks for its check.
func (m *Machine) awaitsCheck(topic [16]byte, c *committed) bool {
	_, unchecked := m.unchecked(topic, c)
	if unchecked {
		m.cfg.Logs.CheckWanted()
	}
	return unchecked
}

// hasUnchecked reports whether an answer has an offset that must not be used yet.
func (m *Machine) hasUnchecked(answer *kmsg.OffsetFetchResponseGroup) bool {
	g := m.groups[answer.Group]
	if g == nil {
		return false
	}
	for i := range answer.Topics {
		t := &answer.Topics[i]
		topic, ok := m.topics.Topic(t.Topic)
		if !ok {
			if topic, ok = m.topics.TopicByID(t.TopicID); !ok {
				continue
			}
		}
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if c, _ := g.offsets.get(topic.Name, p.Partition); p.Offset >= 0 && m.awaitsCheck(topic.ID, &c) {
				return true
			}
		}
	}
	return false
}

// MovedOffset is an offset that was beyond what its log has kept.
type MovedOffset struct {
	Group, Topic string
	Partition    int32
	From, To     int64
}

// CheckOffsets checks the offsets whose partitions' leader epochs have jumped. end returns the
// offset at which the first epoch above the given one begins. If it does not know that, the offset
// stays unchecked. The machine need not be active.
func (m *Machine) CheckOffsets(end func(LogEpoch) (offset int64, known bool)) (moved []MovedOffset) {
	for id, g := range m.groups {
		for name, t := range g.offsets.topics {
			topic, exists := m.topics.Topic(name)
			for i := 0; exists && i < len(t.partitions); i++ {
				c := &t.partitions[i]
				now, unchecked := m.unchecked(topic.ID, c)
				if !unchecked || now == 0 || !c.is(topic.ID) {
					continue
				}
				kept, known := end(LogEpoch{topic.ID, c.partition, c.epoch() + epochJump})
				if !known {
					continue
				}
				c.logEpoch = now
				if c.offset > kept {
					moved = append(moved, MovedOffset{id, name, c.partition, c.offset, kept})
					c.offset, c.leaderEpoch = kept, -1 // the client's epoch is that of a lost record
				}
			}
		}
	}
	return moved
}
