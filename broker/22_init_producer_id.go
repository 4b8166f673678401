package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
)

// InitProducerId (22), versions 0–5.
//
//	1    the client waits out a throttle
//	2    flexible
//	3    the producer's id and epoch so far (KIP-360)
//	4    PRODUCER_FENCED
//	5    TRANSACTION_ABORTABLE (KIP-890)
//
// A producer without a transactional id gets a new id each time, as in Kafka. It raises its
// epoch itself, and asks again when it has used all epochs. One with a transactional id gets
// what its coordinator says.

// initFencedVersion is the first version whose clients know PRODUCER_FENCED.
const initFencedVersion = 4

func (c *conn) initProducerID(ctx context.Context, req *kmsg.InitProducerIDRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.InitProducerIDResponse)
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	p, err := c.srv.newProducer(ctx, req)
	if err != nil {
		c.askElsewhere()
		c.srv.log.Info("a producer got no id", "peer", c.nc.RemoteAddr().String(), "cause", err)
		resp.ErrorCode, _ = protocol.ErrorOf(err)
		return resp
	}
	resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
	return resp
}

func (s *Server) newProducer(ctx context.Context, req *kmsg.InitProducerIDRequest) (transaction.Producer, error) {
	if req.TransactionalID != nil {
		if err := s.transactions.CheckID(*req.TransactionalID); err != nil {
			return transaction.NoProducer, err
		}
	}
	if (req.ProducerID == -1) != (req.ProducerEpoch == -1) {
		return transaction.NoProducer, protocol.Errorf(kerr.InvalidRequest, "producer id %d and epoch %d do not go together", req.ProducerID, req.ProducerEpoch)
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if req.TransactionalID != nil {
		return s.initTransactional(ctx, req)
	}
	id, err := s.node.AllocateProducerID(ctx)
	if err != nil {
		// Clients try again after this error.
		return transaction.NoProducer, protocol.Errorf(kerr.CoordinatorLoadInProgress, "allocate producer id: %v", err)
	}
	return transaction.Producer{ID: id}, nil
}

// initTransactional makes a producer the owner of a transactional id.
func (s *Server) initTransactional(ctx context.Context, req *kmsg.InitProducerIDRequest) (transaction.Producer, error) {
	r := transaction.InitRequest{
		ID: *req.TransactionalID, Timeout: units.Millis(int64(req.TransactionTimeoutMillis)),
		Known: transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
	}
	if r.Known.ID < 0 {
		r.Known = transaction.NoProducer
	}
	answer, err := s.transactions.Ask(ctx, r.ID, func(m *transaction.Machine, now time.Time, t machine.Token, newID int64, out *machine.Effects) {
		r := r // a later step may take it up again
		r.NewID = newID
		m.Init(now, t, r, out)
	})
	if err == kerr.ProducerFenced && req.Version < initFencedVersion {
		err = kerr.InvalidProducerEpoch
	}
	if err == kerr.InvalidTransactionTimeout {
		return transaction.NoProducer, protocol.Errorf(err, "the transaction timeout is %d ms, and transaction.max.timeout.ms is %d", req.TransactionTimeoutMillis, s.host.Settings().Transactions.MaxTimeoutMillis)
	}
	return answer.Producer, coordinators.AsError(err)
}
