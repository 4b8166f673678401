package broker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/lock"
)

// WriteTxnMarkers (27), versions 1 to 2.
//
//	1    flexible
//	2    carries the version of the transaction protocol (KIP-1228)
//
// A marker is the record that ends a transaction in one partition. Only the transaction's
// coordinator knows the outcome, so it asks for markers. An administrator does too, to end a
// transaction that nobody else ends (kafka-transactions.sh abort). That is refused with
// INVALID_TXN_STATE while a coordinator has the transaction open.

func (c *conn) writeTxnMarkers(ctx context.Context, req *kmsg.WriteTxnMarkersRequest) kmsg.Response {
	var turn lock.Mutex // one marker at a time, because each has all coordinators asked
	return c.srv.transactions.WriteMarkers(ctx, req, func(ctx context.Context, m coordinators.Marker) error {
		turn.Lock()
		err := c.srv.transactions.CheckNotOpen(ctx, m)
		turn.Unlock()
		if err != nil {
			c.srv.badInput(c.nc.RemoteAddr().String(), fmt.Sprintf("a marker of producer %d for %s-%d is refused: %v", m.ProducerID, host.Clip(m.Topic), m.Partition, err))
			return err
		}
		return c.srv.transactions.WriteMarker(ctx, m)
	})
}
