package sharehub

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// load reads the stored state.
func (p *Partition) load() {
	state, known, err := p.hub.cfg.Store.Load(p.ctx, p.key, p.epoch, p.session)
	switch {
	case err != nil:
	case known:
		err = p.checkState(state)
	default:
		var start int64
		if start, err = p.hub.cfg.Begin(p.ctx, p.key, p.log, !p.existing); errors.Is(err, ErrReset) {
			p.hub.cfg.Store.Save(p.ctx, share.Removal(p.key, p.epoch, p.session), func(error) {}) // the load has left an empty state
		}
		state = &share.Stored{Pages: p.hub.cfg.Pages}
		state.Apply(share.State{Start: start})
	}
	defer close(p.loaded)
	p.mu.Lock()
	defer p.unlock()
	switch {
	case p.mu.gone != nil:
	case errors.Is(err, ErrReset):
		p.discard(err)
	case err != nil:
		// After this error clients look for the leader again, and come back.
		p.discard(protocol.Errorf(kerr.KafkaStorageError, "the state of the share group cannot be read: %v", err))
	default:
		cfg := p.hub.cfg.Rules(p.key)
		p.mu.clock = p.hub.cfg.Clock().State()
		p.mu.share = share.Restore(p.hub.now(), p.hub.wallOffset(p.mu.clock), cfg, state)
		if p.hub.cfg.Stalls != nil {
			p.mu.share.FollowStalls(p.hub.now(), p.hub.stalled)
		}
		p.mu.share.FollowLogEnd(p.stableEnd)
		p.configure(cfg)
		if !known || state.Epoch != 0 && state.Epoch != p.epoch {
			p.mu.share.Begin() // this also stores that the state was checked in this epoch
		}
		p.mu.share.LogStarts(p.log.LogStartOffset())
		if len(p.mu.share.Transactions()) > 0 {
			p.CheckTransactions()
		}
		for _, early := range p.mu.early {
			p.acknowledge(early)
		}
		p.mu.early = nil
	}
}

// Refresh waits until the state is loaded, and reads the group's configs again.
func (p *Partition) Refresh(ctx context.Context) error {
	if err := p.await(ctx); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.unlock()
	err := p.usable()
	if err == nil {
		p.mu.stuckAt = 0 // the log may be readable again
		p.configure(p.hub.cfg.Rules(p.key))
	}
	return err
}

// checkState deletes the state of records that the log has lost. The state is stored in another
// partition, so after a restore from copies of different moments, or after the loss of a majority,
// it may be newer than the log. New records would then reuse offsets that the state marks as
// finished, and would never be delivered. So the state is cut at the offset where its leader epoch
// ends in this log.
func (p *Partition) checkState(state *share.Stored) error {
	_, end, err := p.log.EpochEndOffset(p.epoch, min(cmp.Or(state.Epoch, p.epoch), p.epoch))
	if err != nil || end < 0 {
		return err
	}
	if state.Epoch != 0 && p.epoch-state.Epoch >= machine.EpochJump {
		if err := p.freeLostIDs(end); err != nil {
			return err
		}
	}
	cut, ahead := state.Cut(end)
	if !ahead {
		return nil
	}
	p.hub.cfg.Logger.Warn("the state of a share group is ahead of its log, as after a restore: records from this offset on count as new",
		"group", p.key.Group, "topic", p.hub.topicName(p.key), "partition", p.key.Partition, "offset", end, "state_ends", state.End())
	state.Apply(cut)
	p.mu.Lock()
	p.mu.saves++
	save := share.Save{Key: p.key, Epoch: p.epoch, Session: p.session, Number: p.mu.saves, Changes: cut}
	p.mu.Unlock()
	stored := make(chan error, 1)
	p.hub.cfg.Store.Save(p.ctx, save, func(err error) { stored <- err })
	select {
	case err := <-stored:
		return err
	case <-p.ctx.Done():
		return errClosed
	}
}
