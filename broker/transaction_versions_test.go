//go:build ci

package broker

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// transactionSample is a request of each key of transaction coordinators, of a producer that
// has no transactional id; nil for other keys.
func transactionSample(key int16, id [16]byte) kmsg.Request {
	partitions := []int32{0, 1}
	switch key {
	case 24:
		r := kmsg.NewPtrAddPartitionsToTxnRequest()
		r.TransactionalID, r.Topics = "sample", []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "sample", Partitions: partitions}}
		r.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{
			TransactionalID: "sample", Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "sample", Partitions: partitions}},
		}}
		return r
	case 25:
		r := kmsg.NewPtrAddOffsetsToTxnRequest()
		r.TransactionalID, r.Group = "sample", "sample"
		return r
	case 26:
		r := kmsg.NewPtrEndTxnRequest()
		r.TransactionalID = "sample"
		return r
	case 27:
		r := kmsg.NewPtrWriteTxnMarkersRequest()
		r.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
			ProducerID: 1, Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "nowhere", Partitions: partitions}},
		}}
		return r
	case 28:
		r := kmsg.NewPtrTxnOffsetCommitRequest()
		r.TransactionalID, r.Group = "sample", "sample"
		r.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "sample", TopicID: id, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{}}}}
		return r
	case 65:
		r := kmsg.NewPtrDescribeTransactionsRequest()
		r.TransactionalIDs = []string{"sample"}
		return r
	case 66:
		return kmsg.NewPtrListTransactionsRequest()
	}
	return nil
}

// transactionErrors are all error codes of an answer to a transactionSample.
func transactionErrors(resp kmsg.Response) (codes []int16) {
	switch r := resp.(type) {
	case *kmsg.AddPartitionsToTxnResponse:
		for _, t := range r.Topics {
			codes = append(codes, t.Partitions[0].ErrorCode, t.Partitions[1].ErrorCode)
		}
		for _, x := range r.Transactions {
			codes = append(codes, x.Topics[0].Partitions[0].ErrorCode, x.Topics[0].Partitions[1].ErrorCode)
		}
	case *kmsg.AddOffsetsToTxnResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.EndTxnResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.WriteTxnMarkersResponse:
		codes = append(codes, r.Markers[0].Topics[0].Partitions[0].ErrorCode, r.Markers[0].Topics[0].Partitions[1].ErrorCode)
	case *kmsg.TxnOffsetCommitResponse:
		codes = append(codes, r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.DescribeTransactionsResponse:
		codes = append(codes, r.TransactionStates[0].ErrorCode)
	case *kmsg.ListTransactionsResponse:
		codes = append(codes, r.ErrorCode)
	}
	return codes
}

// transactionSampleError is what a transactionSample is answered with.
func transactionSampleError(key int16) int16 {
	switch key {
	case 24, 25, 26, 28:
		return kerr.InvalidProducerIDMapping.Code
	case 27:
		return kerr.UnknownTopicOrPartition.Code
	case 65:
		return kerr.TransactionalIDNotFound.Code
	}
	return 0
}
