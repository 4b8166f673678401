package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// drainingConfig is the broker config that keeps new replicas off a node.
const drainingConfig = "node.draining"

const seedsConfig = "cluster.seeds"

// Cluster is what the brokers tell about a cluster, as plain data.
type Cluster struct {
	clusterID string
	hold      cluster.Hold
	levels    *featurelevel.State // nil: the brokers do not report their feature level
	nodes     []*Node
	quorum    *quorumView // of the metadata's group; nil: the brokers do not tell
	quorumErr error       // why they do not tell, if they should
	topics    kadm.TopicDetails
	moves     map[TopicPartition]reassignment
	serves    map[int16]bool // request keys

	stale       bool                           // no node was found that hears a majority and has current metadata
	inProcess   bool                           // the client reaches other nodes only through its own
	tellsHidden bool                           // the brokers say whether they hide topics
	minInSync   map[string]int                 // by topic, if the brokers tell it
	queueGroups map[string]string              // by topic, the first group that works on it as a queue; only for plans
	quorums     map[TopicPartition]*quorumView // what leaders say of their partitions
	passing     []TopicPartition               // their leaders do not know them: they were just created or deleted
	unled       map[TopicPartition]bool        // the leader that is named is down, or does not lead
}

// Node is a node in the output of `cluster nodes`. Unknown values are null.
type Node struct {
	ID       int32                   `json:"id"`
	Address  string                  `json:"address"`
	Rack     string                  `json:"rack"`
	Up       bool                    `json:"up"`                       // it takes part in the cluster; but see MarshalJSON
	Outage   string                  `json:"out_of_service,omitempty"` // why it takes no part although it is running
	Draining *bool                   `json:"draining"`
	Demoted  demotion.Cause          `json:"demoted,omitempty"` // why it leads only what no other node can
	Role     string                  `json:"metadata_role"`     // leader, voter, observer or "" (unknown)
	Behind   *int64                  `json:"metadata_entries_behind"`
	Replicas int                     `json:"replicas"`
	Leaders  int                     `json:"leaders"`
	First    int                     `json:"preferred_leaders"`
	Bytes    *int64                  `json:"bytes"`
	Free     *int64                  `json:"disk_free_bytes"`
	Disk     *int64                  `json:"disk_bytes"`
	Problem  string                  `json:"problem,omitempty"`
	Tiered   *tierwire.Status        `json:"tiered,omitempty"`
	Version  string                  `json:"version,omitempty"` // with which it last started
	onDisk   diskUse                 // by partition
	noRoom   map[TopicPartition]bool // its replicas on disks that take no records
	peers    peerView
	demotion demotion.Demotion
	limits   map[string]copyLimit // by config
	slow     bool                 // it answers the other nodes late
	hangs    bool                 // it is down, but its port accepts connections
	noSeeds  bool
	silent   bool // it is up, and does not answer this client

	diskFailed      bool              // Problem is a disk's error
	reported        []finding.Finding // by its services
	reportsFindings bool              // false for Apache Kafka, and for Fanfold before 0.6
}

// MarshalJSON shows a node that is out of service as up, because it is running.
func (n Node) MarshalJSON() ([]byte, error) {
	type fields Node // without this method
	n.Up = n.Up || n.Outage != ""
	return json.Marshal(fields(n))
}

// diskUse has the bytes of each partition on a node's disk.
type diskUse map[TopicPartition]int64

// reassignment is a change of a partition's replicas that is under way (KIP-455).
type reassignment struct {
	replicas, adding, removing []int32
}

func (v *Cluster) node(id int32) *Node {
	at, ok := slices.BinarySearchFunc(v.nodes, id, func(n *Node, id int32) int { return cmp.Compare(n.ID, id) })
	if !ok {
		return nil
	}
	return v.nodes[at]
}

// up reports whether a node is known and not down.
func (v *Cluster) up(id int32) bool {
	n := v.node(id)
	return n != nil && n.Up
}

func (v *Cluster) addNode(id int32) *Node {
	if n := v.node(id); n != nil {
		return n
	}
	n := &Node{ID: id}
	v.nodes = append(v.nodes, n)
	slices.SortFunc(v.nodes, func(x, y *Node) int { return cmp.Compare(x.ID, y.ID) })
	return n
}

