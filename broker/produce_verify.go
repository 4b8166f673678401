package broker

import (
	"context"
	"slices"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/partition"
)

const (
	produceAbortableVersion = 11 // the first whose clients know TRANSACTION_ABORTABLE
	produceAddsVersion      = 12 // the first with which partitions join a transaction by themselves
)

// TransactionalID returns the transactional id that the request names
// (partition.TransactionSink).
func (p *produceCall) TransactionalID() string {
	if id := p.request.TransactionalID; id != nil {
		return *id
	}
	return ""
}

// partitionQuestion is what a partition wants to know before it takes a batch.
type partitionQuestion struct {
	*partition.Verification
	of transaction.Partition
}

// Verify notes that a partition asks whether it is in the transaction of a batch
// (partition.TransactionSink).
func (p *produceCall) Verify(tag int, v *partition.Verification) {
	q := partitionQuestion{v, transaction.Partition{Number: p.results[tag].Index}}
	for i, n := 0, tag; i < len(p.topics); i++ {
		if n -= len(p.answer.Topics[i].Partitions); n < 0 {
			q.of.Topic = p.topics[i].Name
			break
		}
	}
	v.FromZero = p.version >= produceAddsVersion
	p.questions = append(p.questions, q)
}

// verify asks the coordinator what the partitions want to know. All partitions that a producer
// begins to write to join its transaction together: that is one write instead of one for each.
func (p *produceCall) verify() {
	for len(p.questions) > 0 {
		first := p.questions[0]
		n := 1
		for p.version >= produceAddsVersion && n < len(p.questions) && p.questions[n].ProducerID == first.ProducerID && p.questions[n].ProducerEpoch == first.ProducerEpoch {
			n++
		}
		asked := slices.Clone(p.questions[:n])
		p.questions = p.questions[n:]
		q := coordinators.Question{
			Verifier: p.srv.verifier, ID: p.TransactionalID(),
			Add: p.version >= produceAddsVersion, KnowsAbortable: p.version >= produceAbortableVersion,
		}
		for _, one := range asked {
			q.Of = append(q.Of, one.of)
		}
		ctx, cancel := context.WithDeadline(p.conn.ctx, p.deadline)
		p.srv.host.Go(func() {
			defer cancel()
			err := q.Ask(ctx, transaction.Producer{ID: first.ProducerID, Epoch: first.ProducerEpoch})
			for _, one := range asked {
				one.Done(err)
			}
		})
	}
	p.questions = nil
}
