// Package peertls encrypts the connections between the nodes of a cluster, and lets in only
// nodes that have a certificate.
//
// A node has a directory with three PEM files, named as in a TLS secret of Kubernetes:
//
//	ca.crt   the authorities of the cluster's nodes, and of nobody else
//	tls.crt  the node's certificate, for servers and for clients
//	tls.key  its key
//
// The files are read again when they change. A certificate names the node that it is for:
// by the URI fanfold://node/3, or by the host name or address under which the other nodes reach
// the node.
package peertls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/wire"
)

// Names of the files in a node's directory.
const (
	AuthoritiesFile = "ca.crt"
	CertificateFile = "tls.crt"
	KeyFile         = "tls.key"
)

// Identity secures the connections of one node. Its methods may be called from any goroutine.
type Identity struct {
	files    *certs.Server
	required bool
}

// Load reads the files of a directory. If TLS is not required, the node also talks to nodes that
// have none: that is for the time in which a running cluster gets its certificates.
func Load(dir string, required bool, logger *slog.Logger) (*Identity, error) {
	files, err := certs.Load(certs.Source{
		Certificates: filepath.Join(dir, CertificateFile), Key: filepath.Join(dir, KeyFile), Authorities: filepath.Join(dir, AuthoritiesFile),
	}, &tls.Config{MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAndVerifyClientCert}, logger.With("listener", "PEER"))
	if err != nil {
		return nil, fmt.Errorf("certificate for other nodes: %w", err)
	}
	return &Identity{files: files, required: required}, nil
}

// Expires returns when the node's certificate expires.
func (i *Identity) Expires() time.Time {
	return i.files.Expires()
}

// Expired returns an error with the remedy if the node cannot connect to others, because its certificate or its CA has expired.
func (i *Identity) Expired() error {
	if !i.required { // it connects without TLS instead
		return nil
	}
	return i.files.Expired("PEER")
}

// Register adds a metric that says when the certificate expires.
func (i *Identity) Register(listener string, to prometheus.Registerer) {
	i.files.Register(listener, to)
}

// FindingSource reports a certificate that is about to expire, and files that have become unusable.
func (i *Identity) FindingSource(listener string) finding.Source {
	return i.files.FindingSource(listener)
}

// Watch logs a warning when the certificate is about to expire, until ctx ends.
func (i *Identity) Watch(ctx context.Context) { i.files.Watch(ctx) }

// client returns the configuration for a connection to another node. Check verifies the identity of
// that node later, when the node has sent its id.
func (i *Identity) client() *tls.Config {
	own := i.files.Config()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: own.Certificates, DynamicRecordSizingDisabled: true,
		InsecureSkipVerify: true, // the certificate is verified here, and its names in Check
		VerifyConnection: func(state tls.ConnectionState) error {
			options := x509.VerifyOptions{Roots: own.ClientCAs, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
			for _, c := range state.PeerCertificates[1:] {
				options.Intermediates.AddCert(c)
			}
			_, err := state.PeerCertificates[0].Verify(options)
			return err
		},
	}
}

// Dial connects to an address.
type Dial = func(ctx context.Context, address string) (net.Conn, error)

// TCP connects over TCP.
func TCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// Dial returns a function that connects to other nodes by way of dial.
func (i *Identity) Dial(dial Dial) Dial {
	return func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		secured := &conn{wire.EncryptedClient(nc, i.client())}
		if err := secured.HandshakeContext(ctx); err == nil {
			return secured, nil
		} else if _ = nc.Close(); i.required || ctx.Err() != nil {
			if _, plain := errors.AsType[tls.RecordHeaderError](err); plain || errors.Is(err, io.EOF) || errno.Is(err, syscall.ECONNRESET) {
				return nil, fmt.Errorf("the node at %s does not use TLS: start it with --peer-tls", address)
			}
			return nil, fmt.Errorf("TLS with the node at %s: %w", address, err)
		}
		return dial(ctx, address)
	}
}

// Listen returns a listener whose connections are encrypted. Their handshake begins with the
// first read, so that a silent client holds up nobody.
func (i *Identity) Listen(l net.Listener) net.Listener { return &listener{l, i} }

type listener struct {
	net.Listener
	identity *Identity
}

func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.identity.Accept(nc), nil
}

// Accept encrypts one accepted connection, as Listen does.
func (i *Identity) Accept(nc net.Conn) net.Conn {
	if !i.required {
		return &either{Conn: nc, config: i.files.Config()}
	}
	return &conn{wire.EncryptedServer(nc, i.files.Config())}
}

// conn is an encrypted connection. Close sends no close_notify alert, because that write could
// block on a node that does not read. Frames have lengths and checksums of their own.
type conn struct{ *wire.Encrypted }

func (c *conn) Close() error { return c.NetConn().Close() }

// Check returns an error unless the certificate of a connection is for a node with that id, or
// for the host of the address at which others reach it.
func (i *Identity) Check(nc net.Conn, id int32, address string) error {
	if e, ok := nc.(*either); ok {
		nc = e.used()
	}
	secured, ok := nc.(*conn)
	if !ok {
		if i.required {
			return errors.New("connections between nodes need TLS: start the node with --peer-tls")
		}
		return nil
	}
	list := secured.ConnectionState().PeerCertificates
	if len(list) == 0 {
		return errors.New("the node shows no certificate")
	}
	return names(list[0], id, address)
}

// CheckOwn returns an error if other nodes would refuse this one for its certificate's names.
// From then on, a renewed certificate is used only if it passes the same check.
func (i *Identity) CheckOwn(id int32, address string) error {
	return i.files.Require(func(c *x509.Certificate) error { return names(c, id, address) })
}

const uriScheme, uriHost = "fanfold", "node"

// URI returns the name of a node in its certificate.
func URI(id int32) *url.URL {
	return &url.URL{Scheme: uriScheme, Host: uriHost, Path: "/" + strconv.Itoa(int(id))}
}

// names reports whether a certificate is that of a node. If it has a name for nodes, host names
// do not count: whoever made it wanted to bind it to an id.
func names(c *x509.Certificate, id int32, address string) error {
	var ids []string
	for _, u := range c.URIs {
		if u.Scheme == uriScheme && u.Host == uriHost {
			ids = append(ids, strings.TrimPrefix(u.Path, "/"))
		}
	}
	if slices.Contains(ids, strconv.Itoa(int(id))) {
		return nil
	}
	if len(ids) > 0 {
		return fmt.Errorf("the certificate is that of node %s, and not of node %d: give each node its own, or correct its --node-id", strings.Join(ids, ", "), id)
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	if err := c.VerifyHostname(host); err != nil {
		return fmt.Errorf("the certificate is not that of node %d: it needs the name %v, or that of the host %q: %w", id, URI(id), host, err)
	}
	return nil
}
