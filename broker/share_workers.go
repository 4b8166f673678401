package broker

import (
	"cmp"
	"strings"
	"sync/atomic"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/register"
)

// shareListing is how the register of workers lists the member of a session.
type shareListing struct {
	// most is the largest number of records that it has asked for, and current says that the register has
	// all its topics. A fetch that changes neither needs no lock.
	most    atomic.Int32
	current atomic.Bool
	name    atomic.Pointer[string] // in the histories of jobs

	// The session's lock guards the rest.
	since         int64
	host, program string // as the request that opened the session told them
	leaves        map[cluster.TopicID]func()
}

func (l *shareListing) workerName() string {
	if name := l.name.Load(); name != nil {
		return *name
	}
	return ""
}

// unlist takes the member from the register. The caller holds the session's lock.
func (l *shareListing) unlist() {
	for _, leave := range l.leaves {
		leave()
	}
	l.leaves = nil
}

// list enters the member in the register, for the topics that it may read here.
func (f *shareFetchCall) list() {
	n, l := f.session, &f.session.listing
	if l.current.Load() && f.request.MaxRecords <= l.most.Load() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closed {
		return
	}
	l.most.Store(max(l.most.Load(), f.request.MaxRecords))
	l.since = cmp.Or(l.since, f.srv.host.Now().UnixMilli())
	if f.request.ShareSessionEpoch == epochInitial {
		host, program := queuewire.ProgramOf(&f.request.UnknownTags)
		l.host = strings.Clone(register.CleanName(host))
		l.program = strings.Clone(register.CleanName(program))
	}
	member := register.Worker{
		ID: n.key.member, Protocol: queuewire.Kafka, User: f.conn.principal.Name, Address: f.conn.nc.RemoteAddr().String(),
		Name: strings.Clone(register.CleanName(f.call.header.ClientID)), Prefetch: int(l.most.Load()), Since: l.since,
		Host: l.host, Program: l.program,
	}
	name := member.Label()
	if member.Host == "" {
		name += " at " + member.Address
	}
	l.name.Store(new(queuewire.ClipMiddle(name, queuewire.MaxWorkerBytes)))
	leaves, all := map[cluster.TopicID]func(){}, true
	for i := range f.items {
		switch it := &f.items[i]; {
		case !it.read:
		case it.err != nil:
			all = false
		case leaves[it.topic.ID] == nil:
			leaves[it.topic.ID] = f.srv.queues.Register.Join(register.Queue{Group: n.key.group, Topic: it.topic.ID}, member)
		}
	}
	l.unlist()
	l.leaves = leaves
	l.current.Store(all)
}
