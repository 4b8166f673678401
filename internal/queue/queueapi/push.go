package queueapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	pushPrefix = queue.PushPrefix
	maxPushURL = 2048
	// DefaultPushTimeout is how long a push may take, unless its queue says otherwise.
	DefaultPushTimeout = 5 * time.Minute
	maxPushTimeout     = time.Hour
	// oldSecretFor is how long after a rotation requests are also signed with the previous secret.
	oldSecretFor = 24 * time.Hour
	// A Standard Webhooks secret is this prefix, followed by 24 to 64 bytes in Base64.
	secretPrefix = "whsec_"
)

// PushTarget is the endpoint to which a queue's jobs are posted. It is stored as a definition, because describing
// a config would reveal the secret.
type PushTarget struct {
	URL           string    `json:"url"`
	TimeoutMillis int64     `json:"timeout_ms"`
	Secret        string    `json:"secret"`
	OldSecret     string    `json:"old_secret,omitempty"`
	OldUntil      time.Time `json:"old_until,omitzero"`
}

// shownURL returns the URL without the parts that may contain a password or a token.
func (t *PushTarget) shownURL() string {
	u, err := url.Parse(t.URL)
	if err != nil {
		return ""
	}
	u.User = nil
	if u.RawQuery != "" {
		u.RawQuery = "…"
	}
	return u.String()
}

// PushKey returns the key of a queue's PushTarget.
func PushKey(q Queue) string { return pushPrefix + q.Topic + "/" + q.Group }

// PushQueue is the inverse of PushKey.
func PushQueue(key string) (q Queue, ok bool) {
	names, ok := strings.CutPrefix(key, pushPrefix)
	q.Topic, q.Group, _ = strings.Cut(names, "/")
	return q, ok
}

// PushTarget returns a queue's push target. Its URL is empty if the queue does not push.
func (d Definitions) PushTarget(q Queue) (t PushTarget) {
	if found, ok := d.Get(PushKey(q)); ok {
		_ = json.Unmarshal([]byte(found.Value), &t) // planPush has written it
	}
	return t
}

// SetPusher registers the pusher, and must be called before the node serves requests. check returns an error for a
// URL that is not allowed.
func (s *Service) SetPusher(check func(url string) error, status func(queuewire.PushQuestion) queuewire.PushStatus) {
	s.checkPushURL = check
	s.queues.SetPusher(status)
}

// PushesHere reports whether this node has to post the jobs of a queue.
func (s *Service) PushesHere(q Queue) bool {
	e := s.Definitions().Queue(q)
	return e.Works() && s.queues.PushNode(e.Log) == s.queues.NodeID()
}

// checkPush validates push settings without looking at the existing queue. It authorizes the caller first, so that
// other users cannot find out which hosts are allowed.
func (s *Service) checkPush(c Caller, q Queue, p queuewire.Push) error {
	if p == (queuewire.Push{}) {
		return nil
	}
	if err := s.Allow(c, Need{OpTake, q}, Need{queue.OpConfigureGroup, q}); err != nil {
		return err
	}
	key, notBase64 := base64.StdEncoding.DecodeString(strings.TrimPrefix(p.Secret, secretPrefix))
	switch {
	case p.URL == queuewire.NoPush && p != queuewire.Push{URL: p.URL}:
		return errorf(Invalid, "a queue that does not push has no push secret, push timeout or push owner")
	case p.TimeoutMillis < 0 || p.TimeoutMillis > maxPushTimeout.Milliseconds():
		return errorf(Invalid, "the push timeout can be at most one hour")
	case p.Secret != "" && p.NewSecret:
		return errorf(Invalid, "either give a secret, or ask for a new one")
	case p.Secret != "" && (notBase64 != nil || len(key) < 24 || len(key) > 64):
		return errorf(Invalid, "a secret is %s and 24 to 64 bytes in Base64; leave it out, and the broker makes one", secretPrefix)
	case len(p.URL) > maxPushURL:
		return errorf(Invalid, "the URL has %d bytes, and may have %d", len(p.URL), maxPushURL)
	case p.URL == "" || p.URL == queuewire.NoPush:
		return nil
	}
	if err := s.checkPushURL(p.URL); err != nil {
		return errorf(Invalid, "cannot push there: %v (see docs/guides/push.md)", err)
	}
	return nil
}

// planPush adds the change of the queue's PushTarget, if there is one, to its definitions.
func (m *queuePlanner) planPush() error {
	asked, key := m.d.Push, PushKey(m.d.Queue)
	before := Definitions{m.Before}.PushTarget(m.d.Queue)
	after := before
	switch {
	case asked == queuewire.Push{}:
	case asked.URL == queuewire.NoPush:
		after = PushTarget{}
	case asked.TakeOver && before.URL == "" && asked.URL == "":
		return errorf(Invalid, "there is no push to take over: %s does not exist, or does not push", m.d.Queue)
	case asked.URL == "" && before.URL == "":
		return errorf(Invalid, "the queue does not push: name the URL too")
	default:
		after.URL = cmp.Or(asked.URL, before.URL)
		after.TimeoutMillis = cmp.Or(asked.TimeoutMillis, before.TimeoutMillis, DefaultPushTimeout.Milliseconds())
		m.chooseSecret(&after, asked)
	}
	has, _ := m.Before.Definition(key)
	owner := m.nextPushOwner(has.RunAs, &before, &after)
	if stopped := m.s.Stopped(Definitions{m.Before}, key); stopped != nil && owner == nil && asked.URL == before.URL {
		m.note("%v", stopped)
	}
	if after == before && owner == nil {
		return nil
	}
	m.reportPushChanges(&before, &after)
	m.planUnprovenSecret(&after)
	if was, is := OwnerChange(has.RunAs, owner); owner != nil && before.URL != "" && was != is {
		m.made.Changes = append(m.made.Changes, queuewire.ConfigChange{Name: "push owner", Before: was, After: is})
	}
	value, _ := json.Marshal(after) // this type cannot fail
	change := Change{Key: key, Value: string(value), Remove: after.URL == "", Checked: true, Version: has.Version, RunAs: owner}
	m.d.Definitions = append(slices.Clip(m.d.Definitions), change)
	return nil
}

