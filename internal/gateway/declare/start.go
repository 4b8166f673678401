package declare

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// The keys of definitions.
const (
	appliedPrefix = "declared/applied/" // and the hash of a file; the value is a time
	lastKey       = "declared/last"     // the hash that was added last
	turnKey       = "declared/turn"     // the id of the node that is applying its file
)

const (
	pollEvery = 50 * time.Millisecond
	// applyTries lets a start outlast an election.
	applyTries = 3
)

var itself = queueapi.Itself("apply")

// remember notes that a file was applied. That keeps nodes from applying it, so it is not for every caller.
func (s *Service) remember(ctx context.Context, c queueapi.Caller, hash string) error {
	if b, err := hex.DecodeString(hash); err != nil || len(b) != sha256.Size {
		return errors.New("the hash of a file is SHA-256, in hexadecimal")
	}
	if s.wasApplied(hash) || !s.Queues.May(c, alterCluster) {
		return nil
	}
	_, err := s.Queues.Define(ctx, c, []queueapi.Need{alterCluster},
		queueapi.Change{Key: appliedPrefix + hash, Value: s.Queues.Now().UTC().Format(time.RFC3339)}, queueapi.Change{Key: lastKey, Value: hash})
	return err
}

func (s *Service) wasApplied(hash string) bool {
	_, found := s.Image().Definition(appliedPrefix + hash)
	return found
}

// IsNew reports whether the cluster has neither applied a file nor got a topic.
func (s *Service) IsNew() bool {
	for t := range s.Image().TopicsFrom("") {
		if !t.Internal {
			return false
		}
	}
	_, applied := s.Image().Definition(lastKey)
	return !applied
}

// Once applies a file, unless the cluster has ever done that. If several nodes call it, one applies and the others wait.
func (s *Service) Once(ctx context.Context, p *apply.Planner, w *declared.Wanted, log *slog.Logger) error {
	for !s.wasApplied(w.Hash) {
		if turn := s.takeTurn(ctx, w.Hash); turn != 0 {
			return s.applyInTurn(ctx, turn, p, w, log)
		}
		if !wait.For(ctx, pollEvery) {
			return fmt.Errorf("wait for the other nodes: %w", ctx.Err())
		}
	}
	if last, _ := s.Image().Definition(lastKey); last.Value != w.Hash {
		log.Warn("the file is not applied again, because another one was applied after it; to go back to it, run fanfold apply")
	}
	return nil
}

// takeTurn returns the version of this node's turn, or 0 if it has to ask again.
func (s *Service) takeTurn(ctx context.Context, hash string) uint64 {
	self, run := s.Queues.ThisRun()
	turn, taken := s.Image().Definition(turnKey)
	holder, _ := strconv.ParseInt(turn.Value, 10, 32)
	if taken && int32(holder) != self && s.Queues.Alive(int32(holder)) {
		return 0
	}
	version, err := s.Queues.Define(ctx, itself, nil,
		queueapi.Change{Key: appliedPrefix + hash, Remove: true, Checked: true}, // this node's metadata may lag
		queueapi.Change{Key: turnKey, Value: fmt.Sprint(self), Owners: []queueapi.Owner{run}, Checked: true, Version: turn.Version})
	if err != nil {
		return 0
	}
	return version
}

func (s *Service) applyInTurn(ctx context.Context, turn uint64, p *apply.Planner, w *declared.Wanted, log *slog.Logger) error {
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		// If this fails, the turn ends when this node stops.
		_, _ = s.Queues.Define(ctx, itself, nil, queueapi.Change{Key: turnKey, Remove: true, Checked: true, Version: turn})
	}()
	for try := 1; ; try++ {
		err := applyUnattended(ctx, p, w, log)
		if err == nil {
			return s.remember(ctx, itself, w.Hash)
		}
		if try == applyTries || len(s.Image().Nodes()) == 1 || !wait.For(ctx, time.Second) {
			return err
		}
	}
}

func applyUnattended(ctx context.Context, p *apply.Planner, w *declared.Wanted, log *slog.Logger) error {
	plan, err := p.Plan(ctx, w)
	if err = errors.Join(err, plan.Err()); err != nil {
		return err
	}
	if risks := plan.Risks(); risks != nil {
		return fmt.Errorf("%s; to accept that, run fanfold apply --yes", strings.Join(risks, "; "))
	}
	done, err := p.Apply(ctx, w, plan)
	for _, a := range done {
		for _, x := range a.Extras {
			log.Warn("a queue keeps a setting that the file does not name; to reset it, run fanfold apply --exact", "entry", a.Ref.String(), "setting", x.What)
		}
		switch {
		case a.PushSecret != "":
			log.Warn("a queue signs its pushes with a new secret, which no log shows; to check signatures, give it a push_secret_file", "queue", a.Name)
		case a.Detail != "":
			log.Warn("an entry of the file needs attention", "entry", a.Ref.String(), "result", a.Result, "cause", a.Detail)
		case a.Differs():
			log.Info("applied an entry of the file", "entry", a.Ref.String(), "result", a.Result)
		}
	}
	return err
}
