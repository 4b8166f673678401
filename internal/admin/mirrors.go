package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// anyBroker sends a request that may be repeated to the first broker that answers, beginning with the last one that did.
type anyBroker struct{ c *Client }

func (a anyBroker) Request(ctx context.Context, req kmsg.Request) (resp kmsg.Response, err error) {
	brokers := append(a.c.DiscoveredBrokers(), a.c.SeedBrokers()...)
	if last := a.c.called.Swap(nil); last != nil {
		brokers = slices.Insert(brokers, 0, last)
	} else if first := int(a.c.turns.Add(1)) % len(brokers); first > 0 { // a silent one may use up a caller's time
		brokers = slices.Concat(brokers[first:], brokers[:first])
	}
	for _, b := range brokers {
		if resp, err = askBroker(ctx, b, mirrorwire.AnswerWithin+time.Second, req); err == nil {
			a.c.called.Store(b)
			return resp, nil
		}
	}
	return nil, err
}

// CallMirrors sends a call about mirrors. The error is mirrorwire.ErrNotServed if the broker has none.
func (c *Client) CallMirrors(ctx context.Context, call mirrorwire.Call) (*mirrorwire.Answer, error) {
	a, err := call.Ask(ctx, anyBroker{c})
	if code := CodeOf(err); code != nil {
		c.called.Store(nil) // that node may be cut off from the others
		return nil, err
	}
	if errors.Is(err, mirrorwire.ErrNotServed) {
		return nil, err
	}
	return a, c.Explain(ctx, "ask about mirrors", err)
}

// ListMirrors returns the topics that are mirrors or were, by name, and the brokers' time. With a topic it returns only
// that one.
func ListMirrors(ctx context.Context, c *Client, topic string) (all []mirrorwire.Mirror, nowMillis int64, _ error) {
	for list := (mirrorwire.List{Topic: topic}); ; list.After = all[len(all)-1].Topic {
		a, err := c.CallMirrors(ctx, mirrorwire.Call{List: &list})
		if err != nil {
			return nil, 0, err
		}
		all = append(all, a.Mirrors...)
		if !a.More || len(a.Mirrors) == 0 {
			return all, a.NowMillis, nil
		}
	}
}

// The states of a MirrorStatus.
const (
	MirrorCopying  = "copying"
	MirrorInSync   = "in sync"
	MirrorFailing  = "failing"
	MirrorStopped  = "not running"
	MirrorPromoted = "promoted"
)

// MirrorStatus is a mirror as people see it. All is as of the last report.
type MirrorStatus struct {
	Topic      string     `json:"topic"`
	Source     string     `json:"source"` // its brokers
	State      string     `json:"state"`
	Partitions int        `json:"partitions"`
	Lag        int64      `json:"lag"`       // offsets below the source's high watermarks that are not copied
	Behind     int64      `json:"behind_ms"` // since the copy last had all that the source had
	Silence    int64      `json:"reported_ago_ms"`
	Running    bool       `json:"running"`
	PromotedAt *time.Time `json:"promoted_at,omitempty"`
	Lost       int64      `json:"lost"` // offsets that the source deleted before they were copied
	Problems   []string   `json:"problems"`
	Notes      []string   `json:"notes"`
}

// StatusOfMirror says how a mirror is at the brokers' time.
func StatusOfMirror(m *mirrorwire.Mirror, nowMillis int64) *MirrorStatus {
	silence, running := m.Silence(nowMillis)
	s := &MirrorStatus{
		Topic: m.Topic, Source: strings.Join(m.Source.Brokers, ","), Partitions: m.Partitions, Lag: m.Progress.Lag, Lost: m.Lost,
		Behind: m.Behind(nowMillis).Milliseconds(), Silence: silence.Milliseconds(), Running: running,
		Problems: []string{}, Notes: MirrorLosses(&m.State),
	}
	if running {
		s.Problems = append(s.Problems, m.Progress.Problems...)
	}
	if m.Progress.Held != "" && !m.Promoted() {
		s.Notes = append(s.Notes, m.Progress.Held)
	}
	switch {
	case m.Promoted():
		s.State = MirrorPromoted
		s.PromotedAt = new(time.UnixMilli(m.PromotedMillis).UTC())
		s.Lag = 0
		s.Behind = 0
	case !running:
		s.State = MirrorStopped
		s.Problems = append(s.Problems, fmt.Sprintf("no mirror has reported for %s: run fanfold mirror run, or check its output", units.FormatAge(s.Silence)))
	case len(s.Problems) > 0:
		s.State = MirrorFailing
	case s.Lag > 0 || m.CompleteMillis == 0:
		s.State = MirrorCopying
	default:
		s.State = MirrorInSync
	}
	return s
}

// MirrorLosses says what a copy will never get from its source. It is not nil.
func MirrorLosses(s *mirrorwire.State) []string {
	notes := []string{}
	earlier := s.Lost
	for _, loss := range s.Losses {
		earlier -= loss.To - loss.From
		notes = append(notes, loss.String())
	}
	if earlier > 0 {
		notes = append(notes, fmt.Sprintf("before that, it deleted %s that were not copied", units.Plural(earlier, "offset")))
	}
	if s.MissedTombstones {
		notes = append(notes, "the copy was behind for longer than delete.retention.ms, so it may have keys that were deleted at the source; "+
			"to be sure, delete the topic here, and it is copied again")
	}
	return notes
}

// Text says in one line what the topic is.
func (s *MirrorStatus) Text() string {
	if s.PromotedAt != nil {
		return fmt.Sprintf("no longer: it was a copy from %s, and was promoted at %s", s.Source, s.PromotedAt.Format(time.RFC3339))
	}
	return fmt.Sprintf("a copy from %s, which refuses producers until it is promoted: %s, %s behind", s.Source, s.State, units.Plural(s.Lag, "record"))
}

// gatherMirrors says which topics are mirrors. Other brokers do not tell.
func gatherMirrors(ctx context.Context, c *Client, topics []DescribedTopic) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	only := ""
	if len(topics) == 1 {
		only = topics[0].Name
	}
	mirrors, now, _ := ListMirrors(ctx, c, only)
	for i := range topics {
		if at := slices.IndexFunc(mirrors, func(m mirrorwire.Mirror) bool { return m.Topic == topics[i].Name }); at >= 0 {
			topics[i].Mirror = StatusOfMirror(&mirrors[at], now)
		}
	}
}