// gatherNodes asks which nodes there are.
func gatherNodes(ctx context.Context, c *Client) (*Cluster, error) {
	v := &Cluster{moves: map[TopicPartition]reassignment{}}
	var err error
	if v.serves, err = c.servedKeys(ctx); err != nil {
		return nil, err
	}
	metadata, err := c.Admin.BrokerMetadata(ctx)
	if err != nil {
		return nil, c.Explain(ctx, "list nodes", err)
	}
	v.clusterID = metadata.Cluster
	for _, b := range metadata.Brokers {
		n := v.addNode(b.NodeID)
		n.Up, n.Address = true, addressText(b.Host, b.Port)
		if b.Rack != nil {
			n.Rack = *b.Rack
		}
	}
	if v.serves[kmsg.DescribeCluster.Int16()] {
		if err := v.gatherFenced(ctx, c); err != nil {
			return nil, err
		}
	}
	for _, n := range v.nodes {
		if c.options.Address != nil {
			n.Address = c.options.Address(n.ID)
		}
	}
	return v, nil
}

func addressText(host string, port int32) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// gatherFenced adds the nodes that are registered and down (KIP-1073).
func (v *Cluster) gatherFenced(ctx context.Context, c *Client) error {
	kresp, err := c.askAny(ctx, describeAllRequest())
	if err != nil {
		return c.Explain(ctx, "describe the cluster", err)
	}
	resp := kresp.(*kmsg.DescribeClusterResponse)
	if err := answerError("describe the cluster", resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	if !isWitness(resp) {
		if w := c.findWitness(ctx, resp); w != nil {
			c.witness.Store(w)
			resp = w.view
		}
	}
	v.stale = !isWitness(resp)
	v.inProcess = c.options.Calls != nil
	v.hold = backupwire.HoldOf(&resp.UnknownTags)
	// The client caches its list of brokers, so that list can still have a node that has just left.
	v.nodes = slices.DeleteFunc(v.nodes, func(n *Node) bool {
		return !slices.ContainsFunc(resp.Brokers, func(b kmsg.DescribeClusterResponseBroker) bool { return b.NodeID == n.ID })
	})
	for _, b := range resp.Brokers {
		n := v.addNode(b.NodeID)
		n.Up, n.Address = !b.IsFenced, addressText(b.Host, b.Port)
		n.Outage = queuewire.SilenceOf(&b.UnknownTags)
		n.demotion = demotion.Parse(queuewire.DemotionOf(&b.UnknownTags))
		n.Demoted = n.demotion.Cause
		if b.Rack != nil {
			n.Rack = *b.Rack
		}
	}
	v.takeLevels(featurelevel.StateOf(&resp.UnknownTags))
	return nil
}

// gatherCluster asks for everything but what is on the nodes' disks, and the
// state of the metadata's group.
func gatherCluster(ctx context.Context, c *Client) (*Cluster, error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := v.gatherReplicas(ctx, c); err != nil {
		return nil, err
	}
	v.gatherDraining(ctx, c)
	v.count()
	return v, nil
}

// gatherReplicas asks which replicas there are and which are moving. These are two
// requests, and moves may begin or end between them. So it asks for the moves before and
// after. All go to the same broker if it answers, because others may be behind it.
func (v *Cluster) gatherReplicas(ctx context.Context, c *Client) (err error) {
	if err := v.gatherMoves(ctx, c); err != nil {
		return err
	}
	before := maps.Clone(v.moves)
	if v.topics, v.tellsHidden, err = c.askAllTopics(ctx); err != nil {
		return err
	}
	if err := v.gatherMoves(ctx, c); err != nil {
		return err
	}
	fix := func(p TopicPartition, replicas func(kadm.PartitionDetail) []int32) {
		if d, ok := v.partition(p); ok {
			d.Replicas = replicas(d)
			v.topics[p.Topic].Partitions[p.Partition] = d
		}
	}
	for p, move := range before {
		fix(p, func(d kadm.PartitionDetail) []int32 { return without(d.Replicas, move.removing) })
	}
	for p, move := range v.moves {
		fix(p, func(kadm.PartitionDetail) []int32 { return move.replicas })
	}
	return nil
}

// count counts replicas and leaders. It adds nodes that only occur there.
func (v *Cluster) count() {
	v.eachPartition(func(_ TopicPartition, p kadm.PartitionDetail) {
		for at, id := range p.Replicas {
			n := v.addNode(id)
			n.Replicas++
			if at == 0 {
				n.First++
			}
		}
		if n := v.node(p.Leader); n != nil {
			n.Leaders++
		}
	})
}

// eachPartition calls do for all partitions, in their order.
func (v *Cluster) eachPartition(do func(TopicPartition, kadm.PartitionDetail)) {
	for _, t := range v.topics.Sorted() {
		for _, p := range t.Partitions.Sorted() {
			do(TopicPartition{t.Topic, p.Partition}, p)
		}
	}
}

// partition returns the metadata of one partition.
func (v *Cluster) partition(p TopicPartition) (kadm.PartitionDetail, bool) {
	d, ok := v.topics[p.Topic].Partitions[p.Partition]
	return d, ok
}

// gatherMoves asks which replicas are being moved.
func (v *Cluster) gatherMoves(ctx context.Context, c *Client) error {
	if !v.serves[kmsg.ListPartitionReassignments.Int16()] {
		return nil
	}
	kresp, err := c.askAny(ctx, kmsg.NewPtrListPartitionReassignmentsRequest())
	if err != nil {
		return c.Explain(ctx, "list what is being moved", err)
	}
	resp := kresp.(*kmsg.ListPartitionReassignmentsResponse)
	if err := answerError("list what is being moved", resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	clear(v.moves)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			v.moves[TopicPartition{t.Topic, p.Partition}] = reassignment{p.Replicas, p.AddingReplicas, p.RemovingReplicas}
		}
	}
	return nil
}

