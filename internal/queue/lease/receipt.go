package lease

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"strconv"
	"sync"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// receipt names one delivery of a job. As text it is these bytes in base64url, without padding:
//
//	version 1 (1) | topic id (16) | partition (4) | offset (8) | deliveries (2) | lease (8) | MAC (15)
//	version 2 (1) | the same five fields | fingerprint (8) | MAC (16)
//
// Version 1 is only read, because workers may still hold receipts from release 0.3.
//
// The MAC is the beginning of HMAC-SHA256, with the cluster's key, of the bytes before it and the name of the
// group (Queue.signedName). The caller names the group again when it uses the receipt.
type receipt struct {
	topic      [16]byte
	partition  int32
	offset     int64
	deliveries int16
	lease      int64
	// fingerprint tells the job from one that gets its offset after a restore (sharehub.Fingerprint). It is 0
	// in version 1.
	fingerprint uint64
}

// receiptForms lists the sizes of a receipt by version. Each total is a multiple of 3, so a receipt has exactly one
// base64 encoding.
var receiptForms = [...]struct{ signed, all int }{1: {39, 54}, 2: {47, 63}}

// maxReceiptBytes is the size of the largest form.
const maxReceiptBytes = 63

// memberOf returns the name of a lease in its share partition.
func memberOf(lease int64) string {
	return queuewire.LeasePrefix + strconv.FormatUint(uint64(lease), 36)
}

func (r *receipt) text(key, group string) string {
	b := append(append(make([]byte, 0, maxReceiptBytes), 2), r.topic[:]...)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(r.partition)), uint64(r.offset))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, uint16(r.deliveries)), uint64(r.lease))
	b = binary.BigEndian.AppendUint64(b, r.fingerprint)
	mac := sign(key, group, b)
	return base64.RawURLEncoding.EncodeToString(append(b, mac[:receiptForms[b[0]].all-len(b)]...))
}

// signer is an HMAC with its key. Reusing it halves the hashing and avoids allocations.
type signer struct {
	key    string
	mac    hash.Hash
	buffer []byte
}

var signers = sync.Pool{New: func() any { return new(signer) }}

func sign(key, group string, signed []byte) [sha256.Size]byte {
	s := signers.Get().(*signer)
	defer signers.Put(s)
	if s.mac == nil || s.key != key {
		*s = signer{key: key, mac: hmac.New(sha256.New, []byte(key))}
	}
	s.buffer = append(append(s.buffer[:0], signed...), group...)
	s.mac.Reset()
	s.mac.Write(s.buffer)
	s.buffer = s.mac.Sum(s.buffer[:0])
	return [sha256.Size]byte(s.buffer)
}

// parseReceipt returns false unless text was made with this key for this group.
func parseReceipt(key, group, text string) (receipt, bool) {
	if key == "" || len(text) > base64.RawURLEncoding.EncodedLen(maxReceiptBytes) {
		return receipt{}, false
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) == 0 || int(b[0]) >= len(receiptForms) {
		return receipt{}, false
	}
	form := receiptForms[b[0]]
	if len(b) != form.all || len(text) != base64.RawURLEncoding.EncodedLen(form.all) { // the decoder skips line breaks
		return receipt{}, false
	}
	if mac := sign(key, group, b[:form.signed]); !hmac.Equal(b[form.signed:], mac[:form.all-form.signed]) {
		return receipt{}, false
	}
	r := binread.Reader{Rest: b[1:]}
	parsed := receipt{topic: r.UUID(), partition: int32(r.Uint32()), offset: int64(r.Uint64()), deliveries: int16(r.Uint16()), lease: int64(r.Uint64())}
	if b[0] == 2 {
		parsed.fingerprint = r.Uint64()
	}
	return parsed, true
}

// IsReceiptOf reports whether a receipt names the partition and the offset of a job. It does not verify the receipt.
func IsReceiptOf(text string, j *Job) bool {
	b, err := base64.RawURLEncoding.DecodeString(text)
	r := binread.Reader{Rest: b}
	r.Take(1 + 16) // the version and the topic id
	return err == nil && int32(r.Uint32()) == j.Partition && int64(r.Uint64()) == j.Offset && r.Err == nil
}

// receiptKey returns the cluster's key. A node that has none proposes one. That changes nothing if
// another node was first, and brings this node's metadata up to date.
//
// Callers propose one at a time, so that a burst of first takes does not flood the metadata's log.
func (l *Leases) receiptKey(ctx context.Context) (string, error) {
	if key := l.Node.Image().ReceiptKey(); key != "" {
		return key, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	select {
	case l.proposing <- struct{}{}:
		defer func() { <-l.proposing }()
	case <-ctx.Done():
		return "", unavailable("store the key for receipts", ctx.Err())
	}
	if key := l.Node.Image().ReceiptKey(); key != "" {
		return key, nil
	}
	if _, err := l.Node.Propose(ctx, &cluster.SetReceiptKey{Key: rand.Text()}); err != nil {
		return "", unavailable("store the key for receipts", err)
	}
	return l.Node.Image().ReceiptKey(), nil
}
