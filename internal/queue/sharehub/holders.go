package sharehub

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// A holder is a long-lived lease that takes jobs repeatedly for the consumers of a gateway (lease.Holder).

// SettleHeld applies acknowledgements, each with a single verdict, to the records that the member has locked. A late
// Ack is accepted too (share.Terms). Call StoreLease to store the result.
//
// lost lists the offsets that could not be renewed because the member no longer holds them. renews is false if the
// group does not allow renewals, in which case they are skipped.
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

// holderGrace is how long a queue may exceed its length limit while it waits for a holder with free capacity.
const holderGrace = 250 * time.Millisecond

// HolderHasRoom records whether a holder could have taken more records. Such a holder is treated like a waiting fetch:
// it gets a chance to take the oldest records before a full queue drops them.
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

// awaitsHolder reports whether records beyond the length limit are being kept for a holder. The caller holds mu.
func (p *Partition) awaitsHolder() bool {
	if p.mu.holderWaits && p.mu.holderTimer == nil && p.counts().Ready > 0 {
		p.mu.holderTimer = time.AfterFunc(holderGrace, func() { p.HolderHasRoom(false) })
	}
	return p.mu.holderWaits
}
