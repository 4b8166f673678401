package cluster

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func imageOf(racks ...string) *Image {
	i := emptyImage()
	for at, rack := range racks {
		n := testNode(int32(at+1), rack)
		i.nodes = append(i.nodes, &n)
	}
	return i
}

func TestPlaceRefusesWhatCannotBe(t *testing.T) {
	_, err := Place(imageOf("", ""), nil, 1, 3, nil)
	wantError(t, err, kerr.InvalidReplicationFactor, "only 2 broker(s)")
	_, err = Place(imageOf(), nil, 1, 1, nil)
	wantError(t, err, kerr.InvalidReplicationFactor, "only 0 broker(s)")
	_, err = Place(imageOf(""), nil, 1, 0, nil)
	wantError(t, err, kerr.InvalidReplicationFactor, "not positive")
}

// spread is what an assignment makes of nodes 1, 2, ….
type spread struct{ replicas, leaders []int }

func spreadOf(nodes int, assignment [][]int32) spread {
	s := spread{make([]int, nodes), make([]int, nodes)}
	for _, p := range assignment {
		for at, id := range p {
			s.replicas[id-1]++
			if at == 0 {
				s.leaders[id-1]++
			}
		}
	}
	return s
}

func uneven(counts []int) int { return slices.Max(counts) - slices.Min(counts) }

// racksOf counts the racks of the nodes; one without a rack stands alone.
func racksOf(racks []string, nodes []int32) int {
	used := map[string]bool{}
	for _, id := range nodes {
		if rack := racks[id-1]; rack != "" {
			used[rack] = true
		} else {
			used[fmt.Sprint(id)] = true
		}
	}
	return len(used)
}

// TestPlaceSpreads checks what Place promises: distinct nodes, leaders and
// replicas even, racks used, and the same answer twice.
func TestPlaceSpreads(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		perRack := rapid.IntRange(1, 3).Draw(t, "nodes a rack")
		rackCount := rapid.IntRange(1, 4).Draw(t, "racks")
		var racks []string
		for range perRack {
			for r := range rackCount {
				racks = append(racks, fmt.Sprintf("r%d", r))
			}
		}
		// Racks of unequal size cannot all be even: the leaders still are.
		equal := rapid.Bool().Draw(t, "equal racks")
		if !equal {
			racks = append(racks, rapid.SliceOfN(rapid.SampledFrom([]string{"", "r0", "r9"}), 1, 4).Draw(t, "more")...)
		}
		i := imageOf(racks...)
		// What other topics have must not make this one uneven.
		for _, n := range i.nodes {
			n.replicas = rapid.IntRange(0, 5).Draw(t, "replicas")
			n.leaders = rapid.IntRange(0, n.replicas).Draw(t, "leaders")
		}
		all := make([]int32, len(racks))
		for at := range all {
			all[at] = int32(at + 1)
		}
		partitions := rapid.IntRange(1, 50).Draw(t, "partitions")
		factor := rapid.IntRange(1, len(racks)).Draw(t, "factor")
		assignment, err := Place(i, nil, partitions, factor, nil)
		if err != nil {
			t.Fatal(err)
		}
		if again, _ := Place(i, nil, partitions, factor, nil); !reflect.DeepEqual(assignment, again) {
			t.Fatal("the second answer differs")
		}
		if err := i.assignmentError(assignment); err != nil {
			t.Fatal(err)
		}
		for _, p := range assignment {
			if got := racksOf(racks, p); got != min(factor, racksOf(racks, all)) {
				t.Fatalf("%v uses %d racks of %d", p, got, racksOf(racks, all))
			}
		}
		s := spreadOf(len(racks), assignment)
		if uneven(s.leaders) > 1 || equal && uneven(s.replicas) > 2 {
			t.Fatalf("leaders are %v, replicas %v", s.leaders, s.replicas)
		}
	})
}

