package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// HTTPConfig configures an HTTPServer.
type HTTPConfig struct {
	Address  string
	Registry *prometheus.Registry // what /metrics shows
	Logger   *slog.Logger

	// Keystore is a PEM file with certificate and key. If it is empty, there is no TLS.
	Keystore string
	// Key is a PEM file with the key, if Keystore does not have it.
	Key string
	// Truststore is a PEM file with authorities. Who shows a certificate of theirs may see
	// everything.
	Truststore string
	// Login asks for the name and password of one of the cluster's users.
	Login bool

	// The passwords of these files, if they are key stores, and of an encrypted key.
	KeystorePassword, KeyPassword, TruststorePassword string
}

// httpAccess says who may see more than the health.
type httpAccess struct {
	login, certificate bool
	certificates       *certs.Server // nil: no TLS
}

func newHTTPAccess(cfg *HTTPConfig) (a httpAccess, err error) {
	a.login, a.certificate = cfg.Login, cfg.Truststore != ""
	if cfg.Keystore == "" {
		if a.certificate {
			return a, errors.New("http.ssl.truststore.location needs http.ssl.keystore.location: certificates are part of TLS")
		}
		return a, nil
	}
	a.certificates, err = certs.Load(certs.Source{
		Certificates: cfg.Keystore, Key: cfg.Key, Authorities: cfg.Truststore,
		CertificatesPassword: cfg.KeystorePassword, KeyPassword: cfg.KeyPassword, AuthoritiesPassword: cfg.TruststorePassword,
	},
		&tls.Config{MinVersion: tls.VersionTLS12, ClientAuth: tls.VerifyClientCertIfGiven}, cfg.Logger.With("listener", "HTTP"))
	if err != nil {
		return a, fmt.Errorf("certificate for HTTP: %w", err)
	}
	a.certificates.Register("HTTP", cfg.Registry)
	return a, nil
}

// WatchCertificate reports a certificate that is about to end, until ctx ends.
func (h *HTTPServer) WatchCertificate(ctx context.Context) {
	if h.access.certificates != nil {
		h.access.certificates.Watch(ctx)
	}
}

// secure encrypts the connections of a listener, if there is a certificate.
func (a *httpAccess) secure(ln net.Listener) net.Listener {
	if a.certificates == nil {
		return ln
	}
	return tls.NewListener(ln, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		config := a.certificates.Config().Clone()
		config.NextProtos = []string{"h2", "http/1.1"}
		return config, nil
	}})
}

// guard lets only those through who may see more than the health.
func (h *HTTPServer) guard(next http.Handler) http.Handler {
	if !h.access.login && !h.access.certificate {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status, text := h.refusal(r); status != 0 {
			if status == http.StatusUnauthorized && h.access.login {
				w.Header().Set("WWW-Authenticate", `Basic realm="fanfold", charset="UTF-8"`)
			}
			sayStatus(w, status, text)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// refusal returns why a request is refused, or 0.
func (h *HTTPServer) refusal(r *http.Request) (status int, text string) {
	if h.access.certificate && r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return 0, ""
	}
	user, password, given := r.BasicAuth()
	if !h.access.login || !given {
		return http.StatusUnauthorized, "this needs a login, or a certificate that the broker trusts; /healthz and /readyz do not"
	}
	s := h.groups.Load()
	if s == nil {
		return http.StatusServiceUnavailable, "starting: nobody can log in yet"
	}
	return s.admitHTTP(r.Context(), user, password, r.RemoteAddr)
}

// admitHTTP checks a user's password. With an authorizer, the user must also be allowed to
// describe the cluster.
func (s *Server) admitHTTP(ctx context.Context, user, password, address string) (status int, text string) {
	entry := audit.Entry{Event: audit.LoginFailed, Principal: "somebody unknown", Address: address, Listener: "HTTP", Mechanism: "Basic"}
	image := s.node.Image()
	if len(image.Credentials(user)) > 0 {
		entry.Principal = principal.User(user).String()
	}
	if _, _, err := (&plainLogin{srv: s}).Step([]byte("\x00" + user + "\x00" + password)); err != nil {
		entry.Error = err.Error()
		s.cfg.Audit.Write(entry)
		select { // guessing is slow
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
		return http.StatusUnauthorized, "no such user, or not this password"
	}
	if s.cfg.Authorizer == nil {
		return 0, ""
	}
	from, _ := netip.ParseAddrPort(address) // no rule for an address fits an invalid one
	who := acl.Asker{Principal: principal.User(user), Host: acl.PlainAddr(from.Addr())}
	if image.ACLs().Allowed(s.cfg.Authorizer, who, acl.Cluster, acl.ClusterName).Has(acl.Describe) {
		return 0, ""
	}
	entry.Event, entry.Operation, entry.Resource = audit.Refused, "describe", "cluster"
	s.cfg.Audit.Write(entry)
	return http.StatusForbidden, "this needs the right to describe the cluster"
}
