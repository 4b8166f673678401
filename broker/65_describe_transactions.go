package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeTransactions (65), version 0 (KIP-664).

func (c *conn) describeTransactions(ctx context.Context, req *kmsg.DescribeTransactionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeTransactionsResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	for _, id := range firstOf(req.TransactionalIDs, func(id *string) string { return *id }) {
		out := kmsg.NewDescribeTransactionsResponseTransactionState()
		out.TransactionalID, out.ProducerID, out.ProducerEpoch, out.StartTimestamp = id, -1, -1, -1
		if err := c.srv.transactions.checkTransactional(id); err != nil {
			out.ErrorCode, _ = protocol.ErrorOf(err)
		} else if info, err := c.srv.transactions.find(ctx, id); err != nil {
			out.ErrorCode = err.Code
		} else {
			describeTransaction(&out, &info)
		}
		resp.TransactionStates = append(resp.TransactionStates, out)
	}
	return resp
}

func describeTransaction(out *kmsg.DescribeTransactionsResponseTransactionState, i *transaction.Info) {
	out.State, out.TimeoutMillis = i.State.String(), int32(i.Timeout.Milliseconds())
	out.ProducerID, out.ProducerEpoch = i.Producer.ID, i.Producer.Epoch
	if !i.Started.IsZero() {
		out.StartTimestamp = i.Started.UnixMilli()
	}
	for _, t := range i.Partitions {
		out.Topics = append(out.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
}

// find returns what this node's coordinator knows of a transactional id.
func (t *transactions) find(ctx context.Context, id string) (transaction.Info, *kerr.Error) {
	type result struct {
		info transaction.Info
		err  *kerr.Error
	}
	done := make(chan result, 1)
	token := &shareToken{func(answer any, err *kerr.Error) {
		info, ok := answer.(transaction.Info)
		if err == nil && !ok {
			err = kerr.TransactionalIDNotFound
		}
		done <- result{info, err}
	}}
	t.shards.Submit(id, shard.Request[*transaction.Machine]{Token: token, Unconfirmed: true, Read: func(m *transaction.Machine, out *machine.Effects) {
		if info, ok := m.Find(id); ok {
			out.Answer(token, info)
		} else {
			out.Answer(token, nil)
		}
	}})
	select {
	case r := <-done:
		return r.info, r.err
	case <-ctx.Done():
		return transaction.Info{}, kerr.CoordinatorNotAvailable
	}
}
