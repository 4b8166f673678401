package amqp

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
)

// What a connection may do before it is open, and what is offered for afterwards.
const (
	loginWithin   = 10 * time.Second
	loginFrameMax = 8192

	leastFrameMax    = 4096
	offeredFrameMax  = 128 << 10
	offeredChannels  = 2047
	offeredHeartbeat = 60 // seconds

	guest = "guest"
)

// What the gateway announces. Version is that of the RabbitMQ whose behaviour this is, because clients choose theirs by it.
const (
	Product     = "Fanfold"
	Version     = "3.13.7"
	ClusterName = "fanfold"
)

func (g *Gateway) serverProperties() Table {
	return Table{
		"product": Product, "version": Version, "product_version": g.version, "platform": "Go", "cluster_name": ClusterName,
		"capabilities": Table{
			"publisher_confirms": true, "exchange_exchange_bindings": true, "basic.nack": true, "consumer_cancel_notify": true, "connection.blocked": true,
			"consumer_priorities": true, "authentication_failure_close": true, "per_consumer_qos": true, "direct_reply_to": true,
		},
	}
}

// login takes a connection from its first byte to connection.open-ok.
func (c *conn) login() error {
	if err := c.greet(); err != nil {
		return err
	}
	c.caller.LoginOptional = c.g.port.Anonymous != gateway.Nobody
	mechanisms := "PLAIN AMQPLAIN"
	if len(c.certificates()) > 0 {
		mechanisms += " EXTERNAL"
	}
	if c.g.port.Anonymous != gateway.Nobody {
		mechanisms += " ANONYMOUS"
	}
	c.send(c.begin(0, frame.ConnectionStart).Uint8(0).Uint8(9).Table(c.g.serverProperties()).Long(mechanisms).Long("en_US"))
	if err := c.startOk(); err != nil {
		return err
	}
	c.send(c.begin(0, frame.ConnectionTune).Uint16(offeredChannels).Uint32(offeredFrameMax).Uint16(offeredHeartbeat))
	if err := c.tuneOk(); err != nil {
		return err
	}
	a, err := c.expect(frame.ConnectionOpen)
	if err != nil {
		return err
	}
	virtualHost, _, _ := a.Short(), a.Short(), a.Bits()
	if err := malformed(a.End()); err != nil {
		return err
	}
	if err := c.g.checkHost(c.ctx, virtualHost); err != nil {
		return err
	}
	c.virtualHost = virtualHost
	c.since = c.g.queues.Now()
	c.send(c.begin(0, frame.ConnectionOpenOk).Short(""))
	return nil
}

// greet reads the client's first bytes. To another protocol it answers with its own.
func (c *conn) greet() error {
	if err := c.handshake(); err != nil {
		return err
	}
	for c.in.to < len(frame.Greeting) {
		if c.fill(len(frame.Greeting)) != nil {
			return errGone
		}
	}
	if c.in.from = len(frame.Greeting); string(c.in.buf[:c.in.from]) != frame.Greeting {
		c.g.log.Warn(wrongProtocol, "peer", c.caller.Address, "cause", otherProtocol(string(c.in.buf[:c.in.from])))
		c.endOutput([]byte(frame.Greeting))
		return errGone
	}
	return nil
}

// wrongProtocol is logged because such a client only sees that its connection has ended.
const wrongProtocol = "a client cannot connect to the AMQP port"

// handshake begins TLS, if the port has it. A health check that only connects is not logged.
func (c *conn) handshake() error {
	t, ok := c.nc.(*tls.Conn)
	if !ok {
		return nil
	}
	err := t.Handshake()
	if err == nil {
		return nil
	}
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		c.g.log.Warn(wrongProtocol, "peer", c.caller.Address, "cause", "the port has TLS, and the client has not; use amqps://")
	} else if c.ctx.Err() == nil && !errors.Is(err, io.EOF) && !errno.Is(err, syscall.ECONNRESET) {
		c.g.log.Warn(wrongProtocol, "peer", c.caller.Address, "cause", "TLS has failed; check that each side trusts the other's certificate: "+err.Error())
	}
	return errGone
}

// otherProtocol says what a client with these first bytes speaks.
func otherProtocol(first string) string {
	switch {
	case strings.HasPrefix(first, "\x16\x03"):
		return "the client has TLS, and the port has not; use amqp://, or set amqp.ssl.keystore.location"
	case strings.HasPrefix(first, "AMQP"):
		return "the client speaks another version of AMQP, such as 1.0; use one for 0-9-1"
	}
	return "the client does not speak AMQP; the management API is on the HTTP port"
}

// expect reads the next method of the login.
func (c *conn) expect(want frame.Method) (a frame.Args, _ error) {
	for {
		f, err := c.next()
		if err != nil {
			return a, err
		}
		if f.Type == frame.TypeHeartbeat {
			continue
		}
		switch c.method, a = frame.ParseMethod(f.Payload); {
		case f.Type != frame.TypeMethod || f.Channel != 0:
		case c.method == want:
			return a, nil
		case c.method == frame.ConnectionClose:
			return a, errClosed
		}
		return a, errorf(CommandInvalid, "expected method %v on channel 0", want)
	}
}

