package limiter

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/maphash"
	"time"

	"github.com/fanfold/fanfold/internal/machine"
)

// Dedup says how a group finds duplicates.
type Dedup struct {
	Window time.Duration // 0: it does not
	ByKey  bool          // records with different keys are never duplicates
}

// ID is the hash of a record's id.
type ID [12]byte

// IDOf returns the hash of an id in a record with that key.
func (d Dedup) IDOf(key, id []byte) ID {
	if !d.ByKey {
		key = nil
	}
	var buf [256]byte
	sum := sha256.Sum256(append(append(binary.AppendUvarint(buf[:0], uint64(len(key))), key...), id...))
	return ID(sum[:len(ID{})])
}

// Place is where a record is in its topic.
type Place struct {
	Partition int32
	Offset    int64
}

// Claim is a committed record that has an id.
type Claim struct {
	ID ID
	Place
	Time int64 // the record's timestamp, in Unix milliseconds
}

// Lost returns a claim that frees the ids which records of a partition have won so far, from an offset
// on. The log has lost these records, as in a restore. epoch is that of the leader, and makes it safe
// to repeat the claim. It is stored like a winner, with a negative partition.
func Lost(from Place, epoch int32) Claim {
	c := Claim{Place: Place{^from.Partition, from.Offset}}
	binary.BigEndian.PutUint64(c.ID[:], uint64(from.Partition)<<32|uint64(epoch))
	return c
}

// Claims is a request for Machine.Claim.
type Claims struct {
	Group  string
	Topic  [16]byte
	Window time.Duration
	Claims []Claim
}

// ids has the records that have won their id, oldest first. It is a hash table with chains from newer
// records to older ones, so removing the oldest needs no change of the table.
type ids struct {
	fifo[winner]
	seed  maphash.Seed
	heads []uint32 // the lower bits of the number of each chain's newest record
	full  bool     // ids are being removed before their time
}

// winner is a Claim that has won. Its fields are ordered to avoid padding.
type winner struct {
	id           ID
	partition    int32
	offset, time int64
	older        uint32 // the next one in its chain, as in ids.heads
	claimed      uint32 // Unix seconds
}

const (
	// MaxIDs bounds the memory for the ids of a queue. Above it, the oldest are forgotten.
	MaxIDs = 10_000_000
	// lostOffset replaces the offset of a winner that its log has lost.
	lostOffset = -1
	// longestChain bounds the time of a search, if very many records have one id and timestamps that
	// are far apart.
	longestChain = 500
)

// idsOf returns the ids of a topic. If there are none, an empty set is created.
func (g *group) idsOf(topic [16]byte) *ids {
	if g.ids[topic] == nil {
		g.ids[topic] = &ids{seed: maphash.MakeSeed()}
	}
	return g.ids[topic]
}

func (s *ids) head(id ID) *uint32 {
	return &s.heads[maphash.Bytes(s.seed, id[:])%uint64(len(s.heads))]
}

// find returns the record of which c is a duplicate, or c's own entry, or nil.
func (s *ids) find(c *Claim, window time.Duration) (found *winner) {
	if s.len() == 0 {
		return nil
	}
	// A link to a record that is gone leads outside the range, or to a record with another id.
	for link, below, n := *s.head(c.ID), s.end, 0; n < longestChain; n++ {
		number := s.first + int64(link-uint32(s.first))
		if number >= below {
			break
		}
		w := s.at(number)
		switch apart := uint64(max(w.time, c.Time) - min(w.time, c.Time)); {
		case w.id != c.ID, w.offset == lostOffset:
		case w.partition == c.Partition && w.offset == c.Offset:
			return w
		case apart < uint64(window.Milliseconds()):
			found = w
		}
		link, below = w.older, number
	}
	return found
}

func (s *ids) add(c *Claim, claimed uint32, opens bool) {
	for number := s.first; c.Partition < 0 && number < s.end; number++ { // see Lost
		if w := s.at(number); w.partition == ^c.Partition && w.offset >= c.Offset {
			w.offset = lostOffset
		}
	}
	if n := s.len(); n >= len(s.heads) || n < len(s.heads)/16 && len(s.heads) > chunkItems {
		s.heads = make([]uint32, max(16, 2*n))
		for i := range s.heads {
			s.heads[i] = uint32(s.first - 1)
		}
		for number := s.first; number < s.end; number++ {
			s.link(number)
		}
	}
	s.push(winner{id: c.ID, partition: c.Partition, offset: c.Offset, time: c.Time, claimed: claimed}, opens)
	s.link(s.end - 1)
}

func (s *ids) link(number int64) {
	w := s.at(number)
	head := s.head(w.id)
	w.older, *head = *head, uint32(number)
}

// Claim answers with a Place for each claim: that of the first record with its id. A record is a
// duplicate if that is not its own place.
func (m *Machine) Claim(now time.Time, t machine.Token, r *Claims, out *machine.Effects) {
	firsts := make([]Place, len(r.Claims))
	if len(r.Claims) == 0 {
		out.Answer(t, firsts)
		return
	}
	s, claimed := m.group(r.Group).idsOf(r.Topic), uint32(now.Unix())
	number := s.end
	var won []Claim
	for i := range r.Claims {
		c := &r.Claims[i]
		if w := s.find(c, r.Window); w != nil {
			firsts[i] = Place{w.partition, w.offset}
			continue
		}
		s.add(c, claimed, len(won) == 0)
		firsts[i], won = c.Place, append(won, *c)
	}
	if len(won) > 0 {
		out.Commit(machine.Record{Key: numberedKey(kindIDs, r.Group, r.Topic[:], number), Value: appendWinners(nil, claimed, won)})
	}
	if s.len() > MaxIDs && !s.full {
		s.full = true
		out.Note("a queue has too many ids in its window, and forgets the oldest: some duplicates may become jobs", "group", r.Group, "ids", MaxIDs)
	}
	for s.len() > MaxIDs {
		s.deleteOldest(r.Group, r.Topic, out)
	}
	out.Answer(t, firsts)
}

func (s *ids) deleteOldest(group string, topic [16]byte, out *machine.Effects) {
	out.Commit(machine.Record{Key: numberedKey(kindIDs, group, topic[:], s.first)})
	s.popRecord(nil)
}

// hasOld reports whether no record that is published after a time can be a duplicate of the oldest
// one. It allows for producers that send a record some time after they have set its timestamp.
func (s *ids) hasOld(at time.Time, window time.Duration) bool {
	return s.len() > 0 && at.Sub(time.Unix(int64(s.at(s.first).claimed)+1, 0)) > window+min(window/2, 30*time.Second)
}

// Forget removes old ids, and answers whether it must be called again. The caller has made sure that
// all records which were in the topic at the time claimedUpTo have claimed their ids, and that the
// duplicates among them are finished for good. So a partition that is read late finds its duplicates.
func (m *Machine) Forget(t machine.Token, group string, topic [16]byte, claimedUpTo time.Time, window time.Duration, out *machine.Effects) {
	g := m.group(group)
	s := g.idsOf(topic)
	for n := 0; n < mostTombstones && s.hasOld(claimedUpTo, window); n++ {
		s.deleteOldest(group, topic, out)
	}
	if s.full = s.full && s.len() > MaxIDs/2; s.len() == 0 {
		delete(g.ids, topic)
		m.forgetIfEmpty(g)
	}
	out.Answer(t, s.hasOld(claimedUpTo, window))
}
