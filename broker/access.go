package broker

import (
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// access says what the client of a connection may do, by one state of the metadata. The zero
// value allows nothing.
type access struct {
	srv    *Server
	client requester
	open   bool // there is no authorizer, or the broker itself asks: everything is allowed
	rules  *acl.Image
	who    acl.Asker
}

// requester is who makes a request: a connection, or the caller of a gateway.
type requester interface {
	peer() string // its address
	audit(e audit.Entry)
}

func (c *conn) peer() string { return c.nc.RemoteAddr().String() }

// access returns what the client may do as of now. It takes no lock and no memory.
func (c *conn) access() access { return c.srv.accessOf(c, c.principal, c.ip) }

func (s *Server) accessOf(c requester, who principal.Principal, from netip.Addr) access {
	if s.cfg.Authorizer == nil || who == principal.Broker {
		return access{srv: s, client: c, open: true}
	}
	return access{srv: s, client: c, rules: s.node.Image().ACLs(), who: acl.Asker{Principal: who, Host: acl.PlainAddr(from)}}
}

// allowed returns the operations that the client may do to a resource.
func (a *access) allowed(kind acl.ResourceType, name string) acl.Operations {
	if a.open {
		return acl.Supported(kind)
	}
	if a.rules == nil {
		return 0
	}
	return a.rules.Allowed(a.srv.cfg.Authorizer, a.who, kind, name)
}

// may reports whether the client may do an operation.
func (a *access) may(op acl.Operation, kind acl.ResourceType, name string) bool {
	return a.open || a.allowed(kind, name).Has(op)
}

// mayCluster is may for the cluster.
func (a *access) mayCluster(op acl.Operation) bool { return a.may(op, acl.Cluster, acl.ClusterName) }

// operations returns what an answer tells about authorized operations (KIP-430).
func (a *access) operations(kind acl.ResourceType, name string) int32 {
	return int32(a.allowed(kind, name) & acl.Supported(kind))
}

// clusterOperations is operations for the cluster. Only those who may describe it learn them.
func (a *access) clusterOperations() int32 {
	if !a.mayCluster(acl.Describe) {
		return 0
	}
	return a.operations(acl.Cluster, acl.ClusterName)
}

// refusals are the errors for operations that are not allowed, by the type of the resource.
var refusals = map[acl.ResourceType]*kerr.Error{
	acl.Topic: kerr.TopicAuthorizationFailed, acl.Group: kerr.GroupAuthorizationFailed,
	acl.Cluster: kerr.ClusterAuthorizationFailed, acl.TransactionalID: kerr.TransactionalIDAuthorizationFailed,
}

// refuse returns the error for an operation that is not allowed, and logs it. It tells
// clients nothing about the resource that they did not say themselves.
func (a *access) refuse(op acl.Operation, kind acl.ResourceType, name string) error {
	resource := acl.ResourceName(kind, acl.Literal, host.Clip(name))
	a.srv.refused.Warn("refused by the ACLs", "principal", a.who.Principal.String(), "operation", acl.OperationName(op),
		"resource", resource, "peer", a.client.peer())
	a.client.audit(audit.Entry{Event: audit.Refused, Operation: acl.OperationName(op), Resource: resource})
	return protocol.Errorf(refusals[kind], "%s needs permission to %s %s%s", host.Clip(a.who.Principal.String()), acl.OperationName(op), resource, roleHint(op, kind))
}

// roleHint names the smallest role of `fanfold acl add` that allows an operation, if there is one.
func roleHint(op acl.Operation, kind acl.ResourceType) string {
	switch {
	case kind != acl.Topic && kind != acl.Group:
	case op == acl.Write:
		return " (the producer role)"
	case op == acl.Read:
		return " (the worker or consumer role)"
	case op == acl.Describe && kind == acl.Group:
		return " (the consumer, worker or observer role)"
	case op == acl.Create, op == acl.AlterConfigs, op == acl.Delete && kind == acl.Group:
		return " (the operator role)"
	}
	return ""
}

// check returns nil, or the error of refuse.
func (a *access) check(op acl.Operation, kind acl.ResourceType, name string) error {
	if a.may(op, kind, name) {
		return nil
	}
	return a.refuse(op, kind, name)
}

// checkCluster is check for the cluster.
func (a *access) checkCluster(op acl.Operation) error {
	return a.check(op, acl.Cluster, acl.ClusterName)
}

// asking is a request while it is found out what of it is allowed.
type asking struct {
	access
	// after adds to the answer what was taken out of the request, and removes what the client
	// must not see.
	after []func(kmsg.Response)
}

// authorize takes out of a request what its client may not do. Then call.after has to see the
// answer. If nothing is left, it returns the whole answer.
func (c *conn) authorize(k *call, req kmsg.Request) kmsg.Response {
	a := asking{access: c.access()}
	if a.open {
		return nil
	}
	for _, need := range k.api.needs {
		if refused := need.check(&a, req); refused != nil {
			return refused
		}
	}
	k.after = a.after
	return nil
}

// then calls f with the answer to the request.
func then[R kmsg.Response](a *asking, f func(R)) {
	a.after = append(a.after, func(resp kmsg.Response) { f(resp.(R)) })
}
