package catalog

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

const day = 24 * time.Hour

// markedCluster has the topic "week", which keeps its records for so long, and the topic "always".
type markedCluster struct {
	t     *testing.T
	image *cluster.Image
	sweep Sweep
}

func newMarkedCluster(t *testing.T, most int) *markedCluster {
	image := upgraded("week always", nil).With(&cluster.QueuesBackfilled{}).With(&cluster.RaiseFeatureLevel{Level: markTimesLevel})
	retention := func(t *cluster.Topic) (time.Duration, bool) { return 7 * day, t.Name == "week" }
	isEmpty := func(*cluster.Topic, time.Time) bool { return true }
	return &markedCluster{t, image, Sweep{Now: time.UnixMilli(1e12), Most: most, Retention: retention, IsEmptyBefore: isEmpty}}
}

func (c *markedCluster) apply(p *Plan) {
	c.t.Helper()
	if err := c.image.Validate(p.Command()); p.Err != nil || err != nil {
		c.t.Fatalf("the plan is refused: %v, %v", p.Err, err)
	}
	c.image = c.image.With(p.Command())
}

// comeAndGo creates a queue and deletes it.
func (c *markedCluster) comeAndGo(topic, group string) queuewire.Queue {
	q := queuewire.Queue{Topic: topic, Group: group}
	p := NewPlan(c.image)
	p.Create(NewQueue(p.Image, cluster.QueueKey(q), setting.ForNew(0)))
	c.apply(p)
	p = NewPlan(c.image)
	p.Delete(LookUp(p.Image, q), true)
	c.apply(p)
	for gone := range c.image.DeletedQueuesOf(group) {
		c.image = c.image.With(&cluster.QueuePurged{Group: group, ID: gone.ID})
	}
	c.pass(0)
	return q
}

func (c *markedCluster) pass(d time.Duration) {
	c.sweep.Now = c.sweep.Now.Add(d)
	for range 2 { // marks get their time only if none is dropped
		for _, p := range c.sweep.Plans(c.image) {
			c.apply(p)
		}
	}
}

func (c *markedCluster) want(marked bool, queues ...queuewire.Queue) {
	c.t.Helper()
	for _, q := range queues {
		if WasDeleted(c.image, q) != marked {
			c.t.Errorf("%v is marked: %t", q, !marked)
		}
	}
}

func TestMarkExpiresOnlyAfterTheJobsThatItProtects(t *testing.T) {
	c := newMarkedCluster(t, MostMarks)
	expiring := c.comeAndGo("week", "a")
	lasting := c.comeAndGo("always", "b")
	c.comeAndGo("week", "both")
	shared := c.comeAndGo("always", "both")
	c.pass(36 * day)
	c.want(true, expiring)
	c.pass(day)
	c.want(false, expiring)
	if _, stays := c.image.Definition(deletedKey(expiring)); stays || c.image.GroupConfigs("a") != nil {
		t.Error("the expired mark has left something")
	}
	c.pass(3650 * day)
	c.want(true, lasting, shared)
}

func TestOldestMarksMakeRoomForNewGroups(t *testing.T) {
	const most = 20
	c := newMarkedCluster(t, most)
	set := func(group, value string) {
		c.image = c.image.With(&cluster.AlterGroupConfigs{Group: group, Ops: []cluster.ConfigOp{{Name: setting.Reset, Value: value}}})
	}
	set("configured", "earliest")
	set("of-an-old-client", setting.ResetDeleted)
	var queues []queuewire.Queue
	for i := range 3 * most {
		queues = append(queues, c.comeAndGo("always", fmt.Sprint("pod-", i)))
		c.pass(time.Hour)
	}
	kept := len(queues) - (most - 1)
	c.want(false, queues[:kept]...)
	c.want(true, queues[kept:]...)
	if CountConfigured(c.image) != most || c.image.GroupConfigs("configured") == nil {
		t.Errorf("%d groups have configs, and the one that is no mark has %v", CountConfigured(c.image), c.image.GroupConfigs("configured"))
	}
}

func TestSweepLeavesAQueueThatWasCreatedMeanwhile(t *testing.T) {
	c := newMarkedCluster(t, MostMarks)
	q := c.comeAndGo("week", "a")
	c.sweep.Now = c.sweep.Now.Add(40 * day)
	late := c.sweep.Plans(c.image)[0]
	p := NewPlan(c.image)
	p.Create(NewQueue(p.Image, cluster.QueueKey(q), setting.ForNew(0)))
	c.apply(p)
	if err := c.image.Validate(late.Command()); err == nil {
		t.Error("the outdated plan is accepted")
	}
}
