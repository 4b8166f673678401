package cluster

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

// replaceable returns four nodes at ReplaceNodeLevel, the command that replaces node 3, and the
// registration of its new directory.
func replaceable(t *testing.T) (*testCluster, *ReplaceNode, *RegisterNode) {
	c := newTestCluster(t, 4)
	replace := &ReplaceNode{ID: 3, Directory: c.Image().Node(3).Directory, TimeMs: 5}
	wantError(t, c.apply(replace).Err, kerr.InvalidRequest, "needs feature level 10")
	for _, n := range c.Image().Nodes() {
		upgraded := *n
		upgraded.MaxFeatureLevel = ReplaceNodeLevel
		c.must(&RegisterNode{Node: upgraded})
	}
	c.must(&RaiseFeatureLevel{Level: ReplaceNodeLevel})
	empty := &RegisterNode{Node: *c.Image().Node(3)}
	empty.Node.Directory = [16]byte{0xee}
	return c, replace, empty
}

func TestReplacedNodeHoldsNoOldIncarnation(t *testing.T) {
	c, replace, empty := replaceable(t)
	c.onNodes("stays", []int32{3, 1, 2})
	c.reassign(c.onNodes("leaves", []int32{1, 2, 3}).ID, 0, 1, 2, 4)
	c.reassign(c.onNodes("comes", []int32{1, 2, 4}).ID, 0, 1, 2, 3)
	cancelled := c.onNodes("cancelled", []int32{1, 2, 4}).ID
	c.reassign(cancelled, 0, 1, 2, 3)
	c.reassign(cancelled, 0, 1, 2, 4)
	wantError(t, c.apply(empty).Err, kerr.DuplicateBrokerRegistration,
		"if this is a new node, start it with an unused --node-id and an empty data directory; if it is node 3, check --data-dir and that its disk is mounted; "+
			"only if the data of node 3 is lost for good, run: fanfold cluster replace 3")

	c.must(replace)
	c.onNodes("later", []int32{1, 2, 3})
	before := c.Image()
	wantError(t, c.apply(&RegisterNode{Node: *before.Node(3)}).Err, kerr.InvalidRequest, "removed from the cluster for good")
	c.must(empty)
	c.must(replace) // a late repetition must not bar the new directory
	c.must(empty)

	after, err := decodeSnapshot(c.Image().Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	for topic := range before.Topics() {
		was, is := topic.Partitions[0], after.TopicByID(topic.ID).Partitions[0]
		if r, _ := is.On(3); r.Incarnation != was.Incarnations+1 || len(is.Wanted()) != 3 || is.PreferredLeader() != was.PreferredLeader() {
			t.Errorf("%s was %+v, and is %+v", topic.Name, was, is)
		}
	}
	empty.Node.Directory[0]++
	wantError(t, c.apply(empty).Err, kerr.DuplicateBrokerRegistration, "")
}

func TestReplacingNeedsMajorities(t *testing.T) {
	c, replace, _ := replaceable(t)
	c.onNodes("three", []int32{1, 2, 3})
	wantError(t, replace.CheckMajorities(c.Image(), func(id int32) bool { return id != 2 }), kerr.InvalidRequest, "three:0 has no majority")
	c.onNodes("two", []int32{1, 3})
	wantError(t, c.apply(replace).Err, kerr.InvalidRequest, "two:0 has no majority")
	wantError(t, c.apply(&ReplaceNode{ID: 4, Directory: replace.Directory}).Err, kerr.BrokerIDNotRegistered, "")
}

func TestReplicaThatIsStillCopiedMakesNoMajority(t *testing.T) {
	c, replace, empty := replaceable(t)
	c.onNodes("three", []int32{1, 2, 3})
	c.must(replace)
	c.must(empty)
	second := &ReplaceNode{ID: 2, Directory: c.Image().Node(2).Directory}
	wantError(t, c.apply(second).Err, kerr.InvalidRequest, "three:0 has no majority without node 2")
	c.must(&ReplaceNode{ID: 3, Directory: empty.Node.Directory}) // the new disk may fail too
}

func TestReplacedNodeCanBeRemovedInstead(t *testing.T) {
	c, replace, _ := replaceable(t)
	c.must(replace)
	c.must(&RemoveNode{ID: 3})
	c.must(replace)
	if _, err := decodeSnapshot(c.Image().Snapshot()); err != nil {
		t.Fatal(err)
	}
}
