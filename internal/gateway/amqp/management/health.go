package management

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/apply"
)

// Node is what the health checks ask.
type Node interface {
	NodeID() int32
	Image() *cluster.Image
	// Ready returns why clients should not come, and Full which disks have no room.
	Ready() error
	Full() error
}

// check answers a health check with 200, or with 503 if test finds a problem.
func check(test func(*request) error) func(*request) error {
	return func(r *request) error {
		if problem := test(r); problem != nil {
			return r.answer(http.StatusServiceUnavailable, map[string]string{"status": "failed", "reason": problem.Error()})
		}
		return r.answer(http.StatusOK, map[string]string{"status": "ok"})
	}
}

func (r *request) isReady() error { return r.Node.Ready() }

func (r *request) hasNoAlarm() error { return cmp.Or(r.Node.Ready(), r.Node.Full()) }

// aliveness checks what a publisher needs, without writing a message.
func (r *request) aliveness() error {
	if _, err := r.listed(); err != nil {
		return err
	}
	return check(func(r *request) error {
		if err := r.hasNoAlarm(); err != nil { // Recent would wait for its timeout
			return err
		}
		return r.service.Recent(r.http.Context())
	})(r)
}

// listeners returns the ports of AMQP and of this API, by RabbitMQ's names of their protocols.
func (r *request) listeners() map[string]string {
	portOf := func(address any) string {
		_, port, _ := net.SplitHostPort(fmt.Sprint(address)) // without one no check passes
		return port
	}
	own, web := amqpProtocol(r.amqp.Port().TLS != nil), r.webProtocol()
	return map[string]string{own: portOf(r.amqp.Port().Listener.Addr()), web: portOf(r.http.Context().Value(http.LocalAddrContextKey))}
}

func (r *request) listensAtPort() error {
	for _, port := range r.listeners() {
		if port == r.names[0] {
			return nil
		}
	}
	return fmt.Errorf("no active listener; this node has %v", r.listeners())
}

var protocolAliases = map[string]string{"amqp091": "amqp", "amqp0-9-1": "amqp", "amqps": "amqp/ssl"}

func (r *request) listensForProtocol() error {
	for name := range strings.SplitSeq(strings.ToLower(r.names[0]), ",") {
		if r.listeners()[cmp.Or(protocolAliases[name], name)] == "" {
			return fmt.Errorf("no active listener; this node has %v", r.listeners())
		}
	}
	return nil
}

// mayStop fails if a partition would have no majority without this node. A single node passes, as in RabbitMQ.
func (r *request) mayStop() error {
	others, critical := r.service.OtherNodes(), 0
	isHere := func(one cluster.Replica) bool { return one.Node == r.Node.NodeID() }
	for t := range r.Node.Image().TopicsFrom("") {
		for i := range t.Partitions {
			replicas := t.Partitions[i].Wanted()
			left := slices.DeleteFunc(slices.Clone(replicas), func(one cluster.Replica) bool { return !slices.Contains(others, one.Node) })
			if slices.ContainsFunc(replicas, isHere) && 2*len(left) <= len(replicas) {
				critical++
			}
		}
	}
	if critical > 0 && r.service.NumNodes() > 1 {
		return fmt.Errorf("%d partitions would have no majority without this node; see: fanfold cluster status", critical)
	}
	return nil
}

// featureFlags has the flags of RabbitMQ that clients ask for, and those that an import needs.
func (r *request) featureFlags() error {
	return r.answerObjects([]object{
		{"name": "quorum_queue", "state": "enabled"},
		{"name": "stream_queue", "state": "enabled"},
		{"name": apply.PoliciesFlag, "state": "enabled"},
		{"name": apply.AboutFlag, "state": "enabled"},
	})
}
