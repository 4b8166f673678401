package broker

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/text/pattern"
	"github.com/fanfold/fanfold/protocol"
)

// ListTransactions (66), versions 0–2 (KIP-664).
//
//	1    only those that have been open for some time (KIP-994)
//	2    a pattern for transactional ids (KIP-1152)
//
// Each node lists the transactions that it coordinates.

const (
	listTransactionsDurationVersion = 1
	listTransactionsPatternVersion  = 2
)

func (c *conn) listTransactions(ctx context.Context, req *kmsg.ListTransactionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListTransactionsResponse)
	t := c.srv.transactions
	wanted := transactionFilter(req, c.srv.host.Now(), resp)
	if len(req.ProducerIDFilters) > 0 && t.Loading() {
		resp.ErrorCode = kerr.CoordinatorLoadInProgress.Code // a missing transaction would count as hanging
		return resp
	}
	for _, one := range t.Shards.All() {
		one.View(func(m *transaction.Machine) {
			for i := range m.All {
				if wanted(&i) {
					state := kmsg.NewListTransactionsResponseTransactionState()
					state.TransactionalID, state.ProducerID, state.TransactionState = i.ID, i.Producer.ID, i.State.String()
					resp.TransactionStates = append(resp.TransactionStates, state)
				}
			}
		})
	}
	if req.Version >= listTransactionsPatternVersion && req.TransactionalIDPattern != nil && *req.TransactionalIDPattern != "" {
		if err := c.keepMatchingIDs(ctx, *req.TransactionalIDPattern, resp); err != nil {
			resp.TransactionStates = nil
			resp.ErrorCode, _ = protocol.ErrorOf(err)
		}
	}
	return resp
}

// keepMatchingIDs removes the other transactions. It may take long, so it holds no lock of a coordinator.
func (c *conn) keepMatchingIDs(ctx context.Context, text string, resp *kmsg.ListTransactionsResponse) error {
	room, ok := c.srv.patterns.Acquire(pattern.MaxBytes, ctx.Done())
	if !ok {
		return ctx.Err()
	}
	defer c.srv.patterns.Release(room)
	wanted, err := pattern.NewLimit(pattern.MaxBytes).Compile("^(?:" + text + ")$")
	if err != nil {
		return protocol.Errorf(kerr.InvalidRegularExpression, "the pattern for transactional ids: %v", err)
	}
	resp.TransactionStates = slices.DeleteFunc(resp.TransactionStates, func(s kmsg.ListTransactionsResponseTransactionState) bool {
		return !wanted.MatchWithin(ctx, []byte(s.TransactionalID))
	})
	return ctx.Err()
}

// transactionFilter returns which transactions a client asks for. It notes the states that
// there are not.
func transactionFilter(req *kmsg.ListTransactionsRequest, now time.Time, resp *kmsg.ListTransactionsResponse) func(*transaction.Info) bool {
	longest := time.Duration(-1)
	if req.Version >= listTransactionsDurationVersion && req.DurationFilterMillis >= 0 {
		longest = time.Duration(req.DurationFilterMillis) * time.Millisecond
	}
	for _, name := range req.StateFilters {
		if !slices.Contains(transaction.StateNames(), name) {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, name)
		}
	}
	return func(i *transaction.Info) bool {
		return (len(req.StateFilters) == 0 || slices.Contains(req.StateFilters, i.State.String())) &&
			(len(req.ProducerIDFilters) == 0 || slices.Contains(req.ProducerIDFilters, i.Producer.ID)) &&
			(longest < 0 || i.Open() && now.Sub(i.Started) > longest)
	}
}
