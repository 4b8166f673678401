package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// FileCall asks a node for the part of applying a file that Kafka's requests cannot do. It has one of Entry, User,
// Applied, Export and Replicas.
type FileCall struct {
	Entry *declared.File `json:"entry,omitempty"` // with exactly one thing
	declared.Mode

	// User asks for the salts of a user's password. With Salted it asks whether that is the password, which so is never
	// sent in clear.
	User   string                     `json:"user,omitempty"`
	Salted map[scram.Mechanism][]byte `json:"salted,omitempty"`

	Applied  string `json:"applied,omitempty"` // the hash of a file to remember
	Export   bool   `json:"export,omitempty"`
	Replicas bool   `json:"replicas,omitempty"` // how many the topic of a new queue gets
}

// FileAnswer answers a FileCall.
type FileAnswer struct {
	Outcome  declared.Outcome         `json:"outcome,omitzero"`
	Salts    map[scram.Mechanism]Salt `json:"salts,omitempty"`
	Matches  bool                     `json:"matches,omitempty"`
	Replicas int16                    `json:"replicas,omitempty"`
	File     declared.File            `json:"file,omitzero"`
	Notes    []string                 `json:"notes,omitempty"` // what File leaves out
}

// Salt is what SCRAM tells everybody who begins to log in.
type Salt struct {
	Salt       []byte `json:"salt"`
	Iterations int32  `json:"iterations"`
}

func (c *Client) callFile(ctx context.Context, call FileCall) (answer FileAnswer, _ error) {
	text, err := json.Marshal(call)
	if err != nil {
		return answer, err
	}
	switch a, _, err := c.send(ctx, queuewire.Call{File: text}); {
	case err != nil:
		return answer, err
	case a == nil:
		return answer, errors.New("these brokers cannot do this: they are Apache Kafka, or an older release of Fanfold")
	case a.Failure != nil:
		return answer, a.Failure
	default:
		err = declared.DecodeJSON(a.File, &answer)
		return answer, err
	}
}

// Declarer returns the Declarer for all kinds of entries. Each entry may take the client's time-out.
func (c *Client) Declarer() Declarer {
	return func(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout())
		defer cancel()
		switch o, err := c.declareBesideOthers(ctx, e.Thing, m); {
		case err == nil:
			return o, nil
		case ctx.Err() != nil:
			return o, fmt.Errorf("%s: %w", e.Ref, err)
		default:
			return declared.Outcome{Result: declared.Failed, Detail: PlainText(err)}, nil
		}
	}
}

// settleTime lets a node learn of a change that another one has just made.
const settleTime = 250 * time.Millisecond

// declareBesideOthers compares an entry once more if it fails. Another run of the same file may have made the change
// between this one's look and its request.
func (c *Client) declareBesideOthers(ctx context.Context, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	o, err := c.declare(ctx, thing, m)
	if err == nil && o.Result != declared.Failed {
		return o, nil
	}
	if !m.DryRun || errors.Is(CodeOf(err), kerr.InvalidPartitions) { // a plan with many mistakes stays fast
		wait.For(ctx, settleTime)
	}
	if ctx.Err() != nil {
		return o, err
	}
	return c.declare(ctx, thing, m)
}

func (c *Client) declare(ctx context.Context, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	switch t := thing.(type) {
	case *declared.Topic:
		return c.declareTopic(ctx, t, m)
	case *declared.Queue:
		return c.declareQueue(ctx, t, m)
	case *declared.User:
		return c.declareUser(ctx, t, m)
	case *declared.Quota:
		return c.declareQuota(ctx, t, m)
	}
	return c.declareAtNode(ctx, thing, m)
}

func (c *Client) declareAtNode(ctx context.Context, thing declared.Thing, m declared.Mode) (declared.Outcome, error) {
	call := FileCall{Entry: &declared.File{}, Mode: m}
	call.Entry.Add(thing)
	a, err := c.callFile(ctx, call)
	return a.Outcome, err
}

// RememberFile tells the cluster that a file was applied, so that no node applies it again when it starts. That
// counts only if the caller may alter the cluster.
func RememberFile(ctx context.Context, c *Client, w *declared.Wanted) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	_, err := c.callFile(ctx, FileCall{Applied: w.Hash})
	return err
}

// Export returns a file that declares what the cluster has, and notes on what it leaves out. It fails if the caller
// may not see all of it.
func Export(ctx context.Context, c *Client) (_ *declared.File, notes []string, _ error) {
	a, err := c.callFile(ctx, FileCall{Export: true})
	if err != nil {
		return nil, nil, err
	}
	err = cmp.Or(c.exportQuotas(ctx, &a.File), c.exportUsers(ctx, &a))
	return &a.File, a.Notes, err
}
