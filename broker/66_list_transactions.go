package broker

import (
	"context"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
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

func (c *conn) listTransactions(_ context.Context, req *kmsg.ListTransactionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListTransactionsResponse)
	t := c.srv.transactions
	if !t.Enabled() {
		return resp // there are none
	}
	wanted, err := transactionFilter(req, time.Now(), resp)
	if err != nil {
		resp.ErrorCode, _ = protocol.ErrorOf(err)
		return resp
	}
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
	return resp
}

// transactionFilter returns which transactions a client asks for. It notes the states that
// there are not.
func transactionFilter(req *kmsg.ListTransactionsRequest, now time.Time, resp *kmsg.ListTransactionsResponse) (func(*transaction.Info) bool, error) {
	var pattern *regexp.Regexp
	if req.Version >= listTransactionsPatternVersion && req.TransactionalIDPattern != nil && *req.TransactionalIDPattern != "" {
		var err error
		if pattern, err = regexp.Compile("^(?:" + *req.TransactionalIDPattern + ")$"); err != nil {
			return nil, protocol.Errorf(kerr.InvalidRegularExpression, "the pattern for transactional ids: %v", err)
		}
	}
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
			(longest < 0 || i.Open() && now.Sub(i.Started) > longest) &&
			(pattern == nil || pattern.MatchString(i.ID))
	}, nil
}
