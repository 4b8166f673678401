package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// moveProgress follows moving partitions from one look at the cluster to the next. It
// compares the bytes on the disks of the new replicas with the partition's size on its
// leader.
type moveProgress struct {
	began   time.Time
	tracked map[TopicPartition]*trackedMove
	samples []moveSample // of the last rateWindow
	waits   []string     // see MoveStatus.WaitingFor

	// The highest values so far. A node whose metadata lags may list a finished move, and a partition may grow.
	done, percent int
}

// trackedMove is the move of one partition. A finished one has moved everything.
type trackedMove struct {
	reassignment
	moved, total int64
	ended        bool
}

// moveSample says how much had been moved at some time.
type moveSample struct {
	at    time.Time
	bytes int64
}

// rateWindow is the time over which the rate is measured.
const rateWindow = 20 * time.Second

func newMoveProgress(now time.Time) *moveProgress {
	return &moveProgress{began: now, tracked: map[TopicPartition]*trackedMove{}}
}

// expect adds partitions that were asked to move and are not seen moving yet.
func (p *moveProgress) expect(partitions []TopicPartition) {
	for _, at := range partitions {
		if p.tracked[at] == nil {
			p.tracked[at] = &trackedMove{}
		}
	}
}

// observe updates the progress with what is moving, and with the sizes on the nodes' disks.
func (p *moveProgress) observe(now time.Time, v *Cluster) {
	for at, move := range v.moves {
		t := p.tracked[at]
		if t == nil {
			t = &trackedMove{}
			p.tracked[at] = t
		}
		t.ended, t.reassignment = false, move
		d, _ := v.partition(at)
		if leader := v.node(d.Leader); leader != nil {
			if size, ok := leader.onDisk[at]; ok {
				var copied int64
				for _, node := range move.adding {
					if n := v.node(node); n != nil {
						copied += min(n.onDisk[at], size)
					}
				}
				t.moved = max(t.moved, copied) // a node may not have responded this time
				t.total = max(t.moved, size*int64(len(move.adding)))
			}
		}
	}
	done := 0
	for at, t := range p.tracked {
		if _, moving := v.moves[at]; !moving {
			t.ended, t.moved = true, t.total
			done++
		}
	}
	p.done = max(p.done, done)
	p.waits = v.movesWaitFor()
	moved, total := p.bytes()
	if total > 0 {
		p.percent = max(p.percent, int(100*float64(moved)/float64(total)))
	}
	p.samples = append(p.samples, moveSample{now, moved})
	for len(p.samples) > 2 && now.Sub(p.samples[1].at) >= rateWindow {
		p.samples = p.samples[1:]
	}
}

// movesWaitFor returns what keeps moves from continuing, each with the number of partitions.
func (v *Cluster) movesWaitFor() (waits []string) {
	counts := map[string]int64{}
	for at, move := range v.moves {
		if d, known := v.partition(at); known && d.Leader < 0 {
			counts["a leader"]++
		}
		for _, id := range move.adding {
			switch n := v.node(id); {
			case n == nil:
			case n.Outage != "":
				counts[fmt.Sprintf("node %d, which is out of service", id)]++
			case !n.Up:
				counts[fmt.Sprintf("node %d, which is down", id)]++
			case n.noRoom[at]:
				counts[fmt.Sprintf("disk space on node %d", id)]++
			}
		}
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		waits = append(waits, fmt.Sprintf("%s (%s)", what, units.Plural(counts[what], "partition")))
	}
	return waits
}

func (p *moveProgress) bytes() (moved, total int64) {
	for _, t := range p.tracked {
		moved, total = moved+t.moved, total+t.total
	}
	return moved, total
}

// MoveStatus says how far moves have come.
type MoveStatus struct {
	Partitions     int               `json:"partitions"`
	Done           int               `json:"partitions_done"`
	Moved          int64             `json:"bytes_moved"`
	Total          int64             `json:"bytes_total"`
	BytesPerSecond *int64            `json:"bytes_per_second"`      // null: not measured
	SecondsLeft    *int64            `json:"seconds_left"`          // null: not known
	Moves          []MovingPartition `json:"moves"`                 // those that are still going on
	WaitingFor     []string          `json:"waiting_for,omitempty"` // what keeps some of them from continuing, such as a node that is down

	percent int
}

// MovingPartition is a partition whose replicas are being changed.
type MovingPartition struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Replicas  []int32 `json:"replicas"` // old and new
	Adding    []int32 `json:"adding"`
	Removing  []int32 `json:"removing"`
	Moved     int64   `json:"bytes_moved"`
	Total     int64   `json:"bytes_total"`
}

// status returns the current MoveStatus.
func (p *moveProgress) status() MoveStatus {
	s := MoveStatus{Partitions: len(p.tracked), Done: p.done, Moves: []MovingPartition{}, WaitingFor: p.waits, percent: p.percent}
	s.Moved, s.Total = p.bytes()
	for at, t := range p.tracked {
		if t.ended {
			continue
		}
		s.Moves = append(s.Moves, MovingPartition{Topic: at.Topic, Partition: at.Partition, Replicas: listOf(t.replicas),
			Adding: listOf(t.adding), Removing: listOf(t.removing), Moved: t.moved, Total: t.total})
	}
	slices.SortFunc(s.Moves, func(x, y MovingPartition) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	if len(p.samples) < 2 {
		return s
	}
	first, last := p.samples[0], p.samples[len(p.samples)-1]
	if span := last.at.Sub(first.at); span > 0 {
		rate := int64(float64(max(last.bytes-first.bytes, 0)) / span.Seconds())
		s.BytesPerSecond = &rate
		if left := s.Total - s.Moved; rate > 0 {
			seconds := (left + rate - 1) / rate
			s.SecondsLeft = &seconds
		}
	}
	return s
}

// Text returns the progress in one line: "3 of 12 partitions moved, 1.2 GiB of 4.0 GiB
// (30%), 85.0 MiB/s, 34s left".
func (s *MoveStatus) Text() string {
	if s.Partitions == 0 {
		return "nothing"
	}
	var parts []string
	if s.Done > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s moved", units.FormatCount(int64(s.Done)), units.Plural(int64(s.Partitions), "partition")))
	} else {
		parts = append(parts, units.Plural(int64(s.Partitions), "partition"))
	}
	if s.Total > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s (%d%%)", units.FormatBytes(s.Moved), units.FormatBytes(s.Total), s.percent))
	}
	if s.BytesPerSecond != nil && s.Done < s.Partitions {
		parts = append(parts, units.FormatBytes(*s.BytesPerSecond)+"/s")
		if s.SecondsLeft != nil {
			parts = append(parts, units.FormatAge(*s.SecondsLeft*1000)+" left")
		}
	}
	text := strings.Join(parts, ", ")
	if len(s.WaitingFor) > 0 {
		text += "; waiting for " + strings.Join(s.WaitingFor, ", and for ")
	}
	return text
}
