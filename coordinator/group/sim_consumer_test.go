package group

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Members of consumer groups: of the consumer protocol, and of the classic one
// with real metadata, which change from the one to the other as they are
// restarted. What must hold: as long as the coordinator takes one for a member,
// it believes to have no partition but those that the coordinator knows it to
// have; and of these each has one owner. But a static member of a classic group that
// missed a generation stays in it, and keeps what it had until it hears of that.

func init() {
	simKinds = append(simKinds, addMovers)
	simChecks = append(simChecks, checkConsumer)
	simDurable = append(simDurable, consumerDurable)
}

// mover is a consumer that may be restarted with the other protocol.
type mover struct {
	w        *world
	client   Client
	group    string
	instance *string
	rack     *string
	topics   []string
	regex    string
	starts   int
	classic  bool
	eager    bool
	fixed    bool // it behaves from now on

	id      string
	epoch   int32 // or generation
	owned   map[[16]byte]map[int32]bool
	told    map[[16]byte]map[int32]bool // what it is to have; nil: nothing new
	unsure  bool                        // an answer was lost: the next request says everything
	phase   clientState                 // of a classic one
	joined  []kmsg.JoinGroupResponseMember
	missed  bool // a generation of a classic group, and has not heard of it
	version int16
}

func addMovers(w *world) {
	w.groups = append(w.groups, "mixed", "modern")
	for i := range 12 {
		c := &mover{
			w:      w,
			client: Client{ID: fmt.Sprintf("m%d", i), Host: "/127.0.0.2"},
			group:  w.groups[3+i%2],
		}
		if i%4 == 0 {
			id := fmt.Sprintf("i%d", i/8)
			c.instance = &id
		}
		if i%3 == 0 {
			rack := []string{"a", "b"}[i/3%2]
			c.rack = &rack
		}
		c.restart()
		w.actors = append(w.actors, c)
	}
}

// restart is a crash, or a stop, and a start: maybe with the other protocol.
func (c *mover) restart() {
	c.starts++
	c.id, c.epoch, c.told, c.unsure, c.missed, c.phase = "", 0, nil, false, false, clientOut
	c.owned = map[[16]byte]map[int32]bool{}
	c.classic = c.group == "mixed" && c.w.rand.IntN(2) == 0
	c.eager = c.w.rand.IntN(2) == 0
	c.version = int16(c.w.rand.IntN(10))
	if c.instance != nil {
		c.version = max(c.version, 5)
	}
	if !c.classic {
		c.id = fmt.Sprintf("%s-%d", c.client.ID, c.starts)
	}
	c.resubscribe()
}

func (c *mover) resubscribe() {
	c.topics, c.regex = []string{c.w.anyTopic(), "views"}, ""
	if !c.classic && c.w.rand.IntN(4) == 0 {
		c.regex = []string{"(clicks|sales)", "s.*", "nothing"}[c.w.rand.IntN(3)]
	}
}

func (c *mover) act() {
	if !c.fixed {
		switch n := c.w.rand.IntN(200); {
		case n < 2:
			c.restart()
			return
		case n < 4:
			c.mischief()
			return
		case n < 10:
			c.w.commit(c.client, c.group, c.id, c.instance, c.epoch, int16(8+c.w.rand.IntN(3)))
			return
		case n < 12:
			c.leave()
			return
		case n < 14:
			c.describe()
			return
		case n < 16 && !c.classic && c.epoch > 0:
			c.resubscribe()
			c.unsure = true
		}
	}
	if c.classic {
		c.actClassic()
		return
	}
	if c.told != nil && c.w.rand.IntN(3) > 0 {
		c.obey()
	}
	c.beat()
}

// mischief is what no member should send: nothing of it may harm others.
func (c *mover) mischief() {
	body := c.heartbeat()
	body.MemberEpoch += int32(c.w.rand.IntN(7)) - 3
	body.Topics = nil
	if c.w.rand.IntN(3) == 0 {
		bad := "("
		body.SubscribedTopicRegex = &bad
	}
	switch body.MemberEpoch {
	case c.epoch, joinEpoch, staticLeaveEpoch: // these it may do
		return
	}
	body.MemberID = cmp.Or(body.MemberID, "nobody")
	c.w.ask(c.client, body, c.group, func(kmsg.Response) {})
}

func (c *mover) describe() {
	body := kmsg.NewPtrConsumerGroupDescribeRequest()
	body.Version = 1
	body.Groups = []string{c.group}
	c.w.ask(c.client, body, c.group, func(kmsg.Response) {})
}

// obey gives up what it is not told to have, and takes what it is.
func (c *mover) obey() {
	c.owned, c.told = c.told, nil
}

func (c *mover) ownedTopics() []kmsg.ConsumerGroupHeartbeatRequestTopic {
	out := []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, id := range slices.SortedFunc(maps.Keys(c.owned), compareIDs) {
		t := kmsg.NewConsumerGroupHeartbeatRequestTopic()
		t.TopicID, t.Partitions = id, slices.Sorted(maps.Keys(c.owned[id]))
		out = append(out, t)
	}
	return out
}

