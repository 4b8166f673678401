package declared

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Ref names a thing.
type Ref struct {
	Kind        string `json:"kind"`
	VirtualHost string `json:"vhost,omitempty"`
	Name        string `json:"name"`
}

func (r Ref) String() string {
	if r.VirtualHost == "" || r.VirtualHost == "/" || r.Kind == KindVirtualHost {
		return r.Kind + " " + r.Name
	}
	return fmt.Sprintf("%s %s in %s", r.Kind, r.Name, r.VirtualHost)
}

// The kinds that other things can need. KindQueue then stands for a queue of any protocol.
const (
	KindTopic       = "topic"
	KindQueue       = "queue"
	KindExchange    = "exchange"
	KindVirtualHost = "vhost"
	KindSNSTopic    = "sns topic"
	KindCluster     = "cluster"
)

// Thing is an element of one of the lists of a [File].
type Thing interface {
	mark() *Mark
	entry() Entry
}

func (m *Mark) mark() *Mark { return m }

// Entry is a thing with its place among the others.
type Entry struct {
	Ref
	*Mark
	Thing        Thing
	Needs, Gives []Ref
	variant      string // tells apart things with the same Ref
	after        []Ref  // come first if the file has them, but are not needed

	// Remark is shown when the thing is created.
	Remark string
	// Target is set if queues send dead letters in a loop, so that the entry of this one's target comes later.
	// It is that queue without its settings, to be created first if it is missing.
	Target *Queue
}

// ID tells an entry from all others that a file may have beside it.
func (e Entry) ID() string {
	return fmt.Sprintf("%q %q %q %q", e.Kind, e.VirtualHost, e.Name, e.variant)
}

// EntryOf returns the entry of a thing.
func EntryOf(t Thing) Entry {
	e := t.entry()
	e.Thing, e.Mark = t, t.mark()
	if e.VirtualHost != "" && e.Kind != KindVirtualHost {
		e.Needs = append(e.Needs, Ref{KindVirtualHost, e.VirtualHost, e.VirtualHost})
	}
	if e.Absent {
		e.Needs = nil
	}
	return e
}

// Line returns the line of the key that a message names, or else the thing's first line. It is 0 for RabbitMQ's files.
func (m *Mark) Line(message string) int {
	for i, word := range strings.Fields(message) {
		key := strings.Trim(word, `"':;,.`)
		isPlainWord := key == strings.ToLower(key) && !strings.ContainsAny(key, "._-")
		if line := m.lines[key]; line > 0 && (!isPlainWord || i == 0 && word == key+":") {
			return line
		}
	}
	return m.line
}

// Entries returns all things of a file, part by part.
func (f *File) Entries() (all []Entry) {
	for _, part := range reflect.ValueOf(f).Elem().Fields() {
		for _, thing := range part.Seq2() {
			if !thing.IsNil() {
				all = append(all, EntryOf(thing.Interface().(Thing)))
			}
		}
	}
	return all
}

// Add appends a thing to its part.
func (f *File) Add(t Thing) {
	for _, part := range reflect.ValueOf(f).Elem().Fields() {
		if part.Type().Elem() == reflect.TypeOf(t) {
			part.Set(reflect.Append(part, reflect.ValueOf(t)))
		}
	}
}

func topicRef(name string) Ref { return Ref{Kind: KindTopic, Name: name} }

// queueRefs returns nothing for an empty name. It also takes an ARN.
func queueRefs(name string) []Ref {
	if name == "" {
		return nil
	}
	return []Ref{{KindQueue, "/", name[strings.LastIndex(name, ":")+1:]}}
}

// queueEntry is a queue of the default virtual host. Creating it also creates its topic.
func queueEntry(kind, name string, absent bool) Entry {
	e := Entry{Ref: Ref{Kind: kind, Name: name}, Gives: []Ref{{KindQueue, "/", name}}}
	if !absent {
		e.Gives = append(e.Gives, topicRef(name))
	}
	return e
}

// needable is the entry of a thing that others name as it names itself.
func needable(r Ref) Entry { return Entry{Ref: r, Gives: []Ref{r}} }

func (c *Cluster) entry() Entry { return needable(Ref{Kind: KindCluster, Name: "configs"}) }

func (g *Group) entry() Entry {
	e := Entry{Ref: Ref{Kind: "group", Name: g.Name}}
	if target := g.Configs[setting.DeadLetters]; target != "" {
		e.Needs = []Ref{topicRef(target)}
	}
	return e
}

