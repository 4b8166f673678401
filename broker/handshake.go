package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wire"
)

// computing returns how many clients' keys may be computed with at the same time: half of the
// processors, so that a crowd that connects at once does not stop everybody else.
func computing() int { return max(1, runtime.GOMAXPROCS(0)/2) }

// compute waits for its turn to do what takes long for the processor. The caller calls done
// afterwards.
func (s *Server) compute(ctx context.Context) (done func()) {
	select {
	case s.turns <- struct{}{}:
		return func() { <-s.turns }
	case <-ctx.Done():
		return func() {}
	}
}

// handshakeConn lets a TLS handshake compute only in its turn. While it waits for the client,
// others have the turn.
type handshakeConn struct {
	net.Conn
	c     *conn
	done  func() // ends the turn; nil after the handshake
	spoke bool   // the client has sent something
}

func (h *handshakeConn) Read(p []byte) (int, error)  { return h.pass(h.Conn.Read, p) }
func (h *handshakeConn) Write(p []byte) (int, error) { return h.pass(h.Conn.Write, p) }

func (h *handshakeConn) pass(do func([]byte) (int, error), p []byte) (int, error) {
	if h.done == nil {
		return do(p)
	}
	h.done()
	n, err := do(p)
	h.done, h.spoke = h.c.srv.compute(h.c.ctx), h.spoke || n > 0
	return n, err
}

// handshake agrees on keys with the client, if the listener has TLS, and finds out who the
// client is if it shows a certificate.
func (c *conn) handshake() error {
	if c.listener.certificates == nil {
		return nil
	}
	// Java clients try another node after a closed connection, but throw an exception when they see an expired certificate.
	if c.srv.health.OutForCertificate() && time.Now().After(c.listener.certificates.Expires()) {
		return io.EOF
	}
	deadline := time.Now().Add(c.srv.cfg.FirstRequestTimeout)
	if err := errors.Join(c.setReadDeadline(deadline), c.nc.SetWriteDeadline(deadline)); err != nil {
		return err
	}
	gate := &handshakeConn{Conn: c.nc, c: c, done: c.srv.compute(c.ctx)}
	t := wire.EncryptedServer(gate, c.listener.certificates.Config())
	err := t.Handshake()
	gate.done()
	gate.done = nil
	// A balancer's health check only connects. librdkafka closes its bootstrap connections as soon as one has responded.
	if err != nil && (!gate.spoke || hasHungUp(err)) && !errors.Is(err, os.ErrDeadlineExceeded) {
		return io.EOF
	}
	if err != nil {
		return c.handshakeError(err)
	}
	c.stream, c.writeDeadline = t, deadline
	return c.certificateHolder(t.ConnectionState())
}

// certificateHolder takes the client's certificate for its name, unless there is a login.
func (c *conn) certificateHolder(state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return nil
	}
	c.certified = state.PeerCertificates[0].NotAfter
	if c.listener.SASL() {
		return nil
	}
	dn, err := principal.DistinguishedName(state.PeerCertificates[0].RawSubject)
	if err != nil {
		return c.refuseCertificate("%v", err)
	}
	name, ok := c.listener.rules.Name(dn)
	if !ok {
		return c.refuseCertificate("no rule of ssl.principal.mapping.rules fits the client's certificate, which is for %q", host.Clip(dn))
	}
	c.principal = principal.User(name)
	c.srv.metrics.logins.WithLabelValues(byCertificate).Inc()
	c.audit(audit.Entry{Event: audit.Login, Mechanism: byCertificate})
	return nil
}

// hasHungUp reports whether the client has closed the connection without an alert.
func hasHungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// byCertificate stands for a mechanism where a client logs in with a certificate.
const byCertificate = "certificate"

// refuseCertificate returns the error for a client whose certificate is not good for a login.
func (c *conn) refuseCertificate(format string, args ...any) error {
	err := badInputf(format, args...)
	c.srv.metrics.loginsFailed.Inc()
	c.audit(audit.Entry{Event: audit.LoginFailed, Principal: "somebody unknown", Mechanism: byCertificate, Error: err.Error()})
	return err
}

// handshakeError says what a client did wrong. A client without TLS has got no answer so far,
// and gets none: those that expect Kafka would take a TLS alert for a huge answer.
func (c *conn) handshakeError(err error) error {
	var plain tls.RecordHeaderError
	if !errors.As(err, &plain) {
		if c.ctx.Err() != nil || c.draining.Load() {
			return errDraining
		}
		const text = "TLS handshake on listener %s: %v"
		if _, shown := errors.AsType[*tls.CertificateVerificationError](err); shown {
			return c.refuseCertificate(text, c.listener.Name, err)
		}
		if distrusts(err) {
			return badInputf("TLS handshake on listener %s: the client does not seem to trust the broker's certificate; "+
				"give it the broker's authority, and connect by a name that the certificate has (%v)", c.listener.Name, err)
		}
		return badInputf(text, c.listener.Name, err)
	}
	what, http := "something else than TLS", isHTTP(plain.RecordHeader[:])
	switch {
	case http:
		what = "HTTP"
	case plain.RecordHeader[0] == 0:
		what = "Kafka without TLS"
	}
	return &badInput{http: http, cause: fmt.Sprintf("%s spoken to listener %s, which has TLS; a client's settings need security.protocol=%s",
		what, c.listener.Name, c.listener.Protocol)}
}

// Alerts of TLS (RFC 8446, section 6).
const (
	alertBadRecordMAC       tls.AlertError = 20
	alertBadCertificate     tls.AlertError = 42
	alertCertificateUnknown tls.AlertError = 46
	alertUnknownAuthority   tls.AlertError = 48
)

// distrusts reports whether a handshake has failed in a way that it does if the client refuses the
// broker's certificate. With TLS 1.3, OpenSSL sends its alert without encryption, which Go reads as
// a damaged record. Go's type of these alerts is not exported, so only their texts can be compared.
func distrusts(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok {
		return false
	}
	is := func(alert tls.AlertError) bool { return op.Err.Error() == alert.Error() }
	return is(alertBadRecordMAC) || op.Op == "remote error" && (is(alertBadCertificate) || is(alertCertificateUnknown) || is(alertUnknownAuthority))
}

// farewell tells a client with TLS that the end of the stream is no accident.
func (c *conn) farewell() {
	if t, ok := c.stream.(*wire.Encrypted); ok {
		_ = c.nc.SetWriteDeadline(time.Now().Add(time.Second)) // if it fails, so does the next line
		_ = t.CloseWrite()
	}
}
