package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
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
		if err := c.srv.transactions.CheckID(id); err != nil {
			out.ErrorCode, _ = protocol.ErrorOf(err)
		} else if info, err := c.srv.transactions.Find(ctx, id); err != nil {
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
