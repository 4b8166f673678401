package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// EndTxn (26), versions 0–5.
//
//	1    the client waits out a throttle
//	2    PRODUCER_FENCED
//	3    flexible
//	4    TRANSACTION_ABORTABLE (KIP-890)
//	5    each transaction has an epoch of its own; the answer has the next one (KIP-890)

const (
	endTxnFencedVersion = 2
	endTxnRaisesVersion = 5
)

func (c *conn) endTxn(ctx context.Context, req *kmsg.EndTxnRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.EndTxnResponse)
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	if err := c.srv.transactions.CheckID(req.TransactionalID); err != nil {
		resp.ErrorCode, _ = protocol.ErrorOf(err)
		return resp
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	r := transaction.EndRequest{
		ID: req.TransactionalID, Producer: transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, Commit: req.Commit,
	}
	if req.Version >= endTxnRaisesVersion {
		r.Version = 2
	}
	answer, err := c.srv.transactions.Ask(ctx, r.ID, func(m *transaction.Machine, now time.Time, t machine.Token, newID int64, out *machine.Effects) {
		r.NewID = newID
		m.End(now, t, r, out)
	})
	resp.ErrorCode = coordinators.FencedCode(err, req.Version >= endTxnFencedVersion)
	if err == nil {
		resp.ProducerID, resp.ProducerEpoch = answer.Producer.ID, answer.Producer.Epoch
	}
	return resp
}
