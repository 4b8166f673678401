package admin

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// Security says how a client encrypts its connections and who it logs in as. Its zero value
// does neither.
type Security struct {
	TLS            *tls.Config // nil: no encryption
	User, Password string      // User is empty if there is no login
	// ReadPassword, if set, returns the current password for each new connection. Password is used if that fails.
	ReadPassword func() (string, error)
	// Mechanism is PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512. If it is empty, the client takes what
	// the broker offers. It then sends the password itself only through TLS.
	Mechanism string
	Tokens    *Tokens // not nil: the client logs in with these, by OAUTHBEARER
}

// Options returns the settings for the client library, but for the encryption, which is a part
// of how the client dials.
func (s Security) options() []kgo.Opt {
	if s.Tokens != nil {
		return []kgo.Opt{kgo.SASL(tokenLogin{s.Tokens})}
	}
	if s.User == "" {
		return nil
	}
	auth := func(context.Context) (scram.Auth, error) {
		return scram.Auth{User: s.User, Pass: s.currentPassword()}, nil
	}
	plainAuth := func(context.Context) (plain.Auth, error) {
		return plain.Auth{User: s.User, Pass: s.currentPassword()}, nil
	}
	byName := map[string]sasl.Mechanism{"SCRAM-SHA-512": scram.Sha512(auth), "SCRAM-SHA-256": scram.Sha256(auth), "PLAIN": plain.Plain(plainAuth)}
	if s.Mechanism != "" {
		return []kgo.Opt{kgo.SASL(byName[s.Mechanism])}
	}
	all := []sasl.Mechanism{byName["SCRAM-SHA-512"], byName["SCRAM-SHA-256"]}
	if s.TLS != nil {
		all = append(all, byName["PLAIN"])
	}
	return []kgo.Opt{kgo.SASL(all...)}
}

// currentPassword tolerates a file that is missing or empty for a moment, as it is while it is replaced.
func (s Security) currentPassword() string {
	if s.ReadPassword != nil {
		if password, err := s.ReadPassword(); err == nil {
			return password
		}
	}
	return s.Password
}

// Options returns the settings for a client that is not made by Connect.
func (s Security) Options() []kgo.Opt {
	opts := s.options()
	if s.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(s.TLS))
	}
	return opts
}

// encrypt begins TLS on a new connection.
func (s Security) encrypt(ctx context.Context, conn net.Conn, address string) (net.Conn, error) {
	if s.TLS == nil {
		return conn, nil
	}
	config := s.TLS.Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	encrypted := tls.Client(conn, config)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		_ = conn.Close()      // err matters more
		if ctx.Err() != nil { // the broker stands still; after an error of this type the client library looks for its successor
			return nil, &net.OpError{Op: "dial", Err: &handshakeError{err: err}}
		}
		return nil, &handshakeError{err: err}
	}
	return encrypted, nil
}

// handshakeError says that a broker was reached, and TLS did not come about.
type handshakeError struct {
	err   error
	again bool // the same broker is worth another try
}

// Temporary tells the client library whether to repeat the request.
func (e *handshakeError) Temporary() bool { return e.again }

func (e *handshakeError) Unwrap() error { return e.err }

func (e *handshakeError) Error() string {
	var unknown *tls.CertificateVerificationError
	var plain tls.RecordHeaderError
	var invalid x509.CertificateInvalidError
	var otherHost x509.HostnameError
	switch {
	case errors.As(e.err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Sprintf("its certificate, or that of its CA, has expired or is not valid yet (%s); check this machine's clock, and otherwise renew that certificate", invalid.Detail)
	case errors.As(e.err, &otherHost):
		return fmt.Sprintf("its certificate is for another host: %v; connect by a name that the certificate has, or issue one with this name", otherHost)
	case errors.As(e.err, &unknown):
		return fmt.Sprintf("its certificate is not trusted: %v; pass its CA certificate with --tls-ca", unknown.Err)
	case errors.As(e.err, &plain):
		return "this port does not use TLS; remove the TLS settings (such as --tls-ca), or connect to a TLS port"
	case errors.Is(e.err, context.DeadlineExceeded):
		// A node listens from its start, but responds only once it has the cluster's metadata.
		return "it accepted the connection but did not complete the TLS handshake in time; it may be frozen, or starting and waiting for a majority of the nodes, so check its log"
	}
	return "TLS: " + e.err.Error()
}

// advice suggests a fix if the first handshake was cut off, which is what a plaintext broker does.
func (e *handshakeError) advice() string {
	op, _ := errors.AsType[*net.OpError](e.err)
	reset := op != nil && op.Op == "read" && !op.Timeout()
	if reset || errors.Is(e.err, io.EOF) {
		return "; this port may not use TLS, so try without the TLS settings (such as --tls-ca)"
	}
	return ""
}

// loginError explains a refused login, or returns nil if err is something else.
func (s Security) loginError(addresses string, err error) error {
	var first *kgo.ErrFirstReadEOF
	switch {
	case errors.Is(err, kerr.SaslAuthenticationFailed) && s.Tokens != nil:
		return fmt.Errorf("%s does not accept the token; see the broker's log for the reason", addresses)
	// This only selects the advice. The protocol has no code for it, and franz-go does not expose the response's tagged fields.
	case errors.Is(err, kerr.SaslAuthenticationFailed) && strings.Contains(err.Error(), "too many sign-ins"):
		return fmt.Errorf("%s: authentication failed for %s: too many sign-ins have failed from this address; check the password, and try again in a few seconds", addresses, s.User)
	case errors.Is(err, kerr.SaslAuthenticationFailed) && s.Password != strings.TrimSpace(s.Password):
		return fmt.Errorf("%s: authentication failed for %s: wrong user or password; the password begins or ends with white space, so check that this is intended", addresses, s.User)
	case errors.Is(err, kerr.SaslAuthenticationFailed) && s.Mechanism == "":
		return fmt.Errorf("%s: authentication failed for %s: wrong user or password; if the user has only SCRAM-SHA-256, set sasl.mechanism in a --client-config file", addresses, s.User)
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return fmt.Errorf("%s: authentication failed for %s: wrong user or password", addresses, s.User)
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return fmt.Errorf("%s offers no SASL mechanism that this client can use (see sasl.enabled.mechanisms); PLAIN is chosen automatically only with TLS", addresses)
	case errors.Is(err, kerr.IllegalSaslState):
		return fmt.Errorf("%s does not use authentication; remove --login and --user, or connect to a SASL port", addresses)
	case errors.As(err, &first) && s.User == "" && s.Tokens == nil && s.TLS != nil:
		return fmt.Errorf("%s closed the connection after the TLS handshake; it may require authentication (--user or --login)", addresses)
	case errors.As(err, &first) && s.User == "" && s.Tokens == nil:
		return fmt.Errorf("%s closed the connection immediately; it may require authentication (--user or --login) or TLS (--tls-ca), or it may not be a Kafka port", addresses)
	}
	return nil
}
