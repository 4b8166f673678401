package apply

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/wait"
)

// FileCall asks a node for one operation that applying a file needs and Kafka's protocol lacks. Both sides reject
// unknown fields, so a new response field may be sent only if a new request field asks for it.
type FileCall struct {
	// Entry declares one entry. The file must contain exactly one.
	Entry *declared.File `json:"entry,omitempty"`
	declared.Mode

	// Extras requests the settings that the given entry does not mention. The file must contain exactly one queue or
	// subscription.
	Extras *declared.File `json:"extras,omitempty"`
	// Preview requests the Harm of the last step, assuming that the earlier steps have been applied.
	Preview []*Step `json:"preview,omitempty"`
	// Policies lists policies to change atomically.
	Policies []*declared.Policy `json:"policies,omitempty"`

	// User requests the SCRAM salts of a user. With Salted, it instead asks whether the password matches, so the
	// password is never sent in clear text.
	User   string                     `json:"user,omitempty"`
	Salted map[scram.Mechanism][]byte `json:"salted,omitempty"`

	// Applied is the hash of a file that the cluster should record as applied.
	Applied string `json:"applied,omitempty"`
	Export  bool   `json:"export,omitempty"`
	// Replicas requests the replication factor that a new queue's topic would get.
	Replicas bool `json:"replicas,omitempty"`

	// With Export, Whole says that the caller understands comments and all sections of a file. Partial accepts an
	// export from which ACLs hide entries.
	Whole   bool `json:"whole,omitempty"`
	Partial bool `json:"partial,omitempty"`
	// With Export, ForMirror adds auto-delete queues in use, and leaves out work that is stopped or not confirmed.
	ForMirror bool `json:"for_mirror,omitempty"`
	// With Export, WithHistory requests FileAnswer.History.
	WithHistory bool `json:"with_history,omitempty"`
	// With Export, WithKinds requests the kinds of the comments.
	WithKinds bool `json:"with_kinds,omitempty"`
	// Lifetimes asks whether these topics exist, and whether they are temporary.
	Lifetimes []string `json:"lifetimes,omitempty"`
	// Covered names a topic, and requests the values that its configs would have without the policy that overrides
	// them.
	Covered string `json:"covered,omitempty"`
}

// FileAnswer answers a FileCall.
type FileAnswer struct {
	Extras *Extras `json:"extras,omitempty"`
	Harm   Harm    `json:"harm,omitzero"`

	Outcome  declared.Outcome         `json:"outcome,omitzero"`
	Salts    map[scram.Mechanism]Salt `json:"salts,omitempty"`
	Matches  bool                     `json:"matches,omitempty"`
	Replicas int16                    `json:"replicas,omitempty"`
	File     declared.File            `json:"file,omitzero"`
	// Notes describes what File omits.
	Notes []string `json:"notes,omitempty"`

	// Comments replaces Notes if the call sets Whole.
	Comments []declared.Comment `json:"comments,omitempty"`
	Covered  declared.Texts     `json:"covered,omitempty"`

	Lifetimes Lifetimes `json:"lifetimes,omitzero"`
	// TopicSalts is described at Definitions.TopicSalts.
	TopicSalts map[string]string `json:"topic_salts,omitempty"`
	History    History           `json:"history,omitzero"`
}

// Salt holds the SCRAM parameters that a server sends to any client that starts to authenticate.
type Salt struct {
	Salt       []byte `json:"salt"`
	Iterations int32  `json:"iterations"`
}

func callFile(ctx context.Context, c *admin.Client, call FileCall) (answer FileAnswer, _ error) {
	text, err := json.Marshal(call)
	if err != nil {
		return answer, err
	}
	if text, err = c.CallFile(ctx, text); err != nil {
		return answer, err
	}
	err = declared.DecodeJSON(text, &answer)
	return answer, err
}

// declarer returns the Declarer for all kinds of entries. Each entry may take the client's timeout.
func declarer(c *admin.Client) Declarer {
	return func(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout())
		defer cancel()
		switch o, err := declareWithRetry(ctx, c, e.Thing, m); {
		case err == nil:
			return o, nil
		case ctx.Err() != nil:
			return o, fmt.Errorf("%s: %w", e.Ref, err)
		default:
			return failed(err), nil
		}
	}
}

// metadataDelay lets a node learn of a change that another one has just made.
const metadataDelay = 250 * time.Millisecond

// declareWithRetry retries a failed entry once, because a concurrent run of the same file may have made the
// change between this run's read and its write.
func declareWithRetry(ctx context.Context, c *admin.Client, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	o, err := declare(ctx, c, thing, m)
	if err == nil && o.Result != declared.Failed {
		return o, nil
	}
	if !m.DryRun || errors.Is(admin.CodeOf(err), kerr.InvalidPartitions) { // a plan with many mistakes stays fast
		wait.For(ctx, metadataDelay)
	}
	if ctx.Err() != nil {
		return o, err
	}
	return declare(ctx, c, thing, m)
}

func declare(ctx context.Context, c *admin.Client, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	switch t := thing.(type) {
	case *declared.Topic:
		return declareTopic(ctx, c, t, m)
	case *declared.Queue:
		return declareQueue(ctx, c, t, m)
	case *declared.Cluster, *declared.Group, *declared.ClientMetrics:
		return declareConfigs(ctx, c, t, m)
	case *declared.User:
		return declareUser(ctx, c, t, m)
	case *declared.Quota:
		return declareQuota(ctx, c, t, m)
	}
	return declareAtNode(ctx, c, thing, m)
}

func declareAtNode(ctx context.Context, c *admin.Client, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	call := FileCall{Entry: &declared.File{}, Mode: m}
	call.Entry.Add(thing)
	a, err := callFile(ctx, c, call)
	return a.Outcome, err
}

// RememberFile records in the cluster that a file was applied, so that no node applies it again at startup. It takes
// effect only if the caller may alter the cluster.
func RememberFile(ctx context.Context, c *admin.Client, w *declared.Wanted) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	_, err := callFile(ctx, c, FileCall{Applied: w.Hash})
	return err
}