func (c *mover) heartbeat() *kmsg.ConsumerGroupHeartbeatRequest {
	body := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	body.Version = 1
	body.Group, body.MemberID, body.InstanceID, body.MemberEpoch = c.group, c.id, c.instance, c.epoch
	if c.epoch == 0 {
		c.owned, c.told = map[[16]byte]map[int32]bool{}, nil
	}
	if c.epoch == 0 || c.unsure {
		if c.unsure {
			c.told = nil // it does not go on with what it may have misunderstood
		}
		body.RebalanceTimeoutMillis = 1000 * int32(5+c.w.rand.IntN(60))
		body.SubscribedTopicNames = c.topics
		body.SubscribedTopicRegex = &c.regex
		body.RackID = c.rack
		body.Topics = c.ownedTopics()
	} else if c.told == nil {
		body.Topics = c.ownedTopics()
	}
	return body
}

func (c *mover) beat() {
	c.unsure = c.unsure || c.w.rand.IntN(100) == 0
	body := c.heartbeat()
	c.unsure = true // until there is an answer
	starts := c.starts
	send := c.w.send
	if c.fixed {
		send = c.w.ask
	}
	send(c.client, body, c.group, func(r kmsg.Response) {
		if c.starts != starts {
			return
		}
		c.unsure = false
		resp := r.(*kmsg.ConsumerGroupHeartbeatResponse)
		switch resp.ErrorCode {
		case 0:
			if resp.MemberEpoch < c.epoch {
				c.w.fail("%s: the epoch goes back from %d to %d", c.client.ID, c.epoch, resp.MemberEpoch)
			}
			c.epoch = resp.MemberEpoch
			if resp.Assignment != nil {
				c.told = map[[16]byte]map[int32]bool{}
				for _, t := range resp.Assignment.Topics {
					c.told[t.TopicID] = setOf(t.Partitions)
				}
			}
		case kerr.UnknownServerError.Code, kerr.InvalidRequest.Code, kerr.UnsupportedVersion.Code:
			c.w.fail("%s: %v %s", c.client.ID, kerr.ErrorForCode(resp.ErrorCode), *resp.ErrorMessage)
		default:
			c.epoch, c.owned, c.told = 0, map[[16]byte]map[int32]bool{}, nil
		}
	})
}

func setOf(partitions []int32) map[int32]bool {
	set := map[int32]bool{}
	for _, p := range partitions {
		set[p] = true
	}
	return set
}

func (c *mover) leave() {
	if c.id == "" || c.epoch <= 0 {
		return
	}
	c.owned, c.told = map[[16]byte]map[int32]bool{}, nil
	if c.classic {
		body := kmsg.NewPtrLeaveGroupRequest()
		body.Version, body.Group = 5, c.group
		body.Members = []kmsg.LeaveGroupRequestMember{{MemberID: c.id, InstanceID: c.instance}}
		c.w.ask(c.client, body, c.group, func(kmsg.Response) {})
	} else {
		c.epoch = leaveEpoch
		if c.instance != nil && c.w.rand.IntN(2) == 0 {
			c.epoch = staticLeaveEpoch
		}
		c.unsure = false
		c.w.ask(c.client, c.heartbeat(), c.group, func(kmsg.Response) {})
	}
	c.restart()
}

// actClassic is a classic consumer's next request.
func (c *mover) actClassic() {
	switch c.phase {
	case clientOut:
		c.join()
	case clientJoined:
		c.sync()
	case clientJoining, clientSyncing:
		if c.w.rand.IntN(30) == 0 {
			c.lose() // it does not wait for so long
		}
	case clientStable:
		c.classicHeartbeat()
	}
}

// lose forgets what it has, and joins anew.
func (c *mover) lose() {
	c.owned, c.missed, c.phase = map[[16]byte]map[int32]bool{}, false, clientOut
}

func (c *mover) wait(phase clientState, done func(kmsg.Response)) func(kmsg.Response) {
	c.phase = phase
	starts := c.starts
	return func(r kmsg.Response) {
		if c.starts == starts && c.phase == phase {
			done(r)
		}
	}
}

