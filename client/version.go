package client

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ErrBrokerTooOld means that the broker is older than Fanfold 0.5 and must be upgraded. Workers return it when they
// start, and so do the calls about queues, jobs and schedules. Publishing does not wait for the check, so it only logs
// this error. An error that matches it also matches [errors.ErrUnsupported].
var ErrBrokerTooOld = queuewire.ErrBrokerTooOld

// checkVersion returns ErrBrokerTooOld, or the error of a request that got no response. Only a success is remembered,
// so a client that outlives the upgrade of its brokers starts to work. A success stays true, because no supported
// release can be rolled back to one before 0.5.
func (c *Client) checkVersion(ctx context.Context, to kmsg.Requestor) error {
	if c.versionChecked.Load() {
		return nil
	}
	err := queuewire.CheckBrokerVersion(ctx, to)
	if errors.Is(err, ErrBrokerTooOld) {
		return taggedError{err, errors.ErrUnsupported}
	}
	if err == nil {
		c.versionChecked.Store(true)
	}
	return err
}

// logOldBroker is checkVersion for a publisher. It runs in the background, and ends with Close at the latest.
//
// It starts together with the first message, so it is normally over when that is stored. A later request could be
// waiting for a node that has gone silent, and would delay the producer's search for the new leaders.
func (c *Client) logOldBroker() {
	if err := c.checkVersion(c.producer.Context(), c.producer); errors.Is(err, ErrBrokerTooOld) {
		c.log.Error("messages are published, but the broker may ignore their options", "cause", err)
	}
}
