package cluster

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// SetReceiptKey gives the cluster the secret with which its nodes authenticate the receipts of
// jobs. It changes nothing if the cluster has one.
type SetReceiptKey struct{ Key string }

// ReceiptKey returns the secret of [SetReceiptKey], or an empty string. It must not be shown or
// logged.
func (i *Image) ReceiptKey() string { return i.receiptKey }

const minReceiptKeyBytes = 16

func (c *SetReceiptKey) check(*Image) error { return nil }

func (c *SetReceiptKey) validate(*Image) error {
	if len(c.Key) < minReceiptKeyBytes {
		return protocol.Errorf(kerr.InvalidRequest, "the key for receipts needs at least %d bytes", minReceiptKeyBytes)
	}
	return nil
}

func (c *SetReceiptKey) apply(i *Image) Result {
	if i.receiptKey == "" {
		i.receiptKey = c.Key
	}
	return Result{}
}

func (c *SetReceiptKey) encodeBody(w *writer) { w.string(c.Key) }

func (c *SetReceiptKey) decodeBody(r *reader, _ byte) { c.Key = r.string() }