// eachOf calls do for all nodes that meant selects, at the same time.
func (v *Cluster) eachOf(meant func(*Node) bool, do func(*Node)) {
	var all sync.WaitGroup
	for _, n := range v.nodes {
		if meant(n) {
			all.Go(func() { do(n) })
		}
	}
	all.Wait()
}

// gatherDraining asks each node whether it takes new replicas.
func (v *Cluster) gatherDraining(ctx context.Context, c *Client) {
	v.eachOf(func(*Node) bool { return true }, func(n *Node) {
		req := nodeConfigsRequest(n.ID, drainingConfig)
		ask := func() (kmsg.Response, error) { return c.ask(ctx, n.ID, req) }
		if !n.Up { // other nodes may know its configs
			ask = func() (kmsg.Response, error) { return c.askAny(ctx, req) }
		}
		kresp, err := ask()
		if err != nil {
			if n.Up {
				n.Problem = noAnswer(err)
				n.silent = true
			}
			return
		}
		for _, r := range kresp.(*kmsg.DescribeConfigsResponse).Resources {
			for _, config := range r.Configs {
				if config.Name == drainingConfig && config.Value != nil {
					draining := *config.Value == "true"
					n.Draining = &draining
				}
			}
		}
	})
}

func nodeConfigsRequest(node int32, names ...string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(node))
	resource.ConfigNames = names
	req.Resources = append(req.Resources, resource)
	return req
}

// gatherSettings asks each node for its seeds, and how fast it may copy. Only advice depends on them, so
// they have a request of their own, whose failure is ignored.
func (v *Cluster) gatherSettings(ctx context.Context, c *Client) {
	v.eachOf(func(n *Node) bool { return n.Up && !n.silent && len(v.nodes) > 1 }, func(n *Node) {
		resp, err := c.ask(ctx, n.ID, nodeConfigsRequest(n.ID, seedsConfig, sendLimitConfig, receiveLimitConfig))
		if err != nil {
			return
		}
		n.limits = map[string]copyLimit{}
		for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
			for _, config := range r.Configs {
				if config.Name == seedsConfig {
					n.noSeeds = orEmpty(config.Value) == ""
				} else if rate, err := strconv.ParseInt(orEmpty(config.Value), 10, 64); err == nil {
					n.limits[config.Name] = copyLimit{rate: rate, own: config.Source == kmsg.ConfigSourceDynamicBrokerConfig}
				}
			}
		}
	})
}