func (c *mover) join() {
	body := kmsg.NewPtrJoinGroupRequest()
	body.Version = c.version
	body.Group, body.MemberID, body.InstanceID = c.group, c.id, c.instance
	body.SessionTimeoutMillis = int32(6000 + c.w.rand.IntN(40_000))
	body.RebalanceTimeoutMillis = int32(10_000 + c.w.rand.IntN(60_000))
	body.ProtocolType = "consumer"
	metadata := kmsg.NewConsumerMemberMetadata()
	metadata.Version, metadata.Topics, metadata.Generation, metadata.Rack = 3, c.topics, c.epoch, c.rack
	if c.eager {
		c.owned = map[[16]byte]map[int32]bool{}
	}
	for _, t := range c.ownedTopics() {
		if topic, ok := c.w.topics.TopicByID(t.TopicID); ok {
			metadata.OwnedPartitions = append(metadata.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: topic.Name, Partitions: t.Partitions})
		}
	}
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name, p.Metadata = "cooperative", metadata.AppendTo(nil)
	body.Protocols = append(body.Protocols, p)
	send := c.w.send
	if c.fixed {
		send = func(from Client, body kmsg.Request, group string, done func(kmsg.Response)) {
			c.w.step(from, body, group, done)
		}
	}
	send(c.client, body, c.group, c.wait(clientJoining, func(r kmsg.Response) {
		resp := r.(*kmsg.JoinGroupResponse)
		c.phase = clientOut
		switch resp.ErrorCode {
		case 0:
			c.missed, c.phase = false, clientJoined
			c.id, c.epoch, c.joined = resp.MemberID, resp.Generation, resp.Members
			if resp.SkipAssignment {
				c.joined = nil
			}
		case kerr.MemberIDRequired.Code:
			c.id = resp.MemberID
		case kerr.RebalanceInProgress.Code, kerr.NotCoordinator.Code:
		case kerr.UnknownServerError.Code, kerr.InvalidRequest.Code:
			c.w.fail("%s: %v", c.client.ID, kerr.ErrorForCode(resp.ErrorCode))
		default:
			c.id = ""
			c.lose()
		}
	}))
}

func (c *mover) sync() {
	body := kmsg.NewPtrSyncGroupRequest()
	body.Version, body.Group, body.MemberID, body.InstanceID, body.Generation = 5, c.group, c.id, c.instance, c.epoch
	if len(c.joined) > 0 {
		body.GroupAssignment = c.lead()
	}
	send := c.w.send
	if c.fixed {
		send = func(from Client, body kmsg.Request, group string, done func(kmsg.Response)) {
			c.w.step(from, body, group, done)
		}
	}
	send(c.client, body, c.group, c.wait(clientSyncing, func(r kmsg.Response) {
		resp := r.(*kmsg.SyncGroupResponse)
		switch resp.ErrorCode {
		case 0:
			c.phase = clientStable
			topics, _, err := parseAssignment(resp.MemberAssignment)
			if err != nil && len(resp.MemberAssignment) > 0 {
				c.w.fail("%s: assignment %q", c.client.ID, resp.MemberAssignment)
			}
			c.owned = map[[16]byte]map[int32]bool{}
			for _, t := range topics {
				if topic, ok := c.w.topics.Topic(t.topic); ok {
					c.owned[topic.ID] = setOf(t.partitions)
				}
			}
		case kerr.RebalanceInProgress.Code, kerr.NotCoordinator.Code:
			c.phase = clientOut
		default:
			c.id = ""
			c.lose()
		}
	}))
}

// lead assigns as a cooperative leader does: what members say that they have
// stays with them, what nobody has goes to one after the other.
func (c *mover) lead() []kmsg.SyncGroupRequestGroupAssignment {
	shares := make([]map[string][]int32, len(c.joined))
	taken := map[string]map[int32]bool{}
	var subscribed []map[string]bool
	give := func(i int, topic string, p int32) {
		if taken[topic] == nil {
			taken[topic] = map[int32]bool{}
		}
		if !taken[topic][p] {
			taken[topic][p] = true
			shares[i][topic] = append(shares[i][topic], p)
		}
	}
	for i, member := range c.joined {
		shares[i] = map[string][]int32{}
		said, err := parseSubscription(member.ProtocolMetadata)
		if err != nil {
			c.w.fail("%s leads members with metadata %q", c.client.ID, member.ProtocolMetadata)
		}
		topics := map[string]bool{}
		for _, t := range said.topics {
			topics[t] = true
		}
		subscribed = append(subscribed, topics)
		for _, o := range said.owned {
			for _, p := range o.partitions {
				if topics[o.topic] {
					give(i, o.topic, p)
				}
			}
		}
	}
	turn := 0
	for _, name := range slices.Sorted(maps.Keys(c.w.topics)) {
		for p := range c.w.topics[name].Partitions() {
			for range c.joined {
				if turn++; subscribed[turn%len(c.joined)][name] {
					give(turn%len(c.joined), name, p)
					break
				}
			}
		}
	}
	var out []kmsg.SyncGroupRequestGroupAssignment
	for i, member := range c.joined {
		var topics []namedPartitions
		for _, name := range slices.Sorted(maps.Keys(shares[i])) {
			topics = append(topics, namedPartitions{name, shares[i][name]})
		}
		a := kmsg.NewSyncGroupRequestGroupAssignment()
		a.MemberID, a.MemberAssignment = member.MemberID, appendAssignment(nil, 3, topics)
		out = append(out, a)
	}
	return out
}

func (c *mover) classicHeartbeat() {
	body := kmsg.NewPtrHeartbeatRequest()
	body.Version, body.Group, body.MemberID, body.InstanceID, body.Generation = 4, c.group, c.id, c.instance, c.epoch
	c.w.ask(c.client, body, c.group, func(r kmsg.Response) {
		c.missed = false
		switch code := r.(*kmsg.HeartbeatResponse).ErrorCode; code {
		case 0:
		case kerr.RebalanceInProgress.Code:
			c.phase = clientOut
		case kerr.IllegalGeneration.Code:
			c.lose()
		default:
			c.id = ""
			c.lose()
		}
	})
}
