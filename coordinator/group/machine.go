package group

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Machine is the state of one partition of __consumer_offsets. It is not safe
// for concurrent use.
type Machine struct {
	cfg     Config
	topics  Topics
	noted   Topics // of which those that are gone now were looked for
	groups  map[string]*group
	idBytes int   // of all groups' ids
	names   names // of the topics that have committed offsets
	timers  timers
	active  bool

	consumers    consumers // what all consumer groups share
	transactions transactions
	marked       markHistory

	// watching has at least the share groups that a new topic can concern: those with members, and
	// those that read a topic that is not known here yet. nil: they were not looked for yet.
	watching map[*group]struct{}

	memberBytes int // of what all members say of themselves and are assigned

	out Effects

	expiring []string       // groups that are still to be looked at in this round of expiry
	deleted  []deletedTopic // topics that were deleted and may have offsets yet
	commit   []commitTopic  // of the request that is handled

	rebalances uint64 // of classic groups, that completed
}

// New makes an empty machine, for an empty partition. topics are the topics that are
// known now.
func New(cfg Config, topics Topics) *Machine {
	return &Machine{cfg: cfg, topics: topics, noted: topics, groups: map[string]*group{}}
}

// Step handles an event. Its result is valid until the next call. Requests may be stepped
// only while the machine is active.
func (m *Machine) Step(now time.Time, e Event) Effects {
	m.begin()
	m.timers.run(now)
	switch e := e.(type) {
	case *Request:
		m.request(now, e)
	case TopicsChanged:
		m.topicsChanged(now, e.Topics)
	case ShareStates:
		m.shareStates(e)
	case ShareQueues:
		m.shareQueues(e)
	case ShareBegun:
		m.shareBegun(e)
	case Marker:
		m.mark(e)
	case Tick:
	default:
		panic(fmt.Sprintf("coordinator: an event of type %T", e))
	}
	return m.out
}

// Read answers a request that only reads: OffsetFetch, and those that list or describe
// groups. Time does not advance, so there are no records. The machine need not be active.
func (m *Machine) Read(req *Request) Effects {
	m.begin()
	m.request(time.Time{}, req)
	return m.out
}

// ShowTopics sets the topics that Read uses while the machine cannot step. When it can
// step again, it has to get them by TopicsChanged.
func (m *Machine) ShowTopics(topics Topics) { m.topics = topics }

// Activate starts the members' timers. Call it when the node has become the partition's
// leader and all committed records are replayed. Before, no request may be stepped.
// Topics should be the newest.
func (m *Machine) Activate(now time.Time) Effects {
	m.begin()
	m.active = true
	m.consumers.reset()
	m.watching = nil
	m.memberBytes = 0
	for _, id := range m.ids() {
		g := m.groups[id]
		if g.classic != nil {
			m.activateClassic(now, g)
		}
		if g.consumer != nil {
			m.consumerActivate(now, g)
		}
		if g.share != nil {
			m.shareActivate(now, g)
		}
		m.rememberTopics(now, g)
	}
	m.timers.set(timerKey{kind: offsetsTimer}, now.Add(m.cfg.OffsetsCheckInterval), m.expireOffsets)
	return m.out
}

// Active reports whether Activate was called.
func (m *Machine) Active() bool { return m.active }

// Delay postpones all timers, after a time in which the machine was not stepped.
func (m *Machine) Delay(d time.Duration) { m.timers.delay(d) }

// Deadline returns the latest time for the next Step with a Tick. ok is false if there is
// no timer.
func (m *Machine) Deadline() (at time.Time, ok bool) { return m.timers.next() }

func (m *Machine) begin() {
	clear(m.out.Records)
	clear(m.out.Answers)
	clear(m.out.Notes)
	clear(m.out.Begin)
	m.out = Effects{m.out.Records[:0], m.out.Answers[:0], m.out.Notes[:0], m.out.Begin[:0], nil}
}

// ids are those of all groups, in order.
func (m *Machine) ids() []string { return slices.Sorted(maps.Keys(m.groups)) }

// request hands a request to what handles it.
func (m *Machine) request(now time.Time, req *Request) {
	if err := m.ofOtherKind(req.Body); err != nil {
		m.out.Answers = append(m.out.Answers, Answer{Token: req.Token, Refused: err})
		return
	}
	switch body := req.Body.(type) {
	case *kmsg.HeartbeatRequest:
		m.classicHeartbeat(now, req, body)
	case *kmsg.OffsetCommitRequest:
		m.commitOffsets(now, req, body)
	case *kmsg.TxnOffsetCommitRequest:
		m.commitPending(now, req, body)
	case *kmsg.OffsetFetchRequest:
		m.fetchOffsets(req, body)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		m.consumerHeartbeat(now, req, body)
	case *kmsg.JoinGroupRequest:
		m.classicJoin(now, req, body)
	case *kmsg.SyncGroupRequest:
		m.classicSync(now, req, body)
	case *kmsg.LeaveGroupRequest:
		m.classicLeave(now, req, body)
	case *kmsg.OffsetDeleteRequest:
		m.deleteOffsets(req, body)
	case *kmsg.ListGroupsRequest:
		m.listGroups(req, body)
	case *kmsg.DescribeGroupsRequest:
		m.describeGroups(req, body)
	case *kmsg.ConsumerGroupDescribeRequest:
		m.consumerDescribe(req, body)
	case *kmsg.DeleteGroupsRequest:
		m.deleteGroups(req, body)
	case *kmsg.ShareGroupHeartbeatRequest:
		m.shareHeartbeat(now, req, body)
	case *kmsg.ShareGroupDescribeRequest:
		m.shareDescribe(req, body)
	default:
		panic(fmt.Sprintf("coordinator: a request of type %T", req.Body))
	}
}

// topicsChanged takes the newest topics. What followers know of them changes
// nothing: the leader's records say what follows.
func (m *Machine) topicsChanged(now time.Time, topics Topics) {
	before := m.noted
	m.topics, m.noted = topics, topics
	if !m.active {
		return
	}
	history, ok := topics.(TopicHistory)
	onlyAdded := ok && history.OnlyAdded(before)
	if !onlyAdded {
		m.noteDeleted(now, before)
	}
	m.consumerTopicsChanged(now)
	m.shareTopicsChanged(onlyAdded)
}

// record adds to what the step appends.
func (m *Machine) record(key, value []byte) {
	m.out.Records = append(m.out.Records, Record{Key: key, Value: value})
}

// answer answers a request.
func (m *Machine) answer(token any, resp kmsg.Response) {
	m.out.Answers = append(m.out.Answers, Answer{Token: token, Response: resp})
}

// note says what happened.
func (m *Machine) note(g *group, format string, args ...any) {
	m.out.Notes = append(m.out.Notes, Note{g.id, fmt.Sprintf(format, args...)})
}

// message is what a response says beside an error code.
func message(format string, args ...any) *string {
	text := fmt.Sprintf(format, args...)
	return &text
}
