package broker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
)

// A gateway manages queues with requests of Kafka's protocol, so that rights, quotas and the audit
// log need no second table. Each request travels with its caller to the node that it is for. There it
// gets a connection of its own, in memory, whose client is that caller.

// gatewayHost begins the host by which such connections know a node. The node's id follows.
const gatewayHost = queue.NodeHost

// gatewayAnswerWithin is how long a node has for one request of a gateway.
const gatewayAnswerWithin = time.Minute

func (g *gate) Dial(c queue.Caller, address string) (net.Conn, error) {
	s := g.srv
	to := s.node.NodeID()
	if address != queue.ThisNode {
		name, _, _ := strings.Cut(address, ":")
		id, err := strconv.ParseInt(strings.TrimPrefix(name, gatewayHost), 10, 32)
		if err != nil || !s.node.Alive(int32(id)) {
			// Only after an error of this type does the client library look for another coordinator or controller.
			return nil, &net.OpError{Op: "dial", Err: fmt.Errorf("%s is not heard from", name)}
		}
		to = int32(id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closing {
		return nil, errDraining
	}
	client, server := newPipe()
	s.host.Go(func() { s.relay(server, c, to) })
	return client, nil
}

// relay passes the requests of a connection to a node, one at a time, until it ends or one fails.
func (s *Server) relay(nc net.Conn, c queue.Caller, to int32) {
	defer nc.Close()
	defer context.AfterFunc(s.host.UntilStop(), func() { _ = nc.Close() })()
	for {
		frame, err := readSized(nc, s.cfg.MaxRequestBytes)
		if err != nil {
			return
		}
		frame, err = s.passOn(s.host.UntilStop(), c, to, frame)
		if err == nil {
			_, err = nc.Write(frame)
		}
		if err != nil {
			s.log.Debug("a gateway's request has no answer", "node", to, "cause", err)
			return
		}
	}
}

// passOn returns a node's answer to one request of a caller.
func (s *Server) passOn(ctx context.Context, c queue.Caller, to int32, frame []byte) ([]byte, error) {
	if to == s.node.NodeID() {
		return s.answerCaller(c, frame)
	}
	ctx, cancel := context.WithTimeout(ctx, gatewayAnswerWithin)
	defer cancel()
	return peercall.Await(ctx, func(reply peercall.Reply) { s.peers.Ask(to, encodeClientRequest(c, frame), reply) })
}

// readSized reads a request or an answer, and returns it with its size before it.
func readSized(r io.Reader, most int) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(head[:]))
	if size > int64(most) {
		return nil, fmt.Errorf("a frame of %d bytes", size)
	}
	frame := append(make([]byte, 0, 4+size), head[:]...)[:4+size]
	_, err := io.ReadFull(r, frame[4:])
	return frame, err
}

// callerConn is a connection in memory that seems to come from a gateway's caller.
type callerConn struct {
	net.Conn
	from netip.AddrPort
}

func (c callerConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.from) }

// answerCaller answers one request as if the caller had sent it. The limits of connections are the
// gateway's, so those of the listeners do not apply.
func (s *Server) answerCaller(from queue.Caller, frame []byte) ([]byte, error) {
	client, server := newPipe()
	defer client.Close()
	c := newConn(s, callerConn{server, from.Address}, "")
	c.listener, c.principal = &listener{Listener: configs.Listener{Name: from.Listener}, ofGateway: true}, from.Principal
	c.login, c.known = nil, true
	s.mu.Lock()
	closing := s.mu.closing
	if !closing {
		s.attach(c)
	}
	s.mu.Unlock()
	if closing {
		c.cancel()
		return nil, errDraining
	}
	if err := client.SetDeadline(time.Now().Add(gatewayAnswerWithin)); err != nil {
		return nil, err
	}
	if _, err := client.Write(frame); err != nil {
		return nil, err
	}
	return readSized(client, 1<<30)
}

// answerClientRequest answers a request that a gateway on another node has passed on.
func (s *Server) answerClientRequest(b []byte, reply peercall.Reply) {
	from, frame, err := parseClientRequest(b)
	if err != nil {
		reply(nil, err)
		return
	}
	s.host.Go(func() { reply(s.answerCaller(from, frame)) })
}

func encodeClientRequest(c queue.Caller, frame []byte) []byte {
	b := []byte{byte(peercall.ClientRequest)}
	address, _ := c.Address.MarshalText() // it never fails
	for _, text := range []string{c.Principal.Type, c.Principal.Name, string(address), c.Listener} {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	return append(b, frame...)
}

func parseClientRequest(b []byte) (c queue.Caller, frame []byte, err error) {
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	r.Uint8()
	c.Principal = principal.Principal{Type: string(r.Prefixed()), Name: string(r.Prefixed())}
	err = c.Address.UnmarshalText(r.Prefixed())
	c.Listener = string(r.Prefixed())
	return c, r.Rest, errors.Join(r.Err, err)
}
