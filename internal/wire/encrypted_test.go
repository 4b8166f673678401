package wire_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509/pkix"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/wire"
)

// countedConn counts what is written to it.
type countedConn struct {
	net.Conn
	writes, bytes atomic.Int64
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	c.bytes.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// encryptedPair returns both ends of a TLS connection, and what is below the server's.
func encryptedPair(t testing.TB) (client, server *wire.Encrypted, below *countedConn) {
	t.Helper()
	ca := certtest.NewAuthority(t)
	file := ca.Issue(t, pkix.Name{CommonName: "server"})
	pair, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	dialed, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	below = &countedConn{Conn: accepted}
	server = wire.EncryptedServer(below, &tls.Config{Certificates: []tls.Certificate{pair}, DynamicRecordSizingDisabled: true})
	client = wire.EncryptedClient(dialed, ca.Client(t, ""))
	// The handshake comes with the first write, whatever its size.
	first := make([]byte, 100_000)
	done := make(chan error, 1)
	go func() {
		_, err := io.ReadFull(server, make([]byte, len(first)))
		done <- err
	}()
	if _, err := client.Write(first); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return client, server, below
}

// TestEncryptedWrites: what is written arrives, in full records and few writes.
func TestEncryptedWrites(t *testing.T) {
	client, server, below := encryptedPair(t)
	random := rand.NewChaCha8([32]byte{})
	for _, c := range []struct {
		bytes, writes int
	}{{1, 1}, {16 << 10, 1}, {16<<10 + 1, 1}, {100_000, 1}, {128 << 10, 1}, {128<<10 + 1, 2}, {1 << 20, 8}} {
		sent := make([]byte, c.bytes)
		random.Read(sent)
		below.writes.Store(0)
		below.bytes.Store(0)
		failed := make(chan error, 1)
		go func() {
			n, err := server.Write(sent)
			if err == nil && n != len(sent) {
				err = io.ErrShortWrite
			}
			failed <- err
		}()
		got := make([]byte, c.bytes)
		if _, err := io.ReadFull(client, got); err != nil {
			t.Fatal(err)
		}
		if err := <-failed; err != nil {
			t.Fatal(err)
		}
		records := (c.bytes + 16<<10 - 1) / (16 << 10)
		if n := int(below.writes.Load()); !bytes.Equal(got, sent) || n != c.writes || int(below.bytes.Load()) > c.bytes+records*30 {
			t.Errorf("%d bytes: %d writes of %d bytes, want %d writes with full records", c.bytes, n, below.bytes.Load(), c.writes)
		}
	}
}

// TestEncryptedWriteToAClosedConnection returns the error of the connection below.
func TestEncryptedWriteToAClosedConnection(t *testing.T) {
	_, server, _ := encryptedPair(t)
	server.NetConn().Close()
	if _, err := server.Write(make([]byte, 1<<20)); err == nil {
		t.Error("no error")
	}
}

// BenchmarkEncryptedWrite is a stream of large writes to a client that reads them.
func BenchmarkEncryptedWrite(b *testing.B) {
	for _, c := range []struct {
		name  string
		write func(s *wire.Encrypted) io.Writer
	}{
		{"together", func(s *wire.Encrypted) io.Writer { return s }},
		{"one by one", func(s *wire.Encrypted) io.Writer { return s.Conn }},
	} {
		b.Run(c.name, func(b *testing.B) {
			client, server, _ := encryptedPair(b)
			read := make(chan int64, 1)
			go func() {
				n, _ := io.Copy(io.Discard, client)
				read <- n
			}()
			block := make([]byte, 128<<10)
			b.SetBytes(int64(len(block)))
			b.ReportAllocs()
			w := c.write(server)
			for b.Loop() {
				if _, err := w.Write(block); err != nil {
					b.Fatal(err)
				}
			}
			server.NetConn().Close()
			<-read
		})
	}
}