// TestPlaceSpreadsHeirs: where a node fails, the second replicas of what it led take
// over. They are spread over the others, too, in one topic and over many.
func TestPlaceSpreadsHeirs(t *testing.T) {
	const each = 60 // partitions that a node leads
	for nodes := 3; nodes <= 7; nodes++ {
		for name, partitions := range map[string]int{"one topic": each * nodes, "many topics": 1} {
			t.Run(fmt.Sprintf("%s on %d nodes", name, nodes), func(t *testing.T) {
				most := each/(nodes-1) + 2
				if partitions == 1 {
					most = each * 3 / 4 // of two, by chance
				}
				i := imageOf(make([]string, nodes)...)
				heirs := map[[2]int32]int{}
				for n := range each * nodes / partitions {
					assignment, err := Place(i, nil, partitions, 3, nil)
					if err != nil {
						t.Fatal(err)
					}
					topic := &Topic{ID: TopicID{byte(n), byte(n >> 8), 1}, Name: fmt.Sprint(n)}
					for _, p := range assignment {
						heirs[[2]int32{p[0], p[1]}]++
						topic.Partitions = append(topic.Partitions, PartitionMeta{Replicas: []Replica{{Node: p[0]}, {Node: p[1]}, {Node: p[2]}}})
					}
					i.changeTopic(topic)
					i.countReplicas(plainTopic, topic.Partitions, 1)
				}
				for pair, n := range heirs {
					if n > most {
						t.Errorf("node %d takes over %d of the %d partitions of node %d", pair[1], n, each, pair[0])
					}
				}
			})
		}
	}
}

// TestPlaceLeavesNodesOut: those that are being emptied or away get replicas
// where there are too few others, and then lead last. One that is away also gets a replica that
// would give one of three racks a majority.
func TestPlaceLeavesNodesOut(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		racks := rapid.SliceOfN(rapid.SampledFrom([]string{"", "a", "b"}), 1, 7).Draw(t, "racks")
		i := imageOf(racks...)
		i.brokerConfigs = map[int32]map[string]string{}
		away, avoided := map[int32]bool{}, map[int32]bool{}
		for _, n := range i.nodes {
			draining := rapid.Bool().Draw(t, "draining")
			away[n.ID] = rapid.Bool().Draw(t, "away")
			i.brokerConfigs[n.ID] = map[string]string{"node.draining": fmt.Sprint(draining)}
			if draining || away[n.ID] {
				avoided[n.ID] = true
			}
		}
		good := len(racks) - len(avoided)
		factor := rapid.IntRange(1, len(racks)).Draw(t, "factor")
		assignment, err := Place(i, nil, 10, factor, func(id int32) bool { return away[id] })
		if err != nil {
			t.Fatal(err)
		}
		forRacks := 0
		var staying, usable []int32
		for _, n := range i.nodes {
			if !i.Draining(n.ID) {
				staying = append(staying, n.ID)
			}
			if !i.Draining(n.ID) || good < factor {
				usable = append(usable, n.ID)
			}
		}
		if factor >= 3 && racksOf(racks, staying) >= 3 {
			live := slices.DeleteFunc(slices.Clone(staying), func(id int32) bool { return away[id] })
			forRacks = min(factor, withoutMajority(racks, usable, factor)) - withoutMajority(racks, live, factor)
		}
		for _, p := range assignment {
			bad := 0
			for _, id := range p {
				if avoided[id] {
					bad++
				}
			}
			if bad != max(0, factor-good, forRacks) || good > 0 && avoided[p[0]] {
				t.Fatalf("%v has %d of %v, with %d others", p, bad, avoided, good)
			}
		}
	})
}

// withoutMajority returns how many of a partition's replicas fit on the nodes, if no rack may have most of them.
func withoutMajority(racks []string, nodes []int32, factor int) (count int) {
	used := map[string]int{}
	for _, id := range nodes {
		rack := racks[id-1]
		used[rack]++
		if rack == "" || used[rack] <= factor/2 {
			count++
		}
	}
	return count
}

