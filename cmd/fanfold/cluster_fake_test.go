//go:build ci || processes

package main

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/risk"
)

// scriptedCluster answers the requests of the cluster verbs out of plain data,
// as several nodes at addresses of their own.
type scriptedCluster struct {
	t    *testing.T
	done sync.WaitGroup

	sync.Mutex
	nodes      map[int32]*scriptedNode
	leader     int32 // of the metadata
	voters     []int32
	partitions map[admin.TopicPartition]*scriptedPartition
	configs    map[string]map[string]string         // by topic
	without    []kmsg.Key                           // requests that are not served
	refuse     map[admin.TopicPartition]*kerr.Error // moves
	step       func()                               // before each ListPartitionReassignments; nil: nothing
	elections  int                                  // so many requests for moves or removals fail, because the metadata has no leader
	mute       int32                                // the node that removes another, and gives no answer

	asked   []kmsg.Key // what changed something, in order
	elected []string   // topics of elections, in order
}

type scriptedNode struct {
	listener net.Listener
	conns    []net.Conn
	down     bool
	removed  bool
	rack     string
	free     int64
	draining bool
	slow     bool // it answers the others late, and so finds all of them late
	noSeeds  bool
	silent   bool // its configs and disk are not told
}

type scriptedPartition struct {
	replicas, isr []int32
	leader        int32
	standsIn      bool // the leader: it knows of none
	returns       bool // its leader, when it was looked at once
	stillLed      bool // the first that is asked to elect another still knows of a leader
	adding        []int32
	removing      []int32
	late          []int32 // its replicas before a move that only node 1 knows to have ended
	sizes         map[int32]int64
	ends          map[int32]int64 // end offsets
	caught        map[int32]int64 // Unix milliseconds
	catchUps      map[int32]risk.Progress
}

// newScripted starts nodes 1 to n, and makes them the default of the program.
func newScripted(t *testing.T, n int) *scriptedCluster {
	t.Helper()
	s := &scriptedCluster{t: t, nodes: map[int32]*scriptedNode{}, leader: 1, partitions: map[admin.TopicPartition]*scriptedPartition{},
		configs: map[string]map[string]string{}, refuse: map[admin.TopicPartition]*kerr.Error{}}
	var addresses []string
	for id := int32(1); id <= int32(n); id++ {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		node := &scriptedNode{listener: listener, free: 50 << 30}
		s.nodes[id] = node
		if id <= 3 {
			s.voters = append(s.voters, id)
		}
		addresses = append(addresses, listener.Addr().String())
		s.done.Go(func() { s.accept(id, node) })
	}
	t.Cleanup(s.close)
	useBrokers(t, strings.Join(addresses, ","))
	return s
}

func (s *scriptedCluster) close() {
	s.Lock()
	for _, n := range s.nodes {
		n.stop()
	}
	s.Unlock()
	s.done.Wait()
}

func (n *scriptedNode) stop() {
	n.down = true
	n.listener.Close()
	for _, conn := range n.conns {
		conn.Close()
	}
}

// kill takes a node down, with all leaderships going to the next in sync.
func (s *scriptedCluster) kill(id int32) {
	s.Lock()
	defer s.Unlock()
	s.nodes[id].stop()
	for _, p := range s.partitions {
		p.isr = minus(p.isr, []int32{id})
		if len(p.isr) <= len(p.replicas)/2 {
			p.leader = -1
		} else if p.leader == id {
			p.leader = p.isr[0]
		}
	}
}

// topic adds a topic whose partitions have these replicas, in sync.
func (s *scriptedCluster) topic(name string, size int64, assignment ...[]int32) {
	s.Lock()
	defer s.Unlock()
	s.configs[name] = map[string]string{"min.insync.replicas": "2", "flush.messages": "1"}
	for number, replicas := range assignment {
		p := &scriptedPartition{replicas: replicas, isr: slices.Clone(replicas), leader: replicas[0],
			sizes: map[int32]int64{}, ends: map[int32]int64{}, caught: map[int32]int64{}}
		for _, id := range replicas {
			p.sizes[id], p.ends[id], p.caught[id] = size, 1000, 1_700_000_000_000
		}
		s.partitions[admin.TopicPartition{Topic: name, Partition: int32(number)}] = p
	}
}

