package admin

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/findingwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A node that is cut off believes that the working majority is down. So a client takes its view of the cluster from a
// witness: a node that hears a majority and has current metadata. It also asks the nodes that the witness does not
// hear, because a node that responds is not down.

// directTime returns how long a node that may be dead has to accept a connection, authenticate it and respond.
func (c *Client) directTime() time.Duration { return min(3*time.Second, c.options.Timeout/4) }

// describeAllRequest asks for all nodes, including those that the node does not hear (KIP-1073).
func describeAllRequest() *kmsg.DescribeClusterRequest {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeFencedBrokers = true
	return req
}

// isWitness reports whether a response to describeAllRequest can be trusted. Releases before 0.8 do not say whether
// their view is stale, so the nodes that they hear are counted too.
func isWitness(resp *kmsg.DescribeClusterResponse) bool {
	fenced := 0
	for _, b := range resp.Brokers {
		if b.IsFenced {
			fenced++
		}
	}
	return !queuewire.IsStale(&resp.UnknownTags) && (fenced == 0 || 2*fenced < len(resp.Brokers))
}

// witness is a node whose view can be trusted.
type witness struct {
	node    int32
	address string
	view    *kmsg.DescribeClusterResponse
}

// findWitness asks all nodes in a stale view, and returns the first witness that responds, or nil.
func (c *Client) findWitness(ctx context.Context, stale *kmsg.DescribeClusterResponse) *witness {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan *witness, len(stale.Brokers))
	var asking sync.WaitGroup
	for _, b := range stale.Brokers {
		asking.Go(func() {
			address := addressText(b.Host, b.Port)
			if view, _ := c.describeAt(ctx, address, describeAllRequest()); isFrom(view, stale.ClusterID, b.NodeID) && isWitness(view) {
				found <- &witness{b.NodeID, address, view}
				cancel()
			}
		})
	}
	asking.Wait()
	close(found)
	return <-found
}

// witnessInstead returns a witness if a seed's own view is stale, and otherwise nil. It ignores a request that fails,
// because Apache Kafka before 2.8 does not serve it, and an outage shows in the next request.
func (c *Client) witnessInstead(ctx context.Context, seed *kgo.Broker) *witness {
	resp, err := askBroker(ctx, seed, c.directTime(), describeAllRequest())
	if err != nil {
		return nil
	}
	if view := resp.(*kmsg.DescribeClusterResponse); !isWitness(view) {
		return c.findWitness(ctx, view)
	}
	return nil
}

// isFrom reports whether a response can be that of a node. The node's address may now belong to another cluster, or
// to a load balancer, but a node always hears itself.
func isFrom(resp *kmsg.DescribeClusterResponse, clusterID string, node int32) bool {
	hearsNode := func(b kmsg.DescribeClusterResponseBroker) bool { return b.NodeID == node && !b.IsFenced }
	return resp != nil && resp.ClusterID == clusterID && slices.ContainsFunc(resp.Brokers, hearsNode)
}

// signsOfLife is what shows that a node is running, although it does not respond.
type signsOfLife struct {
	hangs   bool // its port accepts connections, but is silent
	expired bool // it presents an expired certificate
}

// describeAt sends a request over a connection of its own, because franz-go connects only to the nodes in its last
// Metadata response. It returns nil after any failure, with what the connection has revealed.
func (c *Client) describeAt(ctx context.Context, address string, req *kmsg.DescribeClusterRequest) (*kmsg.DescribeClusterResponse, signsOfLife) {
	ctx, cancel := context.WithTimeout(ctx, c.directTime())
	defer cancel()
	var accepted atomic.Bool
	options := c.options
	options.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := c.options.connect(ctx, network, address)
		accepted.Store(err == nil)
		return conn, err
	}
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := options.open(ctx, network, address)
		if err == nil {
			context.AfterFunc(ctx, func() { _ = conn.Close() }) // franz-go's handshake ignores the request's context
		}
		return conn, err
	}
	direct, err := kgo.NewClient(append(c.options.clientOptions(), kgo.SeedBrokers(address), kgo.Dialer(dial), kgo.DisableClientMetrics())...)
	if err != nil {
		return nil, signsOfLife{}
	}
	defer direct.Close()
	resp, err := req.RequestWith(ctx, direct.SeedBrokers()[0])
	if err != nil || resp.ErrorCode != 0 {
		return nil, signsOfLife{hangs: accepted.Load() && ended(ctx), expired: isExpired(err)}
	}
	return resp, signsOfLife{}
}

