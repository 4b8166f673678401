package broker

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
)

// Gate returns logins, rights and quotas for Fanfold's other protocols. Other programs cannot call it.
func (s *Server) Gate(queue.Internal) queue.Gate { return &gate{srv: s} }

// gate is a type of its own so that its methods do not become public methods of Server.
type gate struct {
	srv           *Server
	usedPasswords sync.Map // by user: the stored key of the password whose first use is in the audit log
	usedKeys      sync.Map // the ids of access keys whose first use is in the audit log
}

// gatewayClient is the caller of a gateway, where a connection of Kafka's protocol would be.
type gatewayClient struct {
	srv *Server
	queue.Caller
}

func (c gatewayClient) peer() string { return c.Address.String() }

func (c gatewayClient) audit(e audit.Entry) {
	e.Address, e.Listener = c.peer(), c.Listener
	if e.Principal == "" {
		e.Principal = c.Principal.String()
	}
	c.srv.cfg.Audit.Write(e)
}

func (g *gate) Allow(c queue.Caller, op queue.Operation, topic, group string) error {
	return g.decide(c, op, topic, group, (*access).refuse)
}

func (g *gate) May(c queue.Caller, op queue.Operation, topic, group string) bool {
	return g.decide(c, op, topic, group, refuseQuietly) == nil
}

func refuseQuietly(*access, acl.Operation, acl.ResourceType, string) error {
	return kerr.TopicAuthorizationFailed
}

func (g *gate) MayUnder(rules *acl.Image, c queue.Caller, op queue.Operation, topic, group string) bool {
	a := g.srv.accessOf(gatewayClient{g.srv, c}, c.Principal, c.Address.Addr())
	a.rules = rules
	return g.decideBy(&a, op, topic, group, refuseQuietly) == nil
}

// decide returns nil, or what refuse returns for the first right that is missing.
func (g *gate) decide(c queue.Caller, op queue.Operation, topic, group string, refuse refuser) error {
	if err := g.Revoked(c); err != nil {
		return err
	}
	if g.srv.cfg.Authorizer == nil {
		return nil
	}
	a := g.srv.accessOf(gatewayClient{g.srv, c}, c.Principal, c.Address.Addr())
	return g.decideBy(&a, op, topic, group, refuse)
}

func (g *gate) decideBy(a *access, op queue.Operation, topic, group string, refuse refuser) error {
	if op == queue.OpCreate && a.mayCluster(acl.Create) || op == queue.OpDelete && a.mayCluster(acl.Delete) {
		return nil
	}
	rights := gatewayNeeds[op]
	if (op == queue.OpBegin || op == queue.OpPurge) && g.srv.node.Configs().PurgeRequiresDelete() {
		rights = slices.Concat(rights, gatewayNeeds[queue.OpDiscard])
	}
	for _, need := range rights {
		name := topic
		switch need.kind {
		case acl.Group:
			name = group
		case acl.Cluster:
			name = acl.ClusterName
		default:
		}
		if !a.may(need.op, need.kind, name) {
			return refuse(a, need.op, need.kind, name)
		}
	}
	if op == queue.OpDiscard || op == queue.OpPurge {
		return a.checkAllDeadLetters(queuewire.Queue{Topic: topic, Group: group}, refuse)
	}
	return nil
}

func (g *gate) Defined(c queue.Caller, changes []cluster.DefinitionChange) {
	for i := range changes {
		e := audit.Entry{Event: audit.Change, Request: "Define", Resource: changes[i].Key, Detail: "set"}
		if changes[i].Remove {
			e.Detail = "removed"
		}
		gatewayClient{g.srv, c}.audit(e)
	}
}

// gatewayCallTime is what a call of a gateway counts for the quota request_percentage.
const gatewayCallTime = 50 * time.Microsecond

func (g *gate) Charge(c queue.Caller, op queue.Operation, bytes int) time.Duration {
	set := g.srv.node.Image().Quotas()
	if len(set) == 0 || c.Principal == principal.Broker {
		return 0
	}
	now, meters, user := time.Now(), &g.srv.meters, c.Principal.Name
	take, kind := meters.TakeIfAllowed, quota.ConsumerBytes
	switch op {
	case queue.OpPublish:
		kind = quota.ProducerBytes
	case queue.OpTake, queue.OpCount:
	default: // a worker that could not acknowledge would lose its job
		meters.Take(now, set, quota.RequestTime, user, c.Listener, 100*gatewayCallTime.Seconds())
		meters.Take(now, set, kind, user, c.Listener, float64(bytes))
		return 0
	}
	if wait := take(now, set, quota.RequestTime, user, c.Listener, 100*gatewayCallTime.Seconds()); wait > 0 {
		return wait
	}
	return take(now, set, kind, user, c.Listener, float64(bytes))
}

func (g *gate) ChargeAnyway(c queue.Caller, op queue.Operation, bytes int) {
	if c.Principal == principal.Broker {
		return
	}
	kind := quota.ConsumerBytes
	if op == queue.OpPublish {
		kind = quota.ProducerBytes
	}
	g.srv.meters.Take(time.Now(), g.srv.node.Image().Quotas(), kind, c.Principal.Name, c.Listener, float64(bytes))
}

func (g *gate) ChargePartitions(c queue.Caller, partitions int) time.Duration {
	set := g.srv.node.Image().Quotas()
	if len(set) == 0 || partitions == 0 || c.Principal == principal.Broker {
		return 0
	}
	return g.srv.meters.TakeIfAllowed(time.Now(), set, quota.Mutations, c.Principal.Name, cmp.Or(c.ClientID, c.Listener), float64(partitions))
}

func (g *gate) OpenOnLoopback() bool {
	for i, l := range g.srv.listenerRules {
		at, err := netip.ParseAddrPort(g.srv.listeners[i].Addr().String())
		if err == nil && at.Addr().IsLoopback() && l.withoutLogin() {
			return true
		}
	}
	return false
}

// withoutLogin reports whether the listener serves clients that do not say who they are.
func (l *listener) withoutLogin() bool { return !l.SASL() && (!l.TLS() || l.ClientAuth != "required") }
