package group

import (
	"cmp"
	"slices"
)

// leastReaders is how many members read a partition at least, if the group has so many. If a
// worker is killed, the group waits for its heartbeats until the session times out. A
// partition that only this worker reads would stand still for that long.
const leastReaders = 2

// mostOfReader is how many partitions of a topic a member may read for that reason. Each fetch
// looks at all of them. If there are more, each partition has one reader, and waits for the next
// one until heartbeats are missing.
const mostOfReader = 1000

// In a paced group each member reads all partitions, so that none is idle while jobs wait in a
// partition of others. That holds up to these numbers: each fetch looks at all partitions of its
// member, and the coordinator stores each pair of a member and a partition.
const (
	mostPacedPartitions = 256
	mostPacedPairs      = 50_000
)

// shareOutPaced is shareOut for a paced group.
func shareOutPaced(readers []*shareMember, topic [16]byte, partitions int) [][]int32 {
	if partitions > mostPacedPartitions || partitions*len(readers) > mostPacedPairs {
		return shareOut(readers, topic, partitions)
	}
	all := make([]int32, partitions)
	for p := range all {
		all[p] = int32(p)
	}
	return slices.Repeat([][]int32{all}, len(readers))
}

// sharing spreads the partitions of a topic over the members of a share group that read it.
type sharing struct {
	ofReader    [][]int32 // the partitions of each reader
	ofPartition [][]int32 // the readers of each partition

	// Each reader gets perReader partitions, and moreReaders of them get one more.
	perReader, moreReaders int
	// Each partition gets perPartition readers, and morePartitions of them get one more.
	perPartition, morePartitions int

	free []int // readers that may take more, the next one first
}

// shareOut returns the partitions of each reader. Each partition has leastReaders, or as many
// as there are. If there are more readers than that takes, each reads one partition. The
// numbers differ by one at most, among readers and among partitions. Readers keep what they
// have as far as that allows.
func shareOut(readers []*shareMember, topic [16]byte, partitions int) [][]int32 {
	s := sharing{ofReader: make([][]int32, len(readers)), ofPartition: make([][]int32, partitions)}
	least := leastReaders
	if least*partitions > mostOfReader*len(readers) {
		least = 1
	}
	switch {
	case len(readers) == 0:
		return s.ofReader
	case len(readers) >= least*partitions:
		s.perReader = 1
		s.perPartition, s.morePartitions = len(readers)/partitions, len(readers)%partitions
	default:
		s.perPartition = min(least, len(readers))
		all := s.perPartition * partitions
		s.perReader, s.moreReaders = all/len(readers), all%len(readers)
	}
	s.keep(readers, topic)
	s.fill()
	for _, has := range s.ofReader {
		slices.Sort(has)
	}
	return s.ofReader
}

// takes reports whether a reader gets more partitions.
func (s *sharing) takes(reader int) bool {
	n := len(s.ofReader[reader])
	return n < s.perReader || n == s.perReader && s.moreReaders > 0
}

// wants reports whether a partition gets more readers.
func (s *sharing) wants(partition int) bool {
	n := len(s.ofPartition[partition])
	return n < s.perPartition || n == s.perPartition && s.morePartitions > 0
}

func (s *sharing) reads(reader, partition int) bool {
	return slices.Contains(s.ofPartition[partition], int32(reader))
}

func (s *sharing) give(reader, partition int) {
	if len(s.ofReader[reader]) == s.perReader {
		s.moreReaders--
	}
	if len(s.ofPartition[partition]) == s.perPartition {
		s.morePartitions--
	}
	s.ofReader[reader] = append(s.ofReader[reader], int32(partition))
	s.ofPartition[partition] = append(s.ofPartition[partition], int32(reader))
}

// keep leaves the readers what they have. Who has too much gives up the partitions with the
// most readers. Otherwise a partition would lose all of its readers, while others keep theirs.
func (s *sharing) keep(readers []*shareMember, topic [16]byte) {
	count := make([]int, len(s.ofPartition))
	have := make([][]int32, len(readers))
	for i, member := range readers {
		for _, p := range member.partitions.of(topic).partitions {
			if int(p) < len(count) {
				have[i] = append(have[i], p)
				count[p]++
			}
		}
	}
	for i, all := range have {
		slices.SortStableFunc(all, func(a, b int32) int { return cmp.Compare(count[a], count[b]) })
		for _, p := range all {
			if s.takes(i) && s.wants(int(p)) {
				s.give(i, int(p))
			} else {
				count[p]--
			}
		}
	}
}

// fill gives partitions the readers that they lack: first one to each, then a second one, and
// so on. Readers take turns. So a reader shares its partitions with several others, and they
// share its work if it is killed.
func (s *sharing) fill() {
	for i := range s.ofReader {
		s.free = append(s.free, i)
	}
	for round := range s.perPartition + 1 {
		for p := range s.ofPartition {
			if len(s.ofPartition[p]) != round || !s.wants(p) {
				continue
			}
			if reader, ok := s.next(p); ok {
				s.give(reader, p)
			} else {
				s.swap(s.free[0], p)
			}
		}
	}
}

// next returns whose turn it is to take a partition. It is not ok if all readers that take
// more read it already.
func (s *sharing) next(partition int) (reader int, ok bool) {
	for tried := 0; tried < len(s.free); {
		reader, s.free = s.free[0], s.free[1:]
		if !s.takes(reader) {
			continue
		}
		s.free = append(s.free, reader)
		if !s.reads(reader, partition) {
			return reader, true
		}
		tried++
	}
	return 0, false
}

// swap gives a partition another reader if the only one that takes more reads it already.
// All others have more partitions than that one, so each has one that it can take instead.
func (s *sharing) swap(free, partition int) {
	other := (free + 1) % len(s.ofReader)
	for i, p := range s.ofReader[other] {
		if s.reads(free, int(p)) {
			continue
		}
		s.ofPartition[p] = slices.DeleteFunc(s.ofPartition[p], func(reader int32) bool { return int(reader) == other })
		s.give(free, int(p))
		s.ofReader[other][i] = int32(partition)
		s.ofPartition[partition] = append(s.ofPartition[partition], int32(other))
		return
	}
}
