package amqpdiff

import (
	"bufio"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// place is a channel of a connection. Channel 0 is the connection itself.
type place struct{ connection, channel int }

func (p place) String() string { return fmt.Sprintf("%c%d", 'A'+p.connection, p.channel) }

// event is a method from a broker.
type event struct {
	place
	from   net.Conn
	method string
	fields fields
}

// cut is the method of an event that says that a connection cannot be read any more.
const cut = "cut"

// side is the client of one broker in one run.
type side struct {
	address, prefix string
	connections     [2]net.Conn            // nil: closed
	confirmed       map[place]map[int]bool // has an entry for each open channel

	events  chan event
	ended   chan struct{}
	readers sync.WaitGroup

	asked   place    // where the last method went
	awaited []string // the answers that it may get; nil: it has got one
	silent  bool     // that answer is no part of the step
	said    []string // in this step
}

func newSide(address, prefix string) *side {
	return &side{address: address, prefix: prefix, confirmed: map[place]map[int]bool{}, events: make(chan event), ended: make(chan struct{})}
}

func (s *side) close() {
	close(s.ended)
	for i := range s.connections {
		s.drop(i)
	}
	s.readers.Wait()
}

func (s *side) drop(connection int) {
	if conn := s.connections[connection]; conn != nil {
		_ = conn.Close() // nothing is left to send
	}
	s.connections[connection] = nil
	for p := range s.confirmed {
		if p.connection == connection {
			delete(s.confirmed, p)
		}
	}
}

// open opens a channel and its connection, unless they are open.
func (s *side) open(at place) error {
	if s.connections[at.connection] == nil {
		if err := s.connect(place{connection: at.connection}); err != nil {
			return err
		}
	}
	if at.channel == 0 || s.confirmed[at] != nil {
		return nil
	}
	s.confirmed[at] = map[int]bool{}
	return s.call(at, "channel.open", nil, "channel.open-ok")
}

func (s *side) connect(at place) error {
	conn, err := net.DialTimeout("tcp", s.address, answerWithin)
	if err != nil {
		return err
	}
	s.connections[at.connection] = conn
	s.readers.Go(func() { s.read(at.connection, conn) })
	if _, err := conn.Write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return err
	}
	if err := s.await(at, "connection.start"); err != nil {
		return err
	}
	login := fields{
		"mechanism": "PLAIN", "response": "\x00guest\x00guest", "locale": "en_US",
		"properties": fields{"capabilities": fields{"consumer_cancel_notify": true}},
	}
	if err := s.call(at, "connection.start-ok", login, "connection.tune"); err != nil {
		return err
	}
	s.send(at, "connection.tune-ok", fields{"channel_max": 10, "frame_max": frameMax})
	return s.call(at, "connection.open", fields{"vhost": "/"}, "connection.open-ok")
}

func (s *side) read(connection int, conn net.Conn) {
	for r := bufio.NewReader(conn); ; {
		channel, method, f, err := readMethod(r)
		if err != nil {
			channel, method, f = 0, cut, fields{"error": err.Error()}
		}
		select {
		case s.events <- event{place{connection, channel}, conn, method, f}:
		case <-s.ended:
			return
		}
		if err != nil {
			return
		}
	}
}

func (s *side) send(at place, method string, f fields) {
	e := encoder{prefix: s.prefix}
	e.method(at.channel, method, f)
	if conn := s.connections[at.connection]; conn != nil {
		_, _ = conn.Write(e.out) // the reader reports a broken connection
	}
}

// call sends a method that is no step, and waits for its answer.
func (s *side) call(at place, method string, f fields, answer string) error {
	s.send(at, method, f)
	return s.await(at, answer)
}

func (s *side) await(at place, answer string) error {
	s.asked, s.awaited, s.silent = at, []string{answer}, true
	for timeout := time.After(answerWithin); s.awaited != nil; {
		select {
		case e := <-s.events:
			s.note(e)
		case <-timeout:
			return fmt.Errorf("%s sends no %s", s.address, answer)
		}
	}
	if s.connections[at.connection] == nil && answer != "connection.close-ok" {
		return fmt.Errorf("%s sends no %s, but %q", s.address, answer, s.said)
	}
	return nil
}

// note does what a client must do about an event, and writes it down. It reports false for the last
// events of a connection that is closed.
func (s *side) note(e event) bool {
	if e.from != s.connections[e.connection] {
		return false
	}
	answers := e.place == s.asked && slices.Contains(s.awaited, e.method)
	closes := e.method == cut || strings.HasSuffix(e.method, ".close")
	if answers || closes && (e.place == s.asked || e.place == place{connection: s.asked.connection}) {
		s.awaited = nil
	}
	if closes && e.method != cut {
		s.send(e.place, e.method+"-ok", nil)
		e.fields["text"] = ownWords.ReplaceAllString(e.fields["text"].(string), "$1")
		e.fields["method"] = methodName(e.fields["class"].(int), e.fields["method"].(int))
		delete(e.fields, "class")
	}
	switch e.method {
	case "basic.ack", "basic.nack":
		s.confirm(e)
		return true
	case "channel.close", "channel.close-ok":
		delete(s.confirmed, e.place)
	case "connection.close", "connection.close-ok", cut:
		s.drop(e.connection)
	}
	if !answers || !s.silent {
		s.write(e.place, e.method, e.fields)
	}
	return true
}

// confirm writes one line for each message, because a broker may confirm several at once.
func (s *side) confirm(e event) {
	last, done := e.fields["tag"].(int), s.confirmed[e.place]
	for tag := 1; tag <= min(last, 1000); tag++ {
		if tag == last || e.fields["multiple"] == true && !done[tag] {
			s.write(e.place, e.method, fields{"tag": tag})
			if done != nil {
				done[tag] = true
			}
		}
	}
}

// ownWords matches errors whose end differs: RabbitMQ has a term of Erlang there, and Fanfold says what is allowed.
var ownWords = regexp.MustCompile(`(invalid arg '.*?' for .*? in vhost '/'|invalid expiration '.*?'|Invalid x-match field|unimplemented method).*`)

var madeUp = regexp.MustCompile(`(amq\.gen-|amq\.rabbitmq\.reply-to\.)[^"' ]+`)

func (s *side) write(at place, method string, f fields) {
	line := strings.TrimSpace(fmt.Sprint(at, " ", method, " ", f))
	s.said = append(s.said, madeUp.ReplaceAllString(strings.ReplaceAll(line, s.prefix, "@"), "$1…"))
	slices.Sort(s.said) // the order of deliveries shows in their tags
}
