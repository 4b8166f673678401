package peertls

import (
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/wire"
)

// either is an accepted connection that may or may not use TLS. The first byte shows which, and is
// read before anything is written.
type either struct {
	net.Conn
	config *tls.Config
	found  atomic.Pointer[net.Conn]
}

// tlsHandshake is the first byte that a TLS client sends. Nodes without TLS begin with an F.
const tlsHandshake = 0x16

func (e *either) used() net.Conn {
	if found := e.found.Load(); found != nil {
		return *found
	}
	return e.Conn
}

func (e *either) Read(p []byte) (int, error) {
	if e.found.Load() == nil {
		var first [1]byte
		if _, err := io.ReadFull(e.Conn, first[:]); err != nil {
			return 0, err
		}
		var found net.Conn = &begun{Conn: e.Conn, first: first[:]}
		if first[0] == tlsHandshake {
			found = &conn{wire.EncryptedServer(found, e.config)}
		}
		e.found.Store(&found)
	}
	return e.used().Read(p)
}

func (e *either) Write(p []byte) (int, error) { return e.used().Write(p) }

func (e *either) Close() error { return e.used().Close() }

// NetConn returns the connection below.
func (e *either) NetConn() net.Conn { return e.Conn }

// begun is a connection whose first bytes were read already.
type begun struct {
	net.Conn
	first []byte
}

func (b *begun) Read(p []byte) (int, error) {
	if len(b.first) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}
