package sharehub

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// EndTransaction accepts or releases the records that were acknowledged in a transaction. It
// returns when that is stored, and may be called again.
func (p *Partition) EndTransaction(ctx context.Context, e share.End) error {
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		return s.EndTransaction(p.hub.now(), e, token)
	})
}

// ConfirmTransaction returns nil if a transaction is open. Call it when acknowledgements in the
// transaction are stored, and before the member is told so. If the transaction has ended by then,
// the acknowledgements came too late: they do not count, and the records are released.
func (p *Partition) ConfirmTransaction(ctx context.Context, t share.Transaction) error {
	open, err := p.hub.cfg.TransactionOpen(ctx, p.key, t)
	if err != nil || open {
		return err
	}
	if err := p.EndTransaction(ctx, t.Abort()); err != nil {
		return err
	}
	return protocol.Errorf(kerr.InvalidTxnState, "the transaction has ended before the acknowledgement was stored")
}

// CheckTransactions runs ConfirmTransaction in the background for all transactions that hold
// records here. The node that stored an acknowledgement may have failed before it confirmed the
// transaction.
func (p *Partition) CheckTransactions() {
	if p.asks.CompareAndSwap(false, true) {
		p.hub.wg.Go(p.checkTransactions)
	}
}

func (p *Partition) checkTransactions() {
	defer p.asks.Store(false)
	if p.await(p.ctx) != nil {
		return
	}
	p.mu.Lock()
	var all []share.Transaction
	if p.usable() == nil {
		all = p.mu.share.Transactions()
	}
	p.unlock()
	for _, t := range all {
		if err := p.ConfirmTransaction(p.ctx, t); err != nil && p.ctx.Err() == nil {
			p.hub.cfg.Logger.Info("records that were acknowledged in a transaction are released", "group", p.key.Group, "partition", p.key.Partition, "transaction", t.ID, "cause", err)
		}
	}
}
