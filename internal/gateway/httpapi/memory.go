package httpapi

import (
	"cmp"
	"errors"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	// maxValues is how many fields and elements a body has.
	maxValues = 100_000
	// Decoding takes about valueCost bytes for each of them, and textCost times the bytes of the body.
	valueCost = 256
	textCost  = 4
)

// roomToDecode waits until the node has memory for the decoded body. It refuses a body with too many
// values, without decoding it.
func (r *request) roomToDecode(outline []byte) (err error) {
	if len(r.body) <= gateway.SmallBody {
		return nil
	}
	values := countValues(outline)
	if values > maxValues {
		return refuse(queueapi.Invalid, "the body has more than %d JSON values; one call is for 1 to %d messages", maxValues, queueapi.MaxBatch)
	}
	r.decoded, err = r.queues.Memory.Decoded.Take(r.http.Context(), r.http.PathValue("name"), valueCost*values+textCost*len(r.body))
	return err
}

// reading serves a call that answers with records, when the node has memory for it. That is taken until the
// client has the answer.
func reading(serve func(*request) error) func(*request) error {
	return func(r *request) (err error) {
		job, _ := queuewire.ParseJobName(r.http.PathValue("job")) // serve refuses a wrong name
		if r.room, err = r.queues.RoomToRead(r.http.Context(), r.caller, cmp.Or(r.http.PathValue("name"), job.Topic), r.query.Get("q")); err != nil {
			return err
		}
		r.repeatable = true
		err = serve(r)
		needs, lacksRoom := errors.AsType[noRoomFor](err)
		if !lacksRoom {
			return err
		}
		r.room.Release()
		if r.room, err = r.queues.RoomToAnswer(r.http.Context(), r.caller, int64(needs)); err != nil {
			return err
		}
		r.repeatable = false
		return serve(r)
	}
}

// noRoomFor is the size of an answer that was dropped. Waiting with it would take memory outside the budget.
type noRoomFor int64

func (noRoomFor) Error() string { return "there is not enough memory for the response" }

// fitAnswer gives the room of a call, if it has some, the size of its answer.
func (r *request) fitAnswer(bytes int64) error {
	switch {
	case r.room == nil:
	case !r.repeatable:
		r.room.Force(bytes)
	case !r.room.Try(bytes):
		return noRoomFor(bytes)
	}
	return nil
}

// awaitLeader keeps a large batch from waiting for a leader with room that other queues need.
func (r *request) awaitLeader() error {
	if len(r.body) <= gateway.SmallBody {
		return nil
	}
	return r.queues.AwaitLeader(r.http.Context(), r.http.PathValue("name"))
}

// countValues returns at least the number of fields and elements in JSON, which need not be valid.
func countValues(text []byte) (n int) {
	inString := false
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			inString = !inString
		case ',', '{', '[':
			if !inString {
				n++
			}
		}
	}
	return n
}

// mayPublish refuses a large body before it is read, if the caller may not write to the topic.
func (r *request) mayPublish() error {
	if size := r.http.ContentLength; size >= 0 && size <= gateway.SmallBody {
		return nil
	}
	err := r.queues.Allow(r.caller, queueapi.Need{Op: queueapi.OpPublish, Queue: r.queue()})
	if err != nil {
		gateway.Drain(r.http)
	}
	return err
}