func (m *ClientMetrics) entry() Entry { return Entry{Ref: Ref{Kind: "client metrics", Name: m.Name}} }

// FollowsQueue reports whether a queue of a gateway creates the topic.
func (t *Topic) FollowsQueue() bool { return t.MadeByQueue != nil && *t.MadeByQueue }

func (t *Topic) entry() Entry { return needable(topicRef(t.Name)) }

func (q *Queue) entry() Entry {
	e := queueEntry(KindQueue, q.Name, q.Absent)
	e.Needs = queueRefs(q.DeadLetterQueue)
	if q.Group != "" && q.Group != q.Name {
		e.Name += " (group " + q.Group + ")"
		e.Gives[0].Name += "~" + q.Group // as AMQP and SQS call it
	} else { // so they also call one whose topic has no plain name
		e.Gives = append(e.Gives, Ref{KindQueue, "/", q.Name + "~" + q.Name})
	}
	return e
}

func (q *SQSQueue) entry() Entry {
	var redrive struct{ DeadLetterTargetArn string }
	_ = json.Unmarshal([]byte(q.Attributes["RedrivePolicy"]), &redrive) // the gateway says what is wrong with it
	e := queueEntry("sqs queue", q.Name, q.Absent)
	e.Needs, e.variant = queueRefs(redrive.DeadLetterTargetArn), q.Region
	return e
}

func (t *SNSTopic) entry() Entry {
	e := needable(Ref{Kind: KindSNSTopic, Name: t.Name})
	e.variant = t.Region
	return e
}

func (s *Subscription) entry() Entry {
	return Entry{
		Ref:     Ref{Kind: "subscription", Name: s.Topic + " -> " + cmp.Or(s.Queue, PublicURL(s.URL))},
		Needs:   append(queueRefs(s.Queue), Ref{Kind: KindSNSTopic, Name: s.Topic}),
		variant: s.Region + " " + s.URL,
	}
}

// PublicURL leaves out the parts of a URL that may have a password or a token.
func PublicURL(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	u.User, u.RawQuery = nil, ""
	return u.String()
}

func (v *VirtualHost) entry() Entry { return needable(Ref{KindVirtualHost, v.Name, v.Name}) }

func (p *Policy) entry() Entry {
	r := p.OfRabbitMQ()
	return Entry{Ref: Ref{r.Kind(), r.VirtualHost, r.Name}}
}

func (x *Exchange) entry() Entry {
	return needable(Ref{KindExchange, cmp.Or(x.VirtualHost, "/"), x.Name})
}

func (q *AMQPQueue) entry() Entry {
	e := queueEntry("amqp queue", q.Name, q.Absent)
	e.VirtualHost = cmp.Or(q.VirtualHost, "/")
	if e.VirtualHost != "/" {
		e.Gives = []Ref{{KindQueue, e.VirtualHost, q.Name}}
	}
	return e
}

func (b *Binding) entry() Entry {
	r := b.OfRabbitMQ()
	variant := r.DestinationType
	if len(b.Arguments) > 0 {
		text, _ := json.Marshal(b.Arguments) // it has only JSON's values, and tells 2 from "2"
		variant += string(text)
	}
	return Entry{
		Ref:     Ref{"binding", r.VirtualHost, r.String()},
		Needs:   []Ref{{KindExchange, r.VirtualHost, r.Source}, {r.DestinationType, r.VirtualHost, r.Destination}},
		variant: variant,
	}
}

func (s *Schedule) entry() Entry {
	return Entry{Ref: Ref{Kind: "schedule", Name: s.Name}, Needs: []Ref{topicRef(s.Topic)}}
}

func (u *User) entry() Entry { return Entry{Ref: Ref{Kind: "user", Name: u.Name}} }

func (q *Quota) entry() Entry {
	var names []string
	for _, part := range [][2]string{{"user", q.User}, {"client id", q.ClientID}, {"address", q.Address}} {
		if part[1] != "" {
			names = append(names, part[0]+" "+part[1])
		}
	}
	return Entry{Ref: Ref{Kind: "quota", Name: strings.Join(names, ", ")}}
}

// Limits returns the fields for the limits by their names.
func (q *Quota) Limits() map[string]*string {
	return map[string]*string{"produce": &q.Produce, "consume": &q.Consume, "requests": &q.Requests, "partitions": &q.Partitions, "connections": &q.Connections}
}