func TestPlaceWhileARackIsDown(t *testing.T) {
	racks := []string{"a", "a", "b", "b", "c", "c"}
	away := func(id int32) bool { return racks[id-1] == "c" || id == 1 }
	assignment, err := Place(imageOf(racks...), nil, 12, 3, away)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range assignment {
		if racksOf(racks, p) != 3 || away(p[0]) || away(p[1]) {
			t.Errorf("a partition is on %v: want three racks, and the live nodes first", p)
		}
	}
}

// TestAddedPartitionsEvenOut: partitions that come later go where the topic has
// fewest, whatever other topics have.
func TestAddedPartitionsEvenOut(t *testing.T) {
	c := newTestCluster(t, 3)
	c.onNodes("other", []int32{3, 2}, []int32{3, 2}, []int32{3, 2})
	topic := c.onNodes("t", []int32{1, 2}, []int32{1, 2})
	command, err := NewCreatePartitions(c.Image(), topic, 6, nil, Defaults{})
	if err != nil {
		t.Fatal(err)
	}
	c.must(command)
	var all [][]int32
	for _, p := range c.Image().Topic("t").Partitions {
		all = append(all, p.KafkaReplicas())
	}
	if s := spreadOf(3, all); uneven(s.leaders) > 0 || uneven(s.replicas) > 0 {
		t.Errorf("%v", all)
	}
}

// TestPlaceLooksAtWhatIsThere: single partitions, one topic after the other,
// spread as well.
func TestPlaceLooksAtWhatIsThere(t *testing.T) {
	c := newTestCluster(t, 3)
	for n := range 9 {
		spec := topicSpec(fmt.Sprintf("t%d", n))
		spec.Partitions, spec.ReplicationFactor = 1, 2
		c.create(spec)
	}
	for _, n := range c.Image().Nodes() {
		if n.leaders != 3 || n.Replicas() != 6 {
			t.Errorf("node %d leads %d and holds %d", n.ID, n.leaders, n.replicas)
		}
	}
}

func TestQueuesAndTheirTopicsAreSpreadSeparately(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		var racks []string
		names := rapid.SampledFrom([][]string{{"", "", ""}, {"a", "b", "c"}}).Draw(t, "racks")
		for range rapid.IntRange(1, 4).Draw(t, "nodes in each") {
			racks = append(racks, names...)
		}
		kinds := []map[string]string{nil, {setting.TakesDeadLetters: "true"}, {setting.ResultsOf: "a/a"}}
		kinds = kinds[:rapid.IntRange(2, 3).Draw(t, "topics of a queue")]
		i := imageOf(racks...)
		placed := make([][][]int32, len(kinds))
		for queue := range rapid.IntRange(1, 40).Draw(t, "queues") {
			for kind, configs := range kinds {
				spec := TopicSpec{Name: fmt.Sprint("t", queue, "-", kind), Partitions: 1, ReplicationFactor: 3, Configs: configs}
				assignment, err := assign(i, spec, Defaults{})
				if err != nil {
					t.Fatal(err)
				}
				i = i.With(&CreateTopic{Name: spec.Name, ID: TopicID{1, byte(queue), byte(kind)}, Assignment: assignment, Configs: configs})
				placed[kind] = append(placed[kind], assignment...)
			}
		}
		for kind, assignment := range placed {
			if s := spreadOf(len(racks), assignment); uneven(s.leaders) > 1 || uneven(s.replicas) > 2 {
				t.Fatalf("of the topics with %v, the nodes lead %v and hold %v", kinds[kind], s.leaders, s.replicas)
			}
		}
	})
}

func TestCountsFollowATopicThatChangesItsKind(t *testing.T) {
	id := TopicID{1}
	i := imageOf("").With(&CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}}})
	i = i.With(&AlterTopicConfigs{ID: id, Ops: []ConfigOp{{Name: setting.TakesDeadLetters, Value: "true"}}})
	if got, want := i.Node(1).byKind, ([topicKinds]load{deadLetterTopic: {1, 1}}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