// gatherDisks asks each node what is on its disk. If partitions are given, it asks only for
// those.
func (v *Cluster) gatherDisks(ctx context.Context, c *Client, partitions ...TopicPartition) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	slices.SortFunc(partitions, comparePartitions)
	for _, p := range partitions {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: p.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p.Partition)
	}
	v.eachOf(func(n *Node) bool { return n.Up }, func(n *Node) {
		own := *req // the version is set for each connection
		kresp, err := c.ask(ctx, n.ID, &own)
		if err != nil {
			n.Problem = cmp.Or(n.Problem, noAnswer(err))
			return
		}
		n.takeDisks(kresp.(*kmsg.DescribeLogDirsResponse))
	})
}

// noAnswer describes a node that is up and does not answer.
func noAnswer(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "it did not respond within " + askTimeout.String()
	}
	return "it is not responding: " + RootCause(err)
}

func (n *Node) takeDisks(resp *kmsg.DescribeLogDirsResponse) {
	err := kerr.ErrorForCode(resp.ErrorCode)
	n.onDisk = diskUse{}
	n.noRoom = map[TopicPartition]bool{}
	var bytes, free, disk int64
	known := len(resp.Dirs) > 0
	for i := range resp.Dirs {
		dir := &resp.Dirs[i]
		err = errors.Join(err, kerr.ErrorForCode(dir.ErrorCode))
		if !dir.IsCordoned { // otherwise new replicas go to another disk
			free, disk = free+dir.UsableBytes, disk+dir.TotalBytes
			known = known && dir.UsableBytes >= 0 && dir.TotalBytes > 0
		}
		for _, t := range dir.Topics {
			for _, p := range t.Partitions {
				n.onDisk[TopicPartition{t.Topic, p.Partition}] += p.Size
				bytes += p.Size
				if finding.TakesNoRecords(dir.TotalBytes, dir.UsableBytes) {
					n.noRoom[TopicPartition{t.Topic, p.Partition}] = true
				}
			}
		}
	}
	if err != nil && n.Problem == "" {
		n.Problem = "its disk: " + ProtocolText(err, "")
		n.diskFailed = true
	}
	if n.Bytes = &bytes; known && disk > 0 {
		n.Free, n.Disk = &free, &disk
	}
}

// ListNodes returns the ids of all nodes.
func ListNodes(ctx context.Context, c *Client) ([]int32, error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, err
	}
	return v.nodeIDs(), nil
}

// DescribeNodes returns all nodes with their replicas, their state, and their part in the
// metadata's group.
func DescribeNodes(ctx context.Context, c *Client) ([]*Node, error) {
	v, err := gatherCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	v.gatherOutages(ctx, c)
	v.gatherDisks(ctx, c)
	v.gatherQuorum(ctx, c)
	return v.nodes, nil
}

// UsedBytes returns how much of the node's disks is in use, or 0 if that is not known.
func (n *Node) UsedBytes() int64 { return count(n.Disk) - count(n.Free) }

func (n *Node) draining() bool { return n.Draining != nil && *n.Draining }

func (n *Node) State() string {
	switch {
	case n.Outage != "":
		return "out of service"
	case !n.Up:
		return "down"
	case n.draining():
		return "draining"
	case n.Demoted != "":
		return "demoted"
	}
	return "up"
}

// MetadataText describes a node's part in the metadata's group.
func (n *Node) MetadataText() string {
	if n.Role == "" {
		return "-"
	}
	if n.Behind != nil && *n.Behind > 0 {
		return n.Role + ", " + units.FormatCount(*n.Behind) + " behind"
	}
	return n.Role
}

func (n *Node) Note() string {
	var notes []string
	if n.Outage != "" {
		notes = append(notes, n.Outage)
	}
	if n.Problem != "" {
		notes = append(notes, n.Problem)
	}
	if text := finding.Fullness(count(n.Disk), count(n.Free)); text != "" {
		notes = append(notes, "its disk is "+text)
	}
	return strings.Join(notes, "; ")
}
