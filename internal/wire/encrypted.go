package wire

import (
	"crypto/tls"
	"net"
	"sync"
)

const (
	// RecordBytes is how much a full TLS record carries.
	RecordBytes = 16 << 10
	// recordOverhead is more than encryption adds to a record.
	recordOverhead = 256
	// togetherRecords is how many records are written together.
	togetherRecords = 8
	// EncryptedBytes is how much to write at once, if there is so much: then each write of the
	// connection below is as large as it can be.
	EncryptedBytes = togetherRecords * RecordBytes
)

// Encrypted is a TLS connection that is fast with large writes. By itself, crypto/tls gives the
// kernel each record of 16 KiB separately; this connection gives it many at once. The
// configuration should have DynamicRecordSizingDisabled, so that records are full from the
// start.
type Encrypted struct {
	*tls.Conn
	records *records
}

// EncryptedServer returns the server's side of a TLS connection over nc.
func EncryptedServer(nc net.Conn, config *tls.Config) *Encrypted {
	r := &records{Conn: nc}
	return &Encrypted{tls.Server(r, config), r}
}

// EncryptedClient returns the client's side of a TLS connection over nc.
func EncryptedClient(nc net.Conn, config *tls.Config) *Encrypted {
	r := &records{Conn: nc}
	return &Encrypted{tls.Client(r, config), r}
}

// NetConn returns the connection below.
func (e *Encrypted) NetConn() net.Conn { return e.records.Conn }

// Write encrypts and writes p. Only one goroutine may write at a time.
func (e *Encrypted) Write(p []byte) (n int, err error) {
	if err := e.Handshake(); err != nil { // its messages must not be gathered
		return 0, err
	}
	for len(p)-n > RecordBytes {
		e.records.gather()
		m, err := e.Conn.Write(p[n:min(len(p), n+EncryptedBytes)])
		if flushed := e.records.flush(); err == nil {
			err = flushed
		}
		n += m
		if err != nil {
			return n, err
		}
	}
	if n < len(p) || n == 0 {
		m, err := e.Conn.Write(p[n:])
		return n + m, err
	}
	return n, nil
}

// records is the connection below the TLS connection. The connection's reader may write to it
// too, when the other side asks for new keys.
type records struct {
	net.Conn
	mu       sync.Mutex
	gathered *Buffer // records that are not written yet; nil: each is written at once
}

// gather keeps the records that follow until flush.
func (r *records) gather() {
	b := NewBuffer(togetherRecords * (RecordBytes + recordOverhead))
	b.Data = b.Data[:0]
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gathered = b
}

func (r *records) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gathered == nil {
		return r.Conn.Write(p)
	}
	r.gathered.Data = append(r.gathered.Data, p...)
	return len(p), nil
}

// flush writes what was gathered.
func (r *records) flush() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.gathered
	r.gathered = nil
	defer b.Free()
	_, err := r.Conn.Write(b.Data)
	return err
}
