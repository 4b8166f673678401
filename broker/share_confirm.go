package broker

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/replication"
)

// A share fetch delivers records only if a majority has confirmed this node as their leader, by responding to a
// request that left after the fetch arrived, and only a moment ago.

// raftGroup returns the id of the partition's Raft group.
func (it *shareItem) raftGroup() replication.GroupID {
	return replication.GroupID{Topic: it.sharePartitionKey.topic, Partition: it.number}
}

// confirmEarly is for a fetch that gets the partition's next records. If those are being replicated already, their
// replication is older than the fetch and confirms nothing. So the fetch asks for its confirmation now, and does not
// add that round trip to their commit.
func (f *shareFetchCall) confirmEarly(it *shareItem) {
	if !f.srv.node.replicating(it.raftGroup()) {
		return
	}
	result := make(chan bool, 1)
	it.leads = result
	f.srv.node.Confirm([]replication.GroupID{it.raftGroup()}, func(leads []bool) { result <- leads[0] })
}

// confirm takes records out of the answer if another node may lead their partition by now,
// because its workers may have finished them, if the client may no longer read them, or if they
// are too late for the group's rate.
func (f *shareFetchCall) confirm() {
	var of []replication.GroupID
	var asked []*shareItem
	for i := range f.items {
		it := &f.items[i]
		switch id := it.raftGroup(); {
		case len(it.taken.Deliveries) == 0:
		case it.taken.StoresLocks:
			f.keepIf(it, f.storeLocks(it))
		case f.srv.node.LeadsAlone(id), f.srv.node.confirmedSince(id, f.call.began):
			f.keepIf(it, true)
		case it.leads != nil && time.Since(f.call.began) < raftextra.ConfirmationLasts:
			f.keepIf(it, <-it.leads)
		default:
			of, asked = append(of, id), append(asked, it)
		}
	}
	for i, leads := range f.srv.host.ConfirmLeading(of) {
		f.keepIf(asked[i], leads)
	}
}

// storeLocksWithin bounds how long a response waits for the store of the queue's state.
const storeLocksWithin = 5 * time.Second

// storeLocks reports whether the locks of a partition's records are stored. That also confirms this node as the leader,
// because the store refuses the write once another leader has loaded the state.
func (f *shareFetchCall) storeLocks(it *shareItem) bool {
	ctx, cancel := context.WithTimeout(f.srv.host.Context(), storeLocksWithin)
	defer cancel()
	return it.partition.StoreLease(ctx, f.key.member) == nil
}

// keepIf is confirm for one partition, of which it is known whether this node leads it.
func (f *shareFetchCall) keepIf(it *shareItem, leads bool) {
	err := error(host.ErrOutdated)
	if leads && it.partition.Current() {
		may := f.conn.access()
		err = cmp.Or(may.check(acl.Read, acl.Topic, it.topic.Name), may.check(acl.Read, acl.Group, f.key.group))
		if err == nil && !it.partition.TooLate(&it.taken) {
			return
		}
	}
	f.giveBack(it)
	it.err = err
}
