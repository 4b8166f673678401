package limiter

import (
	"encoding/binary"
	"time"
)

// The requests that a node sends to the machine on another node, and their answers. They are encoded
// like the records of the topic. Durations are milliseconds.
//
//	ask    call, group, topic id, partition, session, epoch, number, linger,
//	       (concurrency, rate, per) of the queue and of keys,
//	       list of (key, running, started, slots, starts, wanted slots, wanted starts, waits),
//	       only with refunds: sent, list of (key, jobs, age); Fanfold 0.8 ignores these fields
//	       answer: list of (slots, starts, wait, rate)
//	claim  call, group, topic id, window, list of (id, partition, offset, timestamp)
//	       answer: list of (partition, offset)

func flag(set bool) int64 {
	if set {
		return 1
	}
	return 0
}

func (r *reader) duration() time.Duration { return time.Duration(r.Varint()) * time.Millisecond }

// Encode returns the request, after the number of its call.
func (r *Request) Encode(call byte) []byte {
	b := appendInts(appendHolder(appendHead(nil, call, r.Group), r.Holder), int64(r.Epoch), r.Number, r.Linger.Milliseconds())
	for _, l := range []Limit{r.Limits.Queue, r.Limits.Key} {
		b = appendInts(b, l.Concurrency, l.Rate, l.Per.Milliseconds())
	}
	b = appendInts(b, int64(len(r.Uses)))
	for _, u := range r.Uses {
		b = appendInts(binary.BigEndian.AppendUint64(b, u.Key), u.Running, u.Started, u.Slots, u.Starts, u.WantSlots, u.WantStarts, flag(u.Waits))
	}
	if len(r.Refunds) > 0 {
		b = appendInts(b, r.Sent, int64(len(r.Refunds)))
	}
	for _, f := range r.Refunds {
		b = appendInts(binary.BigEndian.AppendUint64(b, f.Key), f.Jobs, f.Age.Milliseconds())
	}
	return b
}

// ParseRequest reads what Request.Encode has written.
func ParseRequest(b []byte) (*Request, error) {
	r, req := read(b), &Request{}
	_, req.Group = r.head()
	req.Holder, req.Epoch, req.Number, req.Linger = r.holder(), int32(r.Varint()), r.Varint(), r.duration()
	req.Limits = Limits{Limit{r.Varint(), r.Varint(), r.duration()}, Limit{r.Varint(), r.Varint(), r.duration()}}
	req.Uses = make([]Use, r.count(15))
	for i := range req.Uses {
		req.Uses[i] = Use{r.Uint64(), r.Varint(), r.Varint(), r.Varint(), r.Varint(), r.Varint(), r.Varint(), r.Varint() != 0}
	}
	if len(r.Rest) > 0 {
		req.Sent = r.Varint()
		req.Refunds = make([]Refund, r.count(10))
	}
	for i := range req.Refunds {
		req.Refunds[i] = Refund{r.Uint64(), r.Varint(), r.duration()}
	}
	return req, r.Err
}

// Encode returns the request, after the number of its call.
func (c *Claims) Encode(call byte) []byte {
	return appendClaims(appendInts(append(appendHead(nil, call, c.Group), c.Topic[:]...), c.Window.Milliseconds()), c.Claims)
}

// ParseClaims reads what Claims.Encode has written.
func ParseClaims(b []byte) (*Claims, error) {
	r := read(b)
	_, group := r.head()
	c := &Claims{group, r.UUID(), r.duration(), r.claims()}
	return c, r.Err
}

// AppendAnswer encodes the answer of Machine.Ask or Machine.Claim.
func AppendAnswer(b []byte, answer any) []byte {
	switch list := answer.(type) {
	case []Grant:
		b = appendInts(b, int64(len(list)))
		for _, g := range list {
			b = appendInts(b, g.Slots, g.Starts, g.Wait.Milliseconds(), flag(g.Rate))
		}
	case []Place:
		b = appendInts(b, int64(len(list)))
		for _, p := range list {
			b = appendInts(b, int64(p.Partition), p.Offset)
		}
	}
	return b
}

// ParseAnswer reads the answer to the request.
func (r *Request) ParseAnswer(b []byte) (any, error) {
	return parseList(b, len(r.Uses), func(r *reader) Grant { return Grant{r.Varint(), r.Varint(), r.duration(), r.Varint() != 0} })
}

// ParseAnswer reads the answer to the request.
func (c *Claims) ParseAnswer(b []byte) (any, error) {
	return parseList(b, len(c.Claims), func(r *reader) Place { return Place{int32(r.Varint()), r.Varint()} })
}

func parseList[T any](b []byte, n int, item func(*reader) T) ([]T, error) {
	r, list := read(b), make([]T, n)
	if r.count(2) != n {
		r.FailShort()
	}
	for i := range list {
		list[i] = item(r)
	}
	return list, r.Err
}
