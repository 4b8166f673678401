package amqpdiff

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// step is a method for both brokers. Its channel is opened first, if need be.
type step struct {
	place
	method string
	fields fields
}

func (s step) String() string {
	return strings.TrimSpace(fmt.Sprint(s.place, " ", s.method, " ", s.fields))
}

// held stands for the delivery tag of a message that the channel has not settled. It counts from the oldest.
type held int

// answerWithin is how long a broker may take for an answer that must come.
const answerWithin = 20 * time.Second

// pace says how long a run waits.
type pace struct {
	quiet  time.Duration // after both have said the same, for more
	behind time.Duration // for a broker that has not said the same yet
}

// difference is the first step of a run to which the brokers said different things.
type difference struct {
	steps           []step // that were run, up to that one
	rabbit, fanfold []string
	before          []string // what both have said to the earlier steps
}

func (d *difference) last() step { return d.steps[len(d.steps)-1] }

func (d *difference) String() string {
	var b strings.Builder
	for _, s := range d.steps {
		fmt.Fprintln(&b, "   ", s)
	}
	list := func(lines []string) string {
		if len(lines) == 0 {
			return "nothing"
		}
		return strings.Join(lines, "\n            ")
	}
	return fmt.Sprintf("%s  RabbitMQ: %s\n  Fanfold:  %s", &b, list(d.rabbit), list(d.fanfold))
}

// channel is what a run knows of an open channel, from RabbitMQ's answers.
type channel struct {
	consuming bool
	noAck     bool  // of the consumer
	got       bool  // it has used basic.get
	held      []int // delivery tags
}

// run is a sequence on both brokers.
type run struct {
	pace
	rabbit, fanfold *side
	channels        map[place]*channel
	current         step
}

// compare runs the steps. It returns nil if the brokers agree.
func (b *Brokers) compare(steps []step, p pace) (_ *difference, err error) {
	prefix := fmt.Sprintf("run%d-", b.runs.Add(1))
	r := &run{pace: p, rabbit: newSide(b.RabbitMQ, prefix), fanfold: newSide(b.Fanfold, prefix), channels: map[place]*channel{}}
	defer func() { err = errors.Join(err, r.rabbit.cleanUp(), r.fanfold.cleanUp()) }()
	var done []step
	var before []string
	for i, s := range steps {
		if r.channels[s.place] == nil {
			r.channels[s.place] = &channel{}
		}
		f, ok := r.resolve(s)
		if !ok {
			continue
		}
		r.current, done = s, append(done, s)
		for _, side := range []*side{r.rabbit, r.fanfold} {
			if err := side.open(s.place); err != nil {
				return nil, err
			}
			side.send(s.place, s.method, f)
		}
		if i+1 < len(steps) && r.followsAtOnce(s, steps[i+1]) {
			continue
		}
		r.rabbit.expect(s)
		r.fanfold.expect(s)
		if !r.agree() {
			return &difference{done, r.rabbit.said, r.fanfold.said, before}, nil
		}
		before, r.rabbit.said, r.fanfold.said = append(before, r.rabbit.said...), nil, nil
	}
	return nil, nil
}

// resolve returns the fields to send, or false if the step is left out.
func (r *run) resolve(s step) (fields, bool) {
	c, f := r.channels[s.place], maps.Clone(s.fields)
	if slices.ContainsFunc(knownDifferences, func(k known) bool { return k.skips != nil && k.skips(c, s) }) {
		return nil, false
	}
	if nth, ok := f["tag"].(held); ok {
		if len(c.held) == 0 {
			return nil, false
		}
		tag := c.held[int(nth)%len(c.held)]
		f["tag"] = tag
		c.held = slices.DeleteFunc(c.held, func(t int) bool { return t == tag || t < tag && f["multiple"] == true })
	}
	switch s.method {
	case "basic.consume": // a second consumer has the tag of the first, and is refused
		if c.consuming && f["arguments"] != nil {
			return nil, false
		}
		c.consuming, c.noAck = true, f["no_ack"] == true
	case "basic.cancel":
		c.consuming = false
	case "basic.get":
		c.got = true
	case "basic.recover":
		c.held = nil
	}
	return f, true
}

// followsAtOnce reports whether a step is sent right behind a publish: a channel's methods take effect in order.
func (r *run) followsAtOnce(s, next step) bool {
	return s.method == "basic.publish" && next.place == s.place && !r.channels[s.place].consuming &&
		next.fields["queue"] == s.fields["key"] && s.fields["exchange"] == "" && s.fields["reply_to"] != replyTo && // that may close the channel
		(next.method == "basic.get" || next.method == "queue.purge")
}

// expect says which answer ends a step. If the step has none, another method is sent for one.
func (s *side) expect(st step) {
	s.asked, s.awaited, s.silent = st.place, []string{st.method + "-ok", "basic.get-empty"}, false
	if _, has := methods[st.method+"-ok"]; !has || st.fields["nowait"] == true {
		s.send(st.place, "channel.flow", fields{"active": true})
		s.awaited, s.silent = []string{"channel.flow-ok"}, true
	}
}

// agree waits until the brokers have answered and are quiet, and compares what they said.
func (r *run) agree() bool {
	for {
		wait, same := r.behind, slices.Equal(r.rabbit.said, r.fanfold.said)
		if r.rabbit.awaited != nil || r.fanfold.awaited != nil {
			wait, same = answerWithin, false
		} else if same {
			wait = r.quiet
		}
		select {
		case e := <-r.rabbit.events:
			if r.rabbit.note(e) {
				r.learn(e)
			}
		case e := <-r.fanfold.events:
			r.fanfold.note(e)
		case <-time.After(wait):
			return same
		}
	}
}

func (r *run) learn(e event) {
	c := r.channels[e.place]
	switch {
	case e.channel == 0:
		maps.DeleteFunc(r.channels, func(p place, _ *channel) bool { return p.connection == e.connection })
	case c == nil:
	case strings.HasPrefix(e.method, "channel.close"):
		delete(r.channels, e.place)
	case e.method == "basic.cancel":
		c.consuming = false
	case e.method == "basic.deliver" && !c.noAck, e.method == "basic.get-ok" && r.current.fields["no_ack"] != true:
		c.held = append(c.held, e.fields["tag"].(int))
	}
}

// cleanUp deletes what a run may have declared, and closes the side.
func (s *side) cleanUp() error {
	defer s.close()
	s.drop(0)
	s.drop(1)
	at := place{0, 1}
	for kind, names := range map[string][]string{"queue": queues, "exchange": exchanges} {
		for _, name := range names {
			// An exclusive queue that is still there closes the channel, and goes by itself.
			if err := s.open(at); err != nil {
				return err
			}
			if err := s.call(at, kind+".delete", fields{kind: name}, kind+".delete-ok"); err != nil {
				return err
			}
		}
	}
	return s.call(place{}, "connection.close", fields{"code": 200}, "connection.close-ok")
}
