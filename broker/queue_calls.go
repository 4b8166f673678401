package broker

import (
	"context"
	"net"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/findingwire"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
)

// AnswerQueueCalls sets who answers a queuewire.Call. Call it before Serve. Other programs cannot call it.
func (s *Server) AnswerQueueCalls(_ queue.Internal, h queue.CallHandler) { s.queueCalls = h }

// HoldClients lets connections wait until a channel is closed. Call it before Serve. Other programs cannot call it.
func (s *Server) HoldClients(_ queue.Internal, until <-chan struct{}) { s.admitted = until }

// Listeners returns the listeners for clients, so that the caller can replace them before Serve. Other programs cannot call it.
func (s *Server) Listeners(queue.Internal) []*net.Listener {
	all := make([]*net.Listener, len(s.listeners))
	for i := range all {
		all[i] = &s.listeners[i]
	}
	return all
}

// describeClusterOrCall answers DescribeCluster, and the call about queues that it may carry. The handler checks
// the rights and writes the audit log, as it does for gateways.
func describeClusterOrCall(ctx context.Context, k *call) answer {
	c, req := k.conn, k.request.(*kmsg.DescribeClusterRequest)
	resp := c.describeCluster(ctx, req).(*kmsg.DescribeClusterResponse)
	featurelevel.BrokerVersion(c.srv.node.Image()).Set(&resp.UnknownTags)
	backupwire.SetHold(&resp.UnknownTags, c.srv.node.Image().Hold())
	if findingwire.Asked(&req.UnknownTags) {
		c.addFindings(resp)
		return message{resp}
	}
	if asked, ok := backupwire.CallOf(&req.UnknownTags); ok {
		return c.answerBackupCall(ctx, k, asked, resp)
	}
	if asked, err := mirrorwire.CallOf(&req.UnknownTags); err != nil {
		(&mirrorwire.Answer{Failure: mirrorwire.FailureOf(err)}).Set(&resp.UnknownTags)
		return message{resp}
	} else if asked != nil {
		c.answerMirrorCall(ctx, k, asked).Set(&resp.UnknownTags)
		return message{resp}
	}
	var a *queuewire.Answer
	switch asked, failure := queuewire.CallOf(&req.UnknownTags); {
	case c.srv.queueCalls == nil:
	case failure != nil:
		a = &queuewire.Answer{Failure: failure}
	case asked != nil && !c.sendElsewhere():
		a = c.srv.queueCalls(ctx, c.caller(k), *asked)
	}
	if a != nil {
		a.Set(&resp.UnknownTags)
	}
	return message{resp}
}

// caller returns who has made a request, in the form that gateways use.
func (c *conn) caller(k *call) queue.Caller {
	from, _ := netip.ParseAddrPort(c.nc.RemoteAddr().String()) // only the audit log needs the port
	return queue.Caller{
		Principal: c.principal, Address: netip.AddrPortFrom(c.ip, from.Port()), Listener: c.listener.Name, ClientID: k.header.ClientID,
		PasswordIndex: c.passwordIndex.Load(),
	}
}
