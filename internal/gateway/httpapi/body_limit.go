package httpapi

import (
	"fmt"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// jsonGrowth is how many times its size a value can take in JSON, where a control character is \u00XX.
	jsonGrowth = 6
	// envelopeBytes is the room for the JSON around a value.
	envelopeBytes = 64 << 10
)

// bodyLimit is the largest body of a call.
type bodyLimit struct {
	bytes  int64
	remedy string // how to raise it; empty: it is fixed
}

func (l bodyLimit) refusal() error {
	if l.bytes == 0 {
		return refuse(queueapi.Invalid, "this call takes no body; its parameters belong in the query")
	}
	return refuse(queueapi.TooLarge, "the body of this call has at most %s%s", units.FormatBytes(l.bytes), l.remedy)
}

// limitOfMessages returns the limit for a body with messages: enough for the largest message of the topic in any
// encoding, as far as the node has memory. raw says that the body is the value itself. It names a config of the
// topic, so check the caller's permission first.
func (r *request) limitOfMessages(raw bool) bodyLimit {
	if size := r.http.ContentLength; size >= 0 && size <= maxMessagesBody { // this spares most calls the lookup
		return bodyLimit{bytes: maxMessagesBody}
	}
	topic := r.http.PathValue("name")
	if job, err := queuewire.ParseJobName(r.http.PathValue("job")); err == nil {
		topic = job.Topic
	}
	return fitLimit(topic, r.queues.MaxMessageBytes(topic), raw, r.queues.Memory.LargestBody)
}

func fitLimit(topic string, message int64, raw bool, ceiling int64) bodyLimit {
	needs := message
	if !raw {
		needs = jsonGrowth*message + envelopeBytes
	}
	if ceiling += envelopeBytes; needs > ceiling {
		return bodyLimit{ceiling, ", an eighth of gateways.max.bytes; send less, or raise that setting of the brokers"}
	}
	return bodyLimit{max(needs, maxMessagesBody), fmt.Sprintf("; send less, or raise max.message.bytes of topic %q", topic)}
}

// drainTooLarge lets a client finish a body that is refused for its size, so that it reads the refusal instead of
// finding its connection broken. Only callers who may send messages get that favour.
func (r *request) drainTooLarge(limit bodyLimit) {
	if limit.bytes >= maxMessagesBody {
		gateway.Drain(r.http)
	}
}