func (s *scriptedCluster) accept(id int32, node *scriptedNode) {
	for {
		conn, err := node.listener.Accept()
		if err != nil {
			return
		}
		s.Lock()
		if node.conns = append(node.conns, conn); node.down {
			conn.Close()
		}
		s.Unlock()
		s.done.Go(func() {
			defer conn.Close()
			for s.serveOne(id, conn) == nil {
			}
		})
	}
}

// serveOne reads one request and writes its answer.
func (s *scriptedCluster) serveOne(id int32, conn net.Conn) error {
	var size [4]byte
	if _, err := io.ReadFull(conn, size[:]); err != nil {
		return err
	}
	frame := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(conn, frame); err != nil {
		return err
	}
	r := kbin.Reader{Src: frame}
	key, version, correlation := r.Int16(), r.Int16(), r.Int32()
	r.NullableString() // the client's id
	req := kmsg.RequestForKey(key)
	req.SetVersion(version)
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	if err := req.ReadFrom(r.Src); err != nil {
		s.t.Errorf("%T, version %d: %v", req, version, err)
		return err
	}
	if key == int16(kmsg.ApiVersions) {
		req.SetVersion(min(version, 4))
	}
	s.Lock()
	resp := s.answer(id, req)
	mute := s.mute
	s.Unlock()
	if r, ok := req.(*kmsg.UnregisterBrokerRequest); ok && (r.BrokerID == id || mute == id) {
		return errors.New("the node ends before it answers")
	}
	if resp == nil {
		s.t.Errorf("nobody answers %T", req)
		return errors.New("no answer")
	}
	out := binary.BigEndian.AppendUint32(make([]byte, 4), uint32(correlation))
	if resp.IsFlexible() && key != int16(kmsg.ApiVersions) {
		out = append(out, 0)
	}
	out = resp.AppendTo(out)
	binary.BigEndian.PutUint32(out, uint32(len(out)-4))
	_, err := conn.Write(out)
	return err
}

// servedByScript are the requests that are answered, with their highest versions.
var servedByScript = map[kmsg.Key]int16{
	kmsg.ApiVersions: 4, kmsg.Metadata: 12, kmsg.ListOffsets: 7, kmsg.DescribeConfigs: 4, kmsg.IncrementalAlterConfigs: 1, kmsg.DescribeLogDirs: 4, kmsg.ElectLeaders: 2,
	kmsg.AlterPartitionAssignments: 1, kmsg.ListPartitionReassignments: 0, kmsg.DescribeQuorum: 2, kmsg.DescribeCluster: 2, kmsg.UnregisterBroker: 0,
}

