package sharehub

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// A holder is a lease that takes again and again, for the consumers of a gateway (lease.Holder).

// SettleHeld applies acknowledgements of one verdict each to the records whose locks the member has. An Ack also counts
// late (share.Terms). Call StoreLease to have that stored. lost has the offsets that were to be renewed, and are not
// the member's. renews is false if the group allows no renewals; they are left out then.
func (p *Partition) SettleHeld(ctx context.Context, member string, acks []share.Acknowledgement) (lost []int64, renews bool, err error) {
	if err := p.await(ctx); err != nil {
		return nil, false, err
	}
	p.mu.Lock()
	defer func() {
		if err != nil || len(lost) > 0 || p.mu.permits != nil {
			p.unlock()
		} else { // the write begins with the caller's next step, so that the locks of its take share it
			p.mu.Unlock()
		}
	}()
	if err := p.usable(); err != nil {
		return nil, false, err
	}
	now, renews := p.hub.now(), !p.mu.config.NoRenewal
	held := make([]share.Acknowledgement, 0, len(acks))
	for _, a := range acks {
		verdict := a.Verdicts[0]
		renewal := verdict.Extends()
		a.Options.Deaf = true
		for offset, last := a.First, a.Last; offset <= last; offset++ {
			has := p.mu.share.Stand(now, member, offset, verdict, &a.Options, share.Terms{Late: verdict == share.Ack}).HasLock()
			switch n := len(held) - 1; {
			case renewal && !has:
				lost = append(lost, offset)
			case !has, renewal && !renews:
			case n >= 0 && offset > a.First && held[n].Last+1 == offset:
				held[n].Last++
			default:
				held = append(held, share.Acknowledgement{First: offset, Last: offset, Verdicts: a.Verdicts, Options: a.Options})
			}
		}
	}
	_, wrong := p.mu.share.Acknowledge(now, member, held, func(error) {})
	if wrong != nil && wrong.Kind == share.Stopped {
		p.mu.share.AcknowledgeAnyway(held, func(error) {})
	} else if wrong != nil {
		return nil, false, protocol.Errorf(kerr.InvalidRequest, "%s", wrong.Text)
	}
	return lost, renews, nil
}

// Ready returns about how many records are ready.
func (p *Partition) Ready() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.gone != nil || p.mu.share == nil {
		return 0
	}
	return p.counts().Ready
}

// holderComesWithin is how long a queue stays above its length for a holder that has room.
const holderComesWithin = 250 * time.Millisecond

// HolderHasRoom says whether a holder would have taken more. Such a holder counts like a fetch that
// waits: a queue that drops its oldest records first lets it take them.
func (p *Partition) HolderHasRoom(room bool) {
	p.mu.Lock()
	if !p.mu.config.Length.DropOldest {
		p.mu.Unlock()
		return
	}
	defer p.unlock()
	p.mu.holderWaits = room
	if t := p.mu.holderTimer; t != nil {
		t.Stop()
		p.mu.holderTimer = nil
	}
}

// awaitsHolder reports whether records beyond the length are left for a holder. The caller holds mu.
func (p *Partition) awaitsHolder() bool {
	if p.mu.holderWaits && p.mu.holderTimer == nil && p.counts().Ready > 0 {
		p.mu.holderTimer = time.AfterFunc(holderComesWithin, func() { p.HolderHasRoom(false) })
	}
	return p.mu.holderWaits
}
