package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// sharePlan is the share group that consume is a member of.
type sharePlan struct {
	group string
	exit  bool // end when no record is ready
}

// sharePlan checks the flags of share groups; nil means that none is given.
func (f *consumeFlags) sharePlan(changed func(string) bool) (*sharePlan, error) {
	if !changed("share-group") {
		return nil, nil
	}
	if f.shareGroup == "" {
		return nil, usagef("--share-group must not be empty")
	}
	for _, name := range []string{"group", "group-protocol", "assignor", "partition", "from", "to", "rebuild", "isolation"} {
		if changed(name) {
			return nil, usagef("--share-group and --%s cannot be used together", name)
		}
	}
	return &sharePlan{f.shareGroup, f.exit}, nil
}

// readShare reads as a member of a share group: it accepts what it has written, and releases
// the rest.
func (a *app) readShare(ctx context.Context, f *consumeFlags, plan *consumePlan, sink sink) error {
	atOnce := int32(500)
	if plan.count > 0 && plan.count <= 1000 {
		atOnce = 1 // what is taken beyond the count would come later to others
	}
	c, err := a.connect(ctx, kgo.ConsumeTopics(plan.topics...), kgo.ShareGroup(plan.share.group), kgo.ShareMaxRecords(atOnce), kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxBytes(int32(f.fetchMaxBytes)), kgo.FetchMaxWait(min(max(f.maxWait, 10*time.Millisecond), 500*time.Millisecond)))
	if err != nil {
		return err
	}
	defer func() {
		leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveWithin)
		defer cancel()
		// If the broker does not get this request, it removes the member after its time-out.
		_ = c.LeaveGroupContext(leaving)
		c.Close()
	}()
	r := &shareReader{app: a, client: c, plan: plan, sink: &countedSink{sink: sink, meter: newMeter(), most: plan.count}}
	defer a.showReceived(r.sink.meter, plan, f.quiet)()
	return r.run(ctx)
}

type shareReader struct {
	app    *app
	client *admin.Client
	plan   *consumePlan
	sink   *countedSink
}

func (r *shareReader) run(ctx context.Context) error {
	for {
		polling, cancel := context.WithTimeout(ctx, admin.IdleAfter)
		fetches := r.client.PollRecords(polling, 0)
		cancel()
		err := r.take(ctx, fetches.Records())
		switch {
		case errors.Is(err, errEnough):
			return nil
		case err != nil:
			return err
		case ctx.Err() != nil && (r.plan.count > 0 || r.plan.share.exit):
			return admin.ErrInterrupted
		case ctx.Err() != nil:
			return nil
		}
		for _, e := range fetches.Errors() {
			if !errors.Is(e.Err, context.DeadlineExceeded) && !errors.Is(e.Err, context.Canceled) {
				return fmt.Errorf("share group %q: %s", r.plan.share.group, admin.ProtocolText(e.Err, ""))
			}
		}
		if fetches.NumRecords() == 0 && r.plan.share.exit {
			if ready, err := r.ready(ctx); err != nil || !ready {
				return err
			}
		}
	}
}

// take writes records, and acknowledges them once they are written.
func (r *shareReader) take(ctx context.Context, records []*kgo.Record) error {
	written := 0
	var err error
	for _, record := range records {
		err = r.sink.write(record)
		if err == nil || errors.Is(err, errEnough) {
			written++
		}
		if err != nil {
			break
		}
	}
	if flushErr := r.sink.flush(); flushErr != nil {
		err, written = flushErr, 0
	}
	if written > 0 {
		r.client.MarkAcks(kgo.AckAccept, records[:written]...)
	}
	if written < len(records) {
		r.client.MarkAcks(kgo.AckRelease, records[written:]...)
	}
	acknowledging, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.app.timeout)
	defer cancel()
	if ackErr := r.client.FlushAcks(acknowledging); err == nil && ackErr != nil {
		err = fmt.Errorf("acknowledge what was read: %w; it may come again", ackErr)
	}
	return err
}

// ready reports whether any record of the topics is ready for the group. Some brokers do not
// tell. They have had enough time to deliver one.
func (r *shareReader) ready(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, r.app.timeout)
	defer cancel()
	found, err := admin.LookAtGroups(ctx, r.client, r.plan.share.group)
	for _, topic := range r.plan.topics {
		for _, p := range found[admin.Queue{Topic: topic, Group: r.plan.share.group}] {
			if p.Ready != nil && *p.Ready > 0 {
				return true, nil
			}
		}
	}
	return false, err
}