// nextPushOwner returns the push's new owner, or nil if the owner is unchanged. The caller becomes the owner by
// requesting a takeover, by changing the URL, or by declaring its own stopped push again.
func (m *queuePlanner) nextPushOwner(has *cluster.RunAs, before, after *PushTarget) *cluster.RunAs {
	asked := m.d.Push
	revives := asked.URL != "" && m.s.Revives(Definitions{m.Before}, m.caller, PushKey(m.d.Queue))
	if after.URL == "" || !asked.TakeOver && after.URL == before.URL && !revives {
		return nil
	}
	next := m.s.RunAs(m.caller)
	if has != nil && *next == *has {
		return nil
	}
	return next
}

func (m *queuePlanner) chooseSecret(t *PushTarget, asked queuewire.Push) {
	next := cmp.Or(asked.Secret, t.Secret)
	if next == "" || asked.NewSecret {
		var key [32]byte
		_, _ = rand.Read(key[:]) // never fails
		next = secretPrefix + base64.StdEncoding.EncodeToString(key[:])
		if !m.d.DryRun {
			m.made.PushSecret = next
		}
	}
	if t.Secret != "" && t.Secret != next {
		t.OldSecret, t.OldUntil = t.Secret, m.s.Now().Add(oldSecretFor).UTC()
	}
	t.Secret = next
}

func (m *queuePlanner) reportPushChanges(before, after *PushTarget) {
	report := func(name, before, after string) {
		m.made.Changes = append(m.made.Changes, queuewire.ConfigChange{Name: name, Before: before, After: after})
	}
	if after.URL != before.URL {
		report("push", before.shownURL(), after.shownURL())
	}
	if before.URL == "" || after.URL == "" {
		return
	}
	if after.TimeoutMillis != before.TimeoutMillis {
		report("push time-out", units.FormatMillis(before.TimeoutMillis), units.FormatMillis(after.TimeoutMillis))
	}
	if after.Secret != before.Secret {
		report("push secret", "the old one, which signs for 24 more hours", "a new one")
	}
}

// describePush returns the push status, or nil if the queue does not push. Some URLs are secret, so the URL is
// shown only to callers who may describe configs.
func (s *Service) describePush(ctx context.Context, c Caller, e Entry) *queuewire.PushStatus {
	t := s.Definitions().PushTarget(e.Key())
	if t.URL == "" || !e.Works() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
	defer cancel()
	at := s.queues.PushNode(e.Log)
	status, err := s.queues.AskPusher(ctx, at, queuewire.PushQuestion{Queue: e.Key()})
	if status.Problem+status.Notice != "" && !s.Config(e.Key()).Paused { // the report may be stale, because the pusher is not told of a cancel or a purge
		if n := s.roughCount(ctx, e); n != nil && n.Ready+n.Locked+n.Delayed+n.Blocked == 0 {
			status.Problem = ""
			status.Notice = ""
		}
	}
	stopped := s.Stopped(s.Definitions(), PushKey(e.Key()))
	switch hold := s.Definitions().Hold(); {
	case stopped != nil:
		status.Problem = stopped.Error()
	case hold != cluster.NoHold:
		status.Problem = hold.Text()
	case at < 0:
		status.Problem = "no partition of the queue has a leader, so no node posts its jobs"
	case err != nil:
		status.Problem = fmt.Sprintf("node %d, which posts the jobs, is not responding", at)
	}
	status.URL, status.TimeoutMillis, status.Node = "(hidden)", t.TimeoutMillis, at
	stored, _ := s.Definitions().Get(PushKey(e.Key()))
	status.Owner = OwnerText(stored.RunAs)
	if s.May(c, Need{queue.OpDescribeConfigs, e.Key()}) {
		status.URL = t.shownURL()
	}
	return &status
}

// stoppedSubscription returns a status if the queue belongs to an SNS subscription that has stopped, and otherwise nil.
func (s *Service) stoppedSubscription(e Entry) *queuewire.PushStatus {
	defs := s.Definitions()
	for key := range defs.OwnedBy(cluster.QueueOwner(e.ID)) {
		if !strings.HasPrefix(key, SubscriptionPrefix) {
			continue
		}
		if err := s.Stopped(defs, key); err != nil {
			stored, _ := defs.Get(key)
			return &queuewire.PushStatus{URL: "(an SNS endpoint)", Node: -1, Owner: OwnerText(stored.RunAs), Problem: err.Error()}
		}
	}
	return nil
}
