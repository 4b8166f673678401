package queue

import (
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Below lowDeliveryLimit, group.share.max.delivery.count.limit also applies to groups without a limit.
const lowDeliveryLimit = 1000

// groupConfigs has the configs that were worked out under the node's present settings. Gateways ask
// for them with each call.
type groupConfigs struct {
	settings *configs.Settings
	known    sync.Map // *knownConfig by queue; the zero one stands for all that have no configs of their own
	stored   atomic.Int64
	last     atomic.Pointer[knownConfig] // that was worked out; a policy gives the same to many queues in a row
}

type knownConfig struct {
	own       map[string]string
	effective *configs.GroupConfig
}

// fits reports whether some configs have the same effect. The name of a queue has none.
func (c *knownConfig) fits(own map[string]string) bool {
	if c == nil || len(c.own) != len(own) {
		return false
	}
	for name, value := range own {
		if has, set := c.own[name]; !set || has != value && name != setting.Name {
			return false
		}
	}
	return true
}

// GroupConfig returns the configs on which the queues of a share group agree.
func (s *Service) GroupConfig(group string) configs.ShareGroupConfig {
	return s.Effective(queuewire.Queue{Group: group}, s.node.Image().AgreedConfigs(group)).Share
}

// QueueConfig returns the configs of a queue.
func (s *Service) QueueConfig(q queuewire.Queue) configs.ShareGroupConfig {
	image := s.node.Image()
	own := catalog.Configs(image, q)
	return withImplied(image, q, own, s.Effective(q, own))
}

// withImplied returns a queue's configs with what follows from its topic.
func withImplied(image *cluster.Image, q queuewire.Queue, own map[string]string, effective *configs.GroupConfig) configs.ShareGroupConfig {
	c := effective.Share
	if catalog.KeepsDeadLetters(image, q, own) { // also if the operator has lowered the highest limit
		c.DeliveryCountLimit = -1
	}
	if image.IsMirror(q.Topic) { // its jobs are still the source's: none is delivered, dropped or taken for a duplicate
		c.Paused = true
		c.MaxJobs = -1
		c.MaxBytes = -1
		c.DedupMillis = 0
		c.ReplaceMillis = 0
	}
	return c
}

// IgnoredFields returns the fields of a job that every queue of a topic ignores. It is empty for a
// topic without queues.
func (s *Service) IgnoredFields(topic string) queuewire.Fields {
	var all, used queuewire.Fields
	for e := range catalog.From(s.node.Image(), queuewire.Queue{Topic: topic}) {
		if e.Topic != topic {
			break
		}
		all = queuewire.FieldPriority | queuewire.FieldTTL | queuewire.FieldID | queuewire.FieldDelay
		c := s.QueueConfig(e.Key())
		if c.Priorities {
			used |= queuewire.FieldPriority
		}
		if c.TTLHeaders {
			used |= queuewire.FieldTTL
		}
		if c.DedupMillis > 0 {
			used |= queuewire.FieldID
		}
		if c.Delays {
			used |= queuewire.FieldDelay
		}
	}
	return all &^ used
}

// configOf returns the configs of a share partition's queue.
func (s *Service) configOf(k share.Key) configs.ShareGroupConfig {
	return s.QueueConfig(queuewire.Queue{Topic: s.topicName(k.Topic), Group: k.Group})
}

// ConfigValue returns the text of a config for a queue that has these of its own.
func (s *Service) ConfigValue(own map[string]string, name string) string {
	value, set := own[name]
	if d := configs.Lookup(configs.Group, name); d != nil && !set {
		return s.node.Configs().Governing(d).Value
	}
	return value
}

// SetOnBroker reports whether the operator has set the broker config from which queues inherit a config.
func (s *Service) SetOnBroker(name string) bool {
	return s.node.Configs().Governing(configs.Lookup(configs.Group, name)).Source != configs.Default
}

// Effective returns all configs of a queue that has these of its own.
func (s *Service) Effective(q queuewire.Queue, own map[string]string) *configs.GroupConfig {
	settings, image, cache := s.host.Settings(), s.node.Image(), s.groupConfigs.Load()
	// Entries of deleted queues stay, so it begins anew when they may be the majority.
	if cache == nil || cache.settings != settings || cache.stored.Load() > 4*int64(image.NumGroupsWithConfigs()+image.NumQueues())+100 {
		cache = &groupConfigs{settings: settings}
		s.groupConfigs.Store(cache)
	}
	if len(own) == 0 {
		q = queuewire.Queue{}
	}
	entry, _ := cache.known.Load(q)
	c, ok := entry.(*knownConfig)
	if !ok || !maps.Equal(c.own, own) {
		if last := cache.last.Load(); last.fits(own) {
			c = &knownConfig{own, last.effective}
		} else {
			c = &knownConfig{own, new(s.effectiveConfig(q.Group, own))}
			cache.last.Store(c)
		}
		cache.known.Store(q, c)
		cache.stored.Add(1)
	}
	return c.effective
}

func (s *Service) effectiveConfig(id string, own map[string]string) configs.GroupConfig {
	c, err := effectiveUnder(s.node.Configs(), s.host.Settings(), own)
	if err != nil {
		s.host.Log.Warn("a group has invalid configs; their defaults are used", "group", host.Clip(id), "error", err)
	}
	return c
}

// HasConfig reports whether a queue with these configs of its own already has a value.
func (s *Service) HasConfig(own map[string]string, name, value string) bool {
	return configs.GroupHas(s.node.Configs(), own, name, value)
}

// effectiveUnder returns all configs of a queue on a node with some settings. Invalid ones count as not set.
func effectiveUnder(broker configs.BrokerConfig, settings *configs.Settings, own map[string]string) (configs.GroupConfig, error) {
	c, err := configs.EffectiveGroup(broker, own)
	set := settings.Share
	c.Share.LockMillis = min(max(c.Share.LockMillis, set.MinLockMillis), set.MaxLockMillis)
	switch limit := &c.Share.DeliveryCountLimit; {
	case *limit > 0:
		*limit = min(max(*limit, set.MinDeliveries), set.MaxDeliveries)
	case set.MaxDeliveries < lowDeliveryLimit: // the operator has lowered it
		*limit = set.MaxDeliveries
	}
	return c, err
}

// followConfigs returns a function that is called with each new image. It tells the share
// partitions whose configs have changed.
func (s *Service) followConfigs() func(*cluster.Image) {
	var last *cluster.Image
	sameForNode := func(a, b *cluster.Image) bool {
		x, y := a.BrokerConfig(s.node.NodeID(), nil), b.BrokerConfig(s.node.NodeID(), nil)
		return maps.Equal(x.Dynamic, y.Dynamic) && maps.Equal(x.DynamicDefault, y.DynamicDefault) && a.Hold() == b.Hold() && a.HoldsDelays() == b.HoldsDelays()
	}
	return func(image *cluster.Image) {
		if last != nil && sameForNode(last, image) && recordsAttempts(last) == recordsAttempts(image) {
			for group := range image.GroupsChangedSince(last) {
				s.Hub.ReconfigureGroup(group)
			}
			for _, q := range image.QueuesChangedSince(last) {
				if q != nil {
					s.Hub.ReconfigureGroup(q.Group)
				}
			}
			for topic := range image.MirrorsChangedSince(last) {
				for q := range image.QueuesOfTopic(topic) {
					s.Hub.ReconfigureGroup(q.Group)
				}
			}
			for before, t := range image.TopicsChangedSince(last) {
				if t != nil && catalog.TakesDeadLetters(before) != catalog.TakesDeadLetters(t) {
					s.Hub.ReconfigureGroup(t.Name)
				}
			}
		} else {
			s.Hub.Reconfigure()
		}
		s.loader.configure(image, last)
		s.followClosings(image, last)
		s.keeper.follow(image, last)
		s.limiters.follow(image)
		last = image
	}
}

// Rules says how a share partition treats records.
func (s *Service) Rules(k share.Key) share.Config {
	c := s.configOf(k)
	image := s.node.Image()
	q := queuewire.Queue{Topic: s.topicName(k.Topic), Group: k.Group}
	rules := rulesOf(&c, holdsExpiry(image, q))
	// This is not part of holdsExpiry, because the preview of a resume would count due messages as removed.
	rules.Expiry.Held = rules.Expiry.Held || image.HoldsDelays()
	rules.Expiry.Delivers = rules.Expiry.On() && IsDelayQueue(catalog.LookUp(image, q))
	// A queue that has just been deleted has the default configs. Its waiting workers must not get the delayed jobs.
	rules.EndDelays = !c.Delays && image.Queue(cluster.QueueKey{Topic: q.Topic, Group: q.Group}) != nil
	rules.Mirror = image.IsMirror(q.Topic)
	rules.BehindAfter = s.behindAfter(k)
	rules.RecordsAttempts = s.RecordsAttempts()
	rules.KeepsResults = s.KeepResultsMillis(q) > 0
	if rules.Length.DropOldest {
		rules.TrimFromMillis = trimFromMillis(image, q.Topic)
	}
	return rules
}

func rulesOf(c *configs.ShareGroupConfig, expiryHeld bool) share.Config {
	limits := limitsOf(c)
	return share.Config{
		Limits: limits, KeyLimits: limits.Key.On(), Dedup: dedupOf(c),
		LockDuration: units.Millis(int64(c.LockMillis)), DeliveryLimit: int(c.DeliveryCountLimit), MaxAcquired: int(c.MaxAcquired),
		NoRenewal: !c.Renew, DeadLetters: c.DeadLetterTopic != "", Backoff: backoffOf(c),
		Paused: c.Paused, Later: c.Delays, Ordered: c.OrderByKey, Committed: c.ReadCommitted || c.DedupMillis > 0 || c.ReplaceMillis > 0,
		ReplaceFor: units.Millis(c.ReplaceMillis),
		Priorities: c.Priorities, Fair: c.Fair,
		MaxRunning:  units.Millis(c.MaxRunningMillis),
		LimitAtTake: c.LimitAtTake, Paced: c.Paced, StrictDelays: c.RejectInvalidDelays,
		Forwards: c.DeadLettersTo == setting.ToQueue,
		Routes:   c.DeadLettersTo == setting.ToRouter,
		Expiry: share.Expiry{
			TTL: units.Millis(c.TTLMillis), Headers: c.TTLHeaders, Drop: c.DropExpired, FromPublished: c.TTLFromPublished,
			Held: expiryHeld,
		},
		Length: lengthOf(c),
	}
}

// IsDelayQueue reports whether a queue only keeps messages until they are due.
func IsDelayQueue(e catalog.Entry) bool {
	return e.Works() && e.Group == e.Topic && strings.HasPrefix(e.VirtualHost+".", catalog.DelayHost+".")
}

// holdsExpiry reports whether no job may expire until the cluster is resumed, or the topic is promoted. In a delay
// queue, to expire is to be delivered.
func holdsExpiry(image *cluster.Image, q queuewire.Queue) bool {
	return image.IsMirror(q.Topic) || image.Hold() == cluster.HoldAll && !IsDelayQueue(catalog.LookUp(image, q))
}

// SetKeepsPlace tells the service for which queues a gateway promises that a job keeps its place, however
// often it fails. keeps must not block.
func (s *Service) SetKeepsPlace(keeps func(queuewire.Queue) bool) {
	s.keepsPlace.Store(&keeps)
	s.Hub.Reconfigure()
}

// behindAfter returns share.Config.BehindAfter. The number is that of SQS.
func (s *Service) behindAfter(k share.Key) int {
	if keeps := s.keepsPlace.Load(); keeps != nil && (*keeps)(queuewire.Queue{Topic: s.topicName(k.Topic), Group: k.Group}) {
		return 0
	}
	return 3
}

// lengthOf returns the limits of the whole queue.
func lengthOf(c *configs.ShareGroupConfig) share.Length {
	if c.MaxJobs < 0 && c.MaxBytes < 0 {
		return share.Length{}
	}
	limit := func(n int64) int64 {
		if n < 0 {
			return share.NoLimit
		}
		return n
	}
	return share.Length{On: true, Records: limit(c.MaxJobs), Bytes: limit(c.MaxBytes), DropOldest: c.DropOldest}
}

// backoffOf returns a function that says how long a record is held back after that many
// failed deliveries.
func backoffOf(c *configs.ShareGroupConfig) func(deliveries int) time.Duration {
	if c.BackoffMillis == 0 {
		return nil
	}
	first, most, jitter, policy := c.BackoffMillis, c.MaxBackoffMillis, c.BackoffJitter, c.BackoffPolicy
	return func(deliveries int) time.Duration {
		ms := setting.BackoffMillis(policy, first, most, deliveries)
		return time.Duration((ms - ms*jitter*rand.Float64()) * float64(time.Millisecond))
	}
}
