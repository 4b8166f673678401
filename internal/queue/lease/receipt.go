package lease

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strconv"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// receipt names one delivery of a job. As text it is these bytes in base64url, without padding:
//
//	version 1 (1) | topic id (16) | partition (4) | offset (8) | deliveries (2) | lease (8) | MAC (15)
//
// The MAC is the beginning of HMAC-SHA256, with the cluster's key, of the bytes before it and the
// name of the group (Queue.signedName). The caller names the group again when it uses the receipt.
type receipt struct {
	topic      [16]byte
	partition  int32
	offset     int64
	deliveries int16
	lease      int64
}

const (
	receiptVersion = 1
	signedBytes    = 1 + 16 + 4 + 8 + 2 + 8
	receiptBytes   = signedBytes + 15 // a multiple of 3, so that one receipt has one text
)

// memberOf returns the name of a lease in its share partition.
func memberOf(lease int64) string {
	return queuewire.LeasePrefix + strconv.FormatUint(uint64(lease), 36)
}

func (r *receipt) text(key, group string) string {
	b := append(append(make([]byte, 0, receiptBytes), receiptVersion), r.topic[:]...)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(r.partition)), uint64(r.offset))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, uint16(r.deliveries)), uint64(r.lease))
	return base64.RawURLEncoding.EncodeToString(append(b, sign(key, group, b)...))
}

func sign(key, group string, signed []byte) []byte {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write(signed)
	mac.Write([]byte(group))
	return mac.Sum(nil)[:receiptBytes-signedBytes]
}

// parseReceipt returns false unless text was made with this key for this group.
func parseReceipt(key, group, text string) (receipt, bool) {
	if key == "" || len(text) != base64.RawURLEncoding.EncodedLen(receiptBytes) {
		return receipt{}, false
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) != receiptBytes || b[0] != receiptVersion || !hmac.Equal(b[signedBytes:], sign(key, group, b[:signedBytes])) {
		return receipt{}, false
	}
	r := binread.Reader{Rest: b[1:]}
	return receipt{r.UUID(), int32(r.Uint32()), int64(r.Uint64()), int16(r.Uint16()), int64(r.Uint64())}, true
}

// receiptKey returns the cluster's key. A node that has none proposes one. That changes nothing if
// another node was first, and brings this node's metadata up to date.
func (l *Leases) receiptKey(ctx context.Context) (string, error) {
	if key := l.Node.Image().ReceiptKey(); key != "" {
		return key, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callWithin)
	defer cancel()
	if _, err := l.Node.Propose(ctx, &cluster.SetReceiptKey{Key: rand.Text()}); err != nil {
		return "", unavailable("store the key for receipts", err)
	}
	return l.Node.Image().ReceiptKey(), nil
}
