package queue

import (
	"fmt"
	"iter"
	"net/netip"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// Rights is what owned work needs of the broker's [Gate].
type Rights interface {
	// MayUnder is Gate.May for a caller without a login, by any ACLs.
	MayUnder(rules *acl.Image, c Caller, op Operation, topic, group string) bool
	Charge(c Caller, op Operation, bytes int) time.Duration
	// ChargeAnyway counts bytes that a caller publishes or takes, even if its quota is used up.
	ChargeAnyway(c Caller, op Operation, bytes int)
}

// The keys of the definitions of owned work begin with these, or with cluster.SchedulePrefix.
const (
	PushPrefix         = "push/"             // and TOPIC/GROUP
	SubscriptionPrefix = "sns/subscription/" // and TOPIC/ID
)

// The kinds of owned work. Each is also the client id by which a quota is found.
const (
	kindPush         = "push"
	kindSubscription = "subscription"
	kindSchedule     = "schedule"
)

// OwnedWork goes on for a user without a connection: a push, a subscription of SNS to a URL, or a schedule. It has
// the rights that its owner has now, and counts for that user's quota.
type OwnedWork struct {
	kind  string
	name  string // the rest of its key
	owner *cluster.RunAs
	op    Operation // the right that it needs
	on    queuewire.Queue
}

// OwnedWorkOf returns the work of a definition. There is none if it was set before it could have an owner.
func OwnedWorkOf(image *cluster.Image, key string) (w OwnedWork, found bool) {
	d, _ := image.Definition(key)
	if d.RunAs == nil {
		return w, false
	}
	if name, ok := strings.CutPrefix(key, PushPrefix); ok {
		topic, group, _ := strings.Cut(name, "/")
		return OwnedWork{kindPush, name, d.RunAs, OpTake, queuewire.Queue{Topic: topic, Group: group}}, true
	}
	if name, ok := strings.CutPrefix(key, SubscriptionPrefix); ok {
		topic, _, _ := strings.Cut(name, "/")
		return OwnedWork{kindSubscription, name, d.RunAs, OpRead, catalog.Name{Name: topic}.Queue()}, true
	}
	if name, ok := strings.CutPrefix(key, cluster.SchedulePrefix); ok {
		return OwnedWork{kindSchedule, name, d.RunAs, OpPublish, queuewire.Queue{Topic: owningTopic(image, d)}}, true
	}
	return w, false
}

// owningTopic returns the name of the topic with which a definition goes. That saves parsing its value.
func owningTopic(image *cluster.Image, d cluster.Definition) string {
	for _, o := range d.Owners {
		var id cluster.TopicID
		copy(id[:], o[1:])
		if t := image.TopicByID(id); t != nil && o == cluster.TopicOwner(id) {
			return t.Name
		}
	}
	return ""
}

// AllOwnedWork walks the work of all users.
func AllOwnedWork(image *cluster.Image) iter.Seq[OwnedWork] {
	return func(yield func(OwnedWork) bool) {
		for key := range image.DefinitionsWithRunAs() {
			if w, found := OwnedWorkOf(image, key); found && !yield(w) {
				return
			}
		}
	}
}

// Owner returns for whom it works.
func (w OwnedWork) Owner() cluster.RunAs { return *w.owner }

func (w OwnedWork) caller() Caller {
	who, _ := principal.Parse(w.owner.Principal) // nobody has the zero value
	return Caller{Principal: who, Address: netip.AddrPortFrom(w.owner.Host, 0), Listener: w.kind}
}

// Describe names the work, and says how another user takes it over. It shows no URL.
func (w OwnedWork) Describe() queuewire.StoppingWork {
	d := queuewire.StoppingWork{Owner: host.Clip(w.owner.Principal)}
	switch w.kind {
	case kindPush:
		d.What = "the push of " + w.on.String()
		d.TakeOver = "fanfold queue create " + w.on.Args() + " --take-over-push"
	case kindSubscription:
		topic, id, _ := strings.Cut(w.name, "/")
		d.What = "subscription " + id + " of SNS topic " + topic
		d.TakeOver = "subscribe the same URL again"
	default:
		d.What = "schedule " + w.name
		d.TakeOver = "fanfold schedule take-over " + w.name
		if strings.HasPrefix(w.name, "-") {
			d.TakeOver = "fanfold schedule take-over -- " + w.name
		}
	}
	return d
}

// Runs reports whether work may go on under some ACLs.
func (s *Service) Runs(w OwnedWork, rules *acl.Image) bool {
	return w.owner.Account != cluster.DeletedAccount && s.rights.MayUnder(rules, w.caller(), w.op, w.on.Topic, w.on.Group)
}

// Stopped returns why the work of a definition may not go on, and what to do about it. Otherwise it returns nil.
func (s *Service) Stopped(image *cluster.Image, key string) error {
	w, found := OwnedWorkOf(image, key)
	if !found || s.Runs(w, image.ACLs()) {
		return nil
	}
	d := w.Describe()
	effect, right := "the jobs wait and use no attempts", "read the topic"
	switch w.kind {
	case kindPush:
		right = "read the topic and the group"
	case kindSchedule:
		effect, right = "it publishes no jobs", "write the topic"
	}
	if w.owner.Account == cluster.DeletedAccount {
		return fmt.Errorf("the owner of the %s, %s, was deleted, so %s; to take it over: %s", w.kind, d.Owner, effect, d.TakeOver)
	}
	if w.owner.Host.IsValid() {
		right += " from " + w.owner.Host.String()
	}
	return fmt.Errorf("the owner of the %s, %s, may not %s, so %s; allow that and remove rules that deny it, or take it over: %s", w.kind, d.Owner, right, effect, d.TakeOver)
}

// AdmitWork is called before each step of a definition's work. It returns the error of Stopped, or else for how long
// the owner's quota is used up. If the step may begin, its bytes are counted.
func (s *Service) AdmitWork(key string, bytes int) (pause time.Duration, _ error) {
	image := s.Image()
	w, found := OwnedWorkOf(image, key)
	if !found {
		return 0, nil
	}
	if err := s.Stopped(image, key); err != nil {
		return 0, err
	}
	op := OpTake
	if w.op == OpPublish {
		op = OpPublish
	}
	return s.rights.Charge(w.caller(), op, bytes), nil
}

// ChargeWork counts bytes of a definition's work for its owner's quota, even if that is used up.
func (s *Service) ChargeWork(key string, bytes int) {
	if w, found := OwnedWorkOf(s.Image(), key); found {
		s.rights.ChargeAnyway(w.caller(), w.op, bytes)
	}
}

var stoppedWorkDesc = prometheus.NewDesc("fanfold_work_without_right",
	"Pushes, subscriptions and schedules of the cluster that have stopped, because their owner was deleted or lacks a permission.", []string{"kind"}, nil)

// stoppedWork counts at each scrape.
type stoppedWork struct{ *Service }

func (stoppedWork) Describe(to chan<- *prometheus.Desc) { to <- stoppedWorkDesc }

func (s stoppedWork) Collect(to chan<- prometheus.Metric) {
	image, counts := s.Image(), map[string]float64{kindPush: 0, kindSubscription: 0, kindSchedule: 0}
	for w := range AllOwnedWork(image) {
		if !s.Runs(w, image.ACLs()) {
			counts[w.kind]++
		}
	}
	for kind, n := range counts {
		to <- prometheus.MustNewConstMetric(stoppedWorkDesc, prometheus.GaugeValue, n, kind)
	}
}
