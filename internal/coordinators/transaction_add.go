package coordinators

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// AddToTransactions answers AddPartitionsToTxn in the versions that brokers send, with several
// transactions.
func (t *Transactions) AddToTransactions(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) *kmsg.AddPartitionsToTxnResponse {
	resp := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	resp.Transactions = make([]kmsg.AddPartitionsToTxnResponseTransaction, len(req.Transactions))
	var all sync.WaitGroup
	for i := range req.Transactions {
		all.Go(func() { t.addToOne(ctx, &req.Transactions[i], &resp.Transactions[i], i >= mostJoins) })
	}
	all.Wait()
	return resp
}

// AddForClient adds partitions to a client's own transaction. It returns a function that gives the
// error code of each. knowsFenced is as in FencedCode.
func (t *Transactions) AddForClient(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction, knowsFenced bool) func(topic string, partition int32) int16 {
	return t.addToTransaction(ctx, asked, true, knowsFenced)
}

// addToOne answers for one of several transactions.
func (t *Transactions) addToOne(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction, out *kmsg.AddPartitionsToTxnResponseTransaction, refused bool) {
	out.TransactionalID = asked.TransactionalID
	result := func(string, int32) int16 { return kerr.InvalidRequest.Code }
	if !refused {
		result = t.addToTransaction(ctx, asked, false, true)
	}
	for _, named := range asked.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTransactionTopic{Topic: named.Topic}
		for _, p := range named.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTransactionTopicPartition{
				Partition: p, ErrorCode: result(named.Topic, p),
			})
		}
		out.Topics = append(out.Topics, topic)
	}
}

// addToTransaction adds partitions to one transaction, or looks whether they are in it. It
// returns a function that gives the error code of each.
func (t *Transactions) addToTransaction(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction, fromClient, knowsFenced bool) func(topic string, partition int32) int16 {
	all := func(code int16) func(string, int32) int16 { return func(string, int32) int16 { return code } }
	if err := t.CheckID(asked.TransactionalID); err != nil {
		code, _ := protocol.ErrorOf(err)
		return all(code)
	}
	r := transaction.AddRequest{
		ID: asked.TransactionalID, Producer: transaction.Producer{ID: asked.ProducerID, Epoch: asked.ProducerEpoch},
		Wait: concurrentShort, // other transactions of the request wait too
	}
	if !fromClient {
		r.Version = 2
	}
	refused := map[transaction.Partition]int16{}
	image, lags := t.imageFor(ctx, asked)
	if lags != nil {
		return all(kerr.CoordinatorLoadInProgress.Code)
	}
	for _, named := range asked.Topics {
		for _, number := range named.Partitions {
			p := transaction.Partition{Topic: named.Topic, Number: number}
			if topic := image.Topic(named.Topic); topic == nil || number < 0 || int(number) >= len(topic.Partitions) {
				refused[p] = kerr.UnknownTopicOrPartition.Code
			} else if host.IsInternalTopic(named.Topic) && fromClient {
				refused[p] = kerr.TopicAuthorizationFailed.Code
			}
			r.Partitions = append(r.Partitions, p)
		}
	}
	if len(refused) > 0 && !asked.VerifyOnly {
		return func(topic string, partition int32) int16 {
			if code := refused[transaction.Partition{Topic: topic, Number: partition}]; code != 0 {
				return code
			}
			return kerr.OperationNotAttempted.Code
		}
	}
	switch {
	case fromClient:
		return all(FencedCode(t.JoinNext(ctx, r), knowsFenced))
	case !asked.VerifyOnly:
		return all(FencedCode(t.join(ctx, r, true), true))
	}
	missing, err := t.missing(ctx, r)
	if err != nil {
		return all(err.Code)
	}
	return func(topic string, partition int32) int16 {
		if missing[transaction.Partition{Topic: topic, Number: partition}] {
			return kerr.TransactionAbortable.Code
		}
		return 0
	}
}

// tagJoinTopicID is a tag of a topic in AddPartitionsToTxn between nodes: its id. Transactions name
// topics by name. A coordinator that knew an earlier topic of that name would write the marker there.
const tagJoinTopicID = 10000

// imageFor returns metadata that is not older than that of the node which asks about a transaction,
// as far as its topics go.
func (t *Transactions) imageFor(ctx context.Context, asked *kmsg.AddPartitionsToTxnRequestTransaction) (*cluster.Image, error) {
	image, lags := t.node.Image(), false
	for i := range asked.Topics {
		known := image.Topic(asked.Topics[i].Topic)
		asked.Topics[i].UnknownTags.Each(func(tag uint32, id []byte) {
			lags = lags || tag == tagJoinTopicID && (known == nil || !bytes.Equal(known.ID[:], id))
		})
	}
	if lags {
		return t.host.CurrentImage(ctx)
	}
	return image, nil
}

// join adds partitions to a transaction that this node coordinates, or only looks whether they
// are in it.
func (t *Transactions) join(ctx context.Context, r transaction.AddRequest, add bool) *kerr.Error {
	if add {
		_, err := t.Ask(ctx, r.ID, func(m *transaction.Machine, now time.Time, token machine.Token, _ int64, out *machine.Effects) {
			m.Add(now, token, r, out)
		})
		return err
	}
	missing, err := t.missing(ctx, r)
	if err == nil && len(missing) > 0 {
		return kerr.TransactionAbortable
	}
	return err
}

// JoinNext is join for clients that add partitions before they write. It waits until the
// producer's previous transaction has ended.
func (t *Transactions) JoinNext(ctx context.Context, r transaction.AddRequest) *kerr.Error {
	r.Wait = concurrentMost
	err, _ := AfterPrevious(ctx, func() error { return AsError(t.join(ctx, r, true)) }).(*kerr.Error)
	return err
}

// missing returns which partitions are not in a transaction that this node coordinates.
func (t *Transactions) missing(ctx context.Context, r transaction.AddRequest) (map[transaction.Partition]bool, *kerr.Error) {
	// It is a read, so a node that was replaced as the coordinator without knowing does not answer.
	got, err := Await(ctx, func(token machine.Token) {
		t.Shards.Submit(r.ID, shard.Request[*transaction.Machine]{Token: token, Read: func(m *transaction.Machine, out *machine.Effects) { m.Verify(token, r, out) }})
	})
	if err != nil {
		return nil, err
	}
	answer, missing := got.(transaction.Answer), map[transaction.Partition]bool{}
	for _, p := range answer.Missing {
		missing[p] = true
	}
	return missing, answer.Err
}