func (s *scriptedCluster) answer(id int32, kreq kmsg.Request) kmsg.Response {
	switch req := kreq.(type) {
	case *kmsg.ApiVersionsRequest:
		resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
		if req.ClientSoftwareName == "" || req.ClientSoftwareVersion == "" {
			resp.ErrorCode = kerr.InvalidRequest.Code
		}
		for key, most := range servedByScript {
			if !slices.Contains(s.without, key) {
				resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: most})
			}
		}
		return resp
	case *kmsg.MetadataRequest:
		return s.metadata(id, req)
	case *kmsg.DescribeClusterRequest:
		return s.describeCluster(id, req)
	case *kmsg.DescribeConfigsRequest:
		return s.describeConfigs(id, req)
	case *kmsg.DescribeLogDirsRequest:
		return s.logDirs(id, req)
	case *kmsg.ListPartitionReassignmentsRequest:
		return s.listMoves(id, req)
	case *kmsg.DescribeQuorumRequest:
		return s.quorum(req)
	case *kmsg.ListOffsetsRequest:
		return s.offsets(req)
	}
	s.asked = append(s.asked, kmsg.Key(kreq.Key()))
	if r, ok := kreq.(kmsg.TimeoutRequest); ok && r.Timeout() >= 30_000 {
		s.t.Errorf("%T: the broker may try for %d ms, as long as its answer is waited for", kreq, r.Timeout())
	}
	switch req := kreq.(type) {
	case *kmsg.AlterPartitionAssignmentsRequest:
		return s.move(req)
	case *kmsg.IncrementalAlterConfigsRequest:
		return s.alterConfigs(req)
	case *kmsg.UnregisterBrokerRequest:
		resp := req.ResponseKind().(*kmsg.UnregisterBrokerResponse)
		if s.nodes[req.BrokerID].removed {
			resp.ErrorCode = kerr.BrokerIDNotRegistered.Code
		}
		s.nodes[req.BrokerID].removed = true
		if s.elections > 0 { // the outcome is unknown to the client
			s.elections--
			resp.ErrorCode = kerr.NotController.Code
		}
		return resp
	case *kmsg.ElectLeadersRequest:
		return s.elect(req)
	}
	return nil
}

func (s *scriptedCluster) metadata(asked int32, req *kmsg.MetadataRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	cluster := "a-cluster"
	resp.ClusterID, resp.ControllerID = &cluster, s.leader
	for id, n := range s.nodes {
		if !n.down && !n.removed {
			host, port := splitAddress(n.listener.Addr().String())
			resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: id, Host: host, Port: port, Rack: &n.rack})
		}
	}
	for name := range s.configs {
		if req.Topics != nil && !slices.ContainsFunc(req.Topics, func(t kmsg.MetadataRequestTopic) bool { return *t.Topic == name }) {
			continue
		}
		t := kmsg.NewMetadataResponseTopic()
		t.Topic, t.IsInternal = &name, strings.HasPrefix(name, "__")
		for at, p := range s.partitions {
			if at.Topic == name {
				d := kmsg.MetadataResponseTopicPartition{Partition: at.Partition, Leader: p.leader, Replicas: p.replicas, ISR: p.isr}
				if p.late != nil && asked != 1 {
					d.Replicas = p.late
				}
				for _, id := range p.replicas {
					if s.nodes[id].down {
						d.OfflineReplicas = append(d.OfflineReplicas, id)
					}
				}
				t.Partitions = append(t.Partitions, d)
				if p.returns {
					p.leader = p.replicas[0]
				}
			}
		}
		resp.Topics = append(resp.Topics, t)
	}
	for _, asked := range req.Topics {
		if s.configs[*asked.Topic] == nil {
			resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{Topic: asked.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code})
		}
	}
	return resp
}

func splitAddress(address string) (string, int32) {
	host, port, _ := net.SplitHostPort(address)
	number, _ := strconv.Atoi(port)
	return host, int32(number)
}

func (s *scriptedCluster) describeCluster(asked int32, req *kmsg.DescribeClusterRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
	resp.ClusterID, resp.ControllerID = "a-cluster", s.leader
	for id, n := range s.nodes {
		if !n.removed && (!n.down || req.IncludeFencedBrokers) {
			host, port := splitAddress(n.listener.Addr().String())
			b := kmsg.DescribeClusterResponseBroker{NodeID: id, Host: host, Port: port, Rack: &n.rack, IsFenced: n.down}
			if id != asked && (n.slow || s.nodes[asked].slow) {
				queuewire.SetSlack(&b.UnknownTags, 2*risk.SlowFrom)
			}
			resp.Brokers = append(resp.Brokers, b)
		}
	}
	return resp
}

