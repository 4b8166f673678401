package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestMoveProgress(t *testing.T) {
	at := TopicPartition{"orders", 0}
	other := TopicPartition{"orders", 1}
	look := func(moved int64, moving ...TopicPartition) *Cluster {
		v := &Cluster{moves: map[TopicPartition]reassignment{}, nodes: []*Node{
			{ID: 1, Up: true, onDisk: diskUse{at: 1000, other: 500}}, {ID: 2, Up: true, onDisk: diskUse{at: moved}}}}
		v.topics = topicsOf("orders", []int32{1}, []int32{1})
		for _, p := range moving {
			v.moves[p] = reassignment{replicas: []int32{2, 1}, adding: []int32{2}, removing: []int32{1}}
		}
		return v
	}
	start := time.Unix(1000, 0)
	p := newMoveProgress(start)
	p.expect([]TopicPartition{at, other})
	p.observe(start, look(100, at, other))
	s := p.status()
	if s.Partitions != 2 || s.Done != 0 || s.Moved != 100 || s.Total != 1500 || s.BytesPerSecond != nil || s.Text() != "2 partitions, 100 B of 1.5 KiB (6%)" {
		t.Errorf("%+v %s", s, s.Text())
	}
	p.observe(start.Add(2*time.Second), look(300, at, other))
	if s := p.status(); *s.BytesPerSecond != 100 || *s.SecondsLeft != 12 || s.Text() != "2 partitions, 300 B of 1.5 KiB (20%), 100 B/s, 12s left" {
		t.Errorf("%+v %s", s, s.Text())
	}
	// One that is done has moved everything; the rate forgets what is long ago.
	p.observe(start.Add(30*time.Second), look(300, at))
	p.observe(start.Add(60*time.Second), look(600, at))
	if s := p.status(); s.Done != 1 || s.Moved != 1100 || *s.BytesPerSecond != 10 || !strings.HasPrefix(s.Text(), "1 of 2 partitions moved, 1.1 KiB of 1.5 KiB (73%), 10 B/s") {
		t.Errorf("%+v %s", s, s.Text())
	}
	p.observe(start.Add(61*time.Second), look(1000))
	if s := p.status(); s.Done != 2 || s.Moved != s.Total || s.Text() != "2 of 2 partitions moved, 1.5 KiB of 1.5 KiB (100%)" || len(s.Moves) != 0 {
		t.Errorf("%+v %s", s, s.Text())
	}
}

// topicsOf is a topic whose partitions have these replicas, led by the first.
func topicsOf(name string, assignment ...[]int32) kadm.TopicDetails {
	t := kadm.TopicDetail{Topic: name, Partitions: kadm.PartitionDetails{}}
	for number, replicas := range assignment {
		p := int32(number)
		t.Partitions[p] = kadm.PartitionDetail{Topic: name, Partition: p, Leader: replicas[0], Replicas: replicas, ISR: replicas}
	}
	return kadm.TopicDetails{name: t}
}

func TestMoveProgressNeverFalls(t *testing.T) {
	first, second := TopicPartition{"orders", 0}, TopicPartition{"orders", 1}
	look := func(size int64, target *Node, moving ...TopicPartition) *Cluster {
		v := &Cluster{moves: map[TopicPartition]reassignment{}, nodes: []*Node{{ID: 1, Up: true, onDisk: diskUse{first: size, second: 0}}, target}}
		v.topics = topicsOf("orders", []int32{1}, []int32{1})
		for _, p := range moving {
			v.moves[p] = reassignment{replicas: []int32{2, 1}, adding: []int32{2}, removing: []int32{1}}
		}
		return v
	}
	now := time.Unix(1000, 0)
	p := newMoveProgress(now)
	p.expect([]TopicPartition{first, second})
	p.observe(now, look(1000, &Node{ID: 2, Up: true, onDisk: diskUse{first: 600}}, first))
	// The target dies, the partition grows, and a node whose metadata lags lists the finished move.
	p.observe(now, look(2000, &Node{ID: 2}, first, second))
	s := p.status()
	if want := "1 of 2 partitions moved, 600 B of 2.0 KiB (60%); waiting for node 2, which is down (2 partitions)"; s.Text() != want {
		t.Errorf("got %q, want %q", s.Text(), want)
	}
}
