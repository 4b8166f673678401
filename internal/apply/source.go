package apply

import (
	"context"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// This file has what a mirror asks of its source.

// Definitions are the part of a source's export that a standby takes over. Mirrors store them as JSON.
type Definitions struct {
	File     declared.File      `json:"file"`
	Comments []declared.Comment `json:"comments,omitempty"`
	// Confirmed says that the endpoints of all SNS subscriptions in File have confirmed them.
	Confirmed bool `json:"confirmed,omitempty"`
	// TopicSalts has declared.Mode.Salt for each SNS topic, by the ID of its entry.
	TopicSalts map[string]string `json:"topic_salts,omitempty"`
	// History is stored after the other fields, as a second JSON value, because the 0.6 command rejects unknown fields.
	History History `json:"-"`
}

// History holds the past events that affect a cluster's behaviour, and that a file cannot declare.
type History struct {
	// IntervalStarts maps a schedule's name to the time from which its interval counts, in milliseconds since 1970.
	IntervalStarts map[string]int64 `json:"interval_starts,omitempty"`
	// HeldTicks maps a schedule's name to the time up to which its ticks have a job or were skipped. Only a cluster on hold
	// reports it.
	HeldTicks map[string]int64 `json:"held_ticks,omitempty"`
	// DeletedQueues lists the queues that were deleted while their topics stayed.
	DeletedQueues []admin.Queue `json:"deleted_queues,omitempty"`
}

// ExportDefinitions exports a cluster's definitions for a mirror. It fails unless the caller may see all of them. With
// Apache Kafka the error is admin.ErrNoFileCalls.
func ExportDefinitions(ctx context.Context, c *admin.Client) (*Definitions, error) {
	call := FileCall{Export: true, Whole: true, ForMirror: true, WithHistory: true}
	a, err := exportWithKinds(ctx, c, &call)
	if err != nil {
		return nil, err
	}
	d := &Definitions{File: a.File, Confirmed: call.ForMirror, TopicSalts: a.TopicSalts, History: a.History}
	d.File.Topics = nil // a mirror follows their configs all the time
	d.File.Groups = nil
	for _, comment := range a.Comments {
		if comment.Part != "topics" && comment.Part != "groups" && comment.Part != "users" {
			d.Comments = append(d.Comments, comment)
		}
	}
	return d, nil
}

// exportWithKinds requests an export whose comments have their kinds. While an older node refuses the call, it
// clears the call's fields, the newest first, and repeats it.
func exportWithKinds(ctx context.Context, c *admin.Client, call *FileCall) (FileAnswer, error) {
	call.WithKinds = true
	a, err := To(c).ask(ctx, *call)
	for _, field := range []*bool{&call.WithKinds, &call.WithHistory, &call.ForMirror} { // new in 0.8, 0.7 and 0.6
		if *field && queuewire.CauseOf(err) == queuewire.Unsupported {
			*field = false
			a, err = To(c).ask(ctx, *call)
		}
	}
	if !call.WithKinds {
		declared.InferKinds(a.Comments)
	}
	return a, err
}

// Lifetimes describes topics according to the current metadata of a cluster.
type Lifetimes struct {
	Cluster string `json:"cluster"`
	// Topics omits the topics that the caller may not describe.
	Topics map[string]Lifetime `json:"topics"`
}

// Lifetime describes one topic.
type Lifetime struct {
	// ID is the topic id, or zero if the topic does not exist.
	ID [16]byte `json:"id"`
	// Temporary is true if the topic is deleted together with an auto-delete or expiring queue.
	Temporary bool `json:"temporary,omitempty"`
}

// LifetimesOf asks about some topics. A 0.5 cluster reports none of them.
func LifetimesOf(ctx context.Context, c *admin.Client, topics []string) (Lifetimes, error) {
	a, err := callFile(ctx, c, FileCall{Lifetimes: topics})
	if queuewire.CauseOf(err) == queuewire.Unsupported {
		return Lifetimes{}, nil
	}
	return a.Lifetimes, err
}