func (s *scriptedCluster) describeConfigs(id int32, req *kmsg.DescribeConfigsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	for _, asked := range req.Resources {
		r := kmsg.NewDescribeConfigsResponseResource()
		r.ResourceType, r.ResourceName = asked.ResourceType, asked.ResourceName
		values := s.configs[asked.ResourceName]
		var source kmsg.ConfigSource
		if asked.ResourceType == kmsg.ConfigResourceTypeBroker {
			source = kmsg.ConfigSourceDynamicBrokerConfig
			node, _ := strconv.Atoi(asked.ResourceName)
			values = map[string]string{"node.draining": strconv.FormatBool(s.nodes[int32(node)].draining), "leader.replication.throttled.rate": "1048576"}
			if s.nodes[id].noSeeds {
				values["cluster.seeds"] = ""
			}
			if s.nodes[id].silent {
				values = nil
			}
		}
		for name, value := range values {
			r.Configs = append(r.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value, Source: source})
		}
		resp.Resources = append(resp.Resources, r)
	}
	return resp
}

func (s *scriptedCluster) logDirs(id int32, req *kmsg.DescribeLogDirsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeLogDirsResponse)
	if s.nodes[id].silent {
		resp.ErrorCode = kerr.KafkaStorageError.Code
		return resp
	}
	dir := kmsg.DescribeLogDirsResponseDir{Dir: "/data", TotalBytes: 100 << 30, UsableBytes: s.nodes[id].free}
	for name := range s.configs {
		t := kmsg.DescribeLogDirsResponseDirTopic{Topic: name}
		for at, p := range s.partitions {
			if size, ok := p.sizes[id]; ok && at.Topic == name {
				t.Partitions = append(t.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: at.Partition, Size: size})
			}
		}
		dir.Topics = append(dir.Topics, t)
	}
	resp.Dirs = append(resp.Dirs, dir)
	return resp
}

func (s *scriptedCluster) listMoves(id int32, req *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
	if s.step != nil {
		s.step()
	}
	resp := req.ResponseKind().(*kmsg.ListPartitionReassignmentsResponse)
	for at, p := range s.partitions {
		if p.late != nil && id != 1 {
			p = &scriptedPartition{replicas: p.late, removing: minus(p.late, p.replicas)}
		}
		if len(p.adding)+len(p.removing) > 0 {
			resp.Topics = append(resp.Topics, kmsg.ListPartitionReassignmentsResponseTopic{Topic: at.Topic,
				Partitions: []kmsg.ListPartitionReassignmentsResponseTopicPartition{
					{Partition: at.Partition, Replicas: p.replicas, AddingReplicas: p.adding, RemovingReplicas: p.removing}}})
		}
	}
	return resp
}

// fill gives all replicas that are being added some more bytes, and ends the
// moves whose replicas have all.
func (s *scriptedCluster) fill(bytes int64) {
	for _, p := range s.partitions {
		full := true
		for _, id := range p.adding {
			p.sizes[id] = min(p.sizes[id]+bytes, p.sizes[p.leader])
			p.caught[id] = p.caught[p.leader]
			full = full && p.sizes[id] == p.sizes[p.leader]
		}
		if full && len(p.adding)+len(p.removing) > 0 {
			p.replicas = minus(p.replicas, p.removing)
			for _, id := range p.removing {
				delete(p.sizes, id)
			}
			p.isr, p.adding, p.removing = slices.Clone(p.replicas), nil, nil
			if !slices.Contains(p.replicas, p.leader) {
				p.leader = p.replicas[0]
			}
		}
	}
}