func (c *conn) startOk() error {
	a, err := c.expect(frame.ConnectionStartOk)
	if err != nil {
		return err
	}
	properties, mechanism, response, _ := a.Table(), a.Short(), a.Long(), a.Short()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	name, _ := properties["connection_name"].(string)
	c.name = strings.Clone(register.CleanName(name))
	can, _ := properties["capabilities"].(Table)
	c.tellCancel, c.tellBlocked = can["consumer_cancel_notify"] == true, can["connection.blocked"] == true //nolint:staticcheck // they are no bools
	caller, user, err := c.authenticate(mechanism, response)
	if tell, _ := can["authentication_failure_close"].(bool); err != nil && !tell {
		return errGone
	} else if err != nil {
		c.method = 0
		return errorf(AccessRefused, "Login was refused using authentication mechanism %s: %v", mechanism, err)
	}
	c.caller, c.user = caller, user
	c.mechanism = mechanism
	c.properties = keptOf(properties)
	return nil
}

var errNoGuests = &queueapi.Error{
	Kind: queueapi.Unauthenticated, Text: "this needs a user of the cluster; to allow guest, start the broker with amqp.anonymous=true",
}

func (c *conn) certificates() []*x509.Certificate {
	if t, ok := c.nc.(*tls.Conn); ok && len(t.ConnectionState().VerifiedChains) > 0 {
		return t.ConnectionState().PeerCertificates
	}
	return nil
}

// authenticate returns who logs in, and the name that its messages may have as user_id.
func (c *conn) authenticate(mechanism string, response []byte) (_ queueapi.Caller, user string, _ error) {
	var password string
	switch chain := c.certificates(); {
	case mechanism == "PLAIN":
		_, login, _ := strings.Cut(string(response), "\x00")
		user, password, _ = strings.Cut(login, "\x00")
	case mechanism == "AMQPLAIN":
		t, _ := frame.ParseTable(response) // without a table there is no user
		user, _ = t["LOGIN"].(string)
		password, _ = t["PASSWORD"].(string)
	case mechanism == "ANONYMOUS" && c.g.port.Anonymous == gateway.Nobody:
		return c.caller, "", errNoGuests
	case mechanism == "ANONYMOUS":
		return c.caller, guest, nil
	case mechanism == "EXTERNAL" && len(chain) > 0:
		caller, err := c.g.queues.LoginCertificate(c.caller, chain)
		return caller, caller.Principal.Name, err
	default:
		return c.caller, "", &queueapi.Error{Kind: queueapi.Unauthenticated, Text: "this mechanism was not offered"}
	}
	return c.checkSecret(user, password)
}

// checkSecret checks a password, or a token of an identity provider in its place.
func (c *conn) checkSecret(user, secret string) (_ queueapi.Caller, name string, _ error) {
	isGuest := user == guest && secret == guest
	switch {
	case isGuest && c.g.port.Anonymous != gateway.Nobody:
		return c.caller, guest, nil
	case strings.HasPrefix(secret, "eyJ") && strings.Count(secret, ".") == 2:
		c.hasToken = true
		caller, err := c.g.queues.LoginToken(c.caller, secret)
		return caller, caller.Principal.Name, err
	}
	caller, err := c.g.queues.LoginPassword(c.ctx, c.caller, user, secret)
	if err != nil && isGuest {
		err = errNoGuests
	}
	return caller, user, err
}

// tuneOk takes the client's limits. One that is not allowed gets no answer, as the protocol demands.
func (c *conn) tuneOk() error {
	a, err := c.expect(frame.ConnectionTuneOk)
	if err != nil {
		return err
	}
	channels, frameMax, heartbeat := a.Uint16(), a.Uint32(), a.Uint16()
	if a.End() != nil || channels == 0 || channels > offeredChannels || frameMax < leastFrameMax || frameMax > offeredFrameMax {
		c.g.log.Warn("a client of AMQP is cut off: channel_max must be from 1 to 2047, and frame_max from 4096 to 131072",
			"peer", c.caller.Address, "channel_max", channels, "frame_max", frameMax)
		return errGone
	}
	c.heartbeat = heartbeat
	if c.channelMax, c.frameMax = int(channels), int(frameMax); heartbeat > 0 {
		c.startHeartbeats(time.Duration(heartbeat) * time.Second)
	}
	return nil
}

// updateSecret takes a fresh token. As in RabbitMQ, it has no effect on other logins, which do not expire.
func (c *conn) updateSecret(a *frame.Args) error {
	secret, _ := a.Long(), a.Short()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if c.hasToken {
		if caller, err := c.g.queues.LoginToken(c.caller, string(secret)); err != nil || caller.Principal != c.caller.Principal {
			return errorf(NotAllowed, "New secret was refused by one of the backends")
		}
	}
	c.send(c.begin(0, frame.ConnectionUpdateSecretOk))
	return nil
}