// gatherOutages asks the nodes that the cluster does not hear whether they are running, and what is wrong with them.
func (v *Cluster) gatherOutages(ctx context.Context, c *Client) {
	v.eachOf(func(n *Node) bool { return !n.Up && n.Address != "" && !v.inProcess }, func(n *Node) {
		req := describeAllRequest()
		findingwire.Ask(&req.UnknownTags)
		resp, signs := c.describeAt(ctx, n.Address, req)
		n.hangs = signs.hangs
		if signs.expired {
			n.Outage = finding.CertificateExpired
			n.reported = []finding.Finding{finding.OfOutage(n.ID, n.Outage)}
		}
		if !isFrom(resp, v.clusterID, n.ID) {
			return
		}
		n.Outage = cmp.Or(n.Outage, finding.Unheard)
		reported, _, _ := findingwire.Of(&resp.UnknownTags) // Outage is reason enough
		// Its findings about queues are as stale as its view.
		n.reported = slices.DeleteFunc(reported, func(f finding.Finding) bool { return f.Node == nil || f.Severity != finding.Problem })
	})
}

// isExpired reports whether a connection has failed on the dates of the server's certificate.
func isExpired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// outOfService returns the nodes that are running, but take no part in the cluster.
func (v *Cluster) outOfService() (ids []int32) {
	for _, n := range v.nodes {
		if n.Outage != "" {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// withoutStore returns the running nodes that report a fault of their metadata store.
func (v *Cluster) withoutStore() (ids []int32) {
	for _, n := range v.nodes {
		if n.Up && n.reports(finding.Metadata) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// reviveAdvice returns advice for a problem that is caused by missing nodes. It replaces the given advice while a node
// is out of service, because then starting nodes does not help, and a recovery would lose records needlessly.
func (v *Cluster) reviveAdvice(advice string) string {
	if ids := v.outOfService(); len(ids) > 0 {
		return "first bring " + NodesText(ids) + " back into service"
	}
	return advice
}

// runningAdvice is the advice for a partition, or the metadata, that has no leader although most of its nodes are running.
const runningAdvice = "enough nodes are running, so check their disks, their logs and the network between them"

// lossAdvice is reviveAdvice for advice that leads to a recovery. lost says that the nodes that are down explain the
// missing leader. If they do not, the cause is on the running nodes, such as stalled disks, and a recovery would not help.
func (v *Cluster) lossAdvice(lost bool, advice string) string {
	if !lost {
		advice = runningAdvice
	}
	return v.reviveAdvice(advice)
}

// countDown returns how many of some nodes take no part in the cluster.
func (v *Cluster) countDown(ids []int32) int {
	return len(slices.DeleteFunc(slices.Clone(ids), v.up))
}

// lacksMajority reports whether the replicas on the nodes that are up are no majority.
func (v *Cluster) lacksMajority(replicas []int32) bool {
	return 2*v.countDown(replicas) >= len(replicas)
}

// mayLackVoters is lacksMajority for the metadata. Without a leader nobody reports its voters, and in a cluster of any
// size two nodes may be most of them.
func (v *Cluster) mayLackVoters() bool {
	return v.lacksMajority(v.nodeIDs()) || v.countDown(v.nodeIDs()) > 1
}

// isBlind reports whether the view is that of a minority, although the other nodes may be working. Advice about those
// nodes could then take the cluster down. A command line that reaches none of them is not blind, unless the node
// that it has asked still gets their heartbeats.
func (v *Cluster) isBlind() bool {
	heard := 0
	hearsay := v.inProcess
	for _, n := range v.nodes {
		if n.Up {
			heard++
		}
		hearsay = hearsay || n.Outage != "" && len(n.reported) == 0
	}
	return v.stale && 2*heard <= len(v.nodes) && hearsay
}

// judgeOwnNodes is the diagnosis of a blind view. It has only what the responding nodes report about themselves.
func (s *Status) judgeOwnNodes(v *Cluster) {
	for _, f := range v.findings() {
		if f.Node != nil && v.up(*f.Node) {
			s.Findings = append(s.Findings, f)
		}
	}
	s.problem("ask another node, or run fanfold cluster status where all nodes can be reached",
		"the node that was asked has no contact with a majority, so the state of the other nodes and of the partitions is not known")
	s.summarize([]Risk{})
}