func (s *scriptedCluster) move(req *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.AlterPartitionAssignmentsResponse)
	if s.elections > 0 {
		s.elections--
		resp.ErrorCode = kerr.NotController.Code
		return resp
	}
	for _, t := range req.Topics {
		out := kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic}
		for _, asked := range t.Partitions {
			answer := kmsg.AlterPartitionAssignmentsResponseTopicPartition{Partition: asked.Partition}
			p := s.partitions[admin.TopicPartition{Topic: t.Topic, Partition: asked.Partition}]
			switch refused := s.refuse[admin.TopicPartition{Topic: t.Topic, Partition: asked.Partition}]; {
			case refused != nil:
				answer.ErrorCode = refused.Code
			case asked.Replicas == nil:
				p.replicas, p.adding, p.removing = minus(p.replicas, p.adding), nil, nil
			default:
				old := minus(p.replicas, p.adding)
				p.adding, p.removing = minus(asked.Replicas, old), minus(old, asked.Replicas)
				p.replicas = append(slices.Clone(asked.Replicas), p.removing...)
			}
			out.Partitions = append(out.Partitions, answer)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (s *scriptedCluster) alterConfigs(req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	for _, r := range req.Resources {
		id, _ := strconv.Atoi(r.ResourceName)
		for _, c := range r.Configs {
			s.nodes[int32(id)].draining = c.Name == "node.draining" && c.Value != nil && *c.Value == "true"
		}
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName})
	}
	return resp
}

func (s *scriptedCluster) elect(req *kmsg.ElectLeadersRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ElectLeadersResponse)
	for _, t := range req.Topics {
		s.elected = append(s.elected, t.Topic)
		out := kmsg.ElectLeadersResponseTopic{Topic: t.Topic}
		for _, number := range t.Partitions {
			p := s.partitions[admin.TopicPartition{Topic: t.Topic, Partition: number}]
			answer := kmsg.ElectLeadersResponseTopicPartition{Partition: number}
			if p.stillLed {
				answer.ErrorCode, p.stillLed = kerr.ElectionNotNeeded.Code, false
			} else {
				p.leader, p.standsIn = p.replicas[0], false
			}
			out.Partitions = append(out.Partitions, answer)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (s *scriptedCluster) quorum(req *kmsg.DescribeQuorumRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeQuorumResponse)
	for _, t := range req.Topics {
		out := kmsg.DescribeQuorumResponseTopic{Topic: t.Topic}
		for _, asked := range t.Partitions {
			a := kmsg.DescribeQuorumResponseTopicPartition{Partition: asked.Partition, LeaderID: s.leader, LeaderEpoch: 7, HighWatermark: 1000}
			p := s.partitions[admin.TopicPartition{Topic: t.Topic, Partition: asked.Partition}]
			members := s.voters
			if p != nil {
				a.LeaderID, members = p.leader, p.replicas
			}
			if p != nil && p.standsIn {
				a.ErrorCode = kerr.LeaderNotAvailable.Code
			}
			for _, id := range members {
				m := kmsg.DescribeQuorumResponseTopicPartitionReplicaState{ReplicaID: id, LogEndOffset: 1000, LastFetchTimestamp: 1_700_000_000_000, LastCaughtUpTimestamp: 1_700_000_000_000}
				if p != nil {
					m.LogEndOffset, m.LastCaughtUpTimestamp = p.ends[id], p.caught[id]
				}
				if p != nil && p.catchUps[id].Bytes > 0 {
					c := p.catchUps[id]
					queuewire.SetCatchUp(&m.UnknownTags, c.Bytes, c.Rate, c.Gain)
				}
				if s.nodes[id].down {
					m.LastFetchTimestamp -= 60_000
				}
				a.CurrentVoters = append(a.CurrentVoters, m)
			}
			out.Partitions = append(out.Partitions, a)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (s *scriptedCluster) offsets(req *kmsg.ListOffsetsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	for _, t := range req.Topics {
		out := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, asked := range t.Partitions {
			p := s.partitions[admin.TopicPartition{Topic: t.Topic, Partition: asked.Partition}]
			answer := kmsg.ListOffsetsResponseTopicPartition{Partition: asked.Partition, Timestamp: -1}
			if asked.Timestamp == -1 {
				answer.Offset = p.ends[p.leader]
			}
			out.Partitions = append(out.Partitions, answer)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// minus are the ids that others do not have.
func minus(ids, others []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int32) bool { return slices.Contains(others, id) })
}
