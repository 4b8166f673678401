package broker

import (
	"context"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// auditedBackupCalls has the audit log's words for some verbs.
var auditedBackupCalls = map[backupwire.Verb]string{
	backupwire.Take: "take a backup", backupwire.Resume: "resume after a restore", backupwire.AdoptStore: "declare the tiered store lost",
	backupwire.Hold: "put the cluster on hold",
}

// answerBackupCall adds the answer to a call about a backup to resp.
func (c *conn) answerBackupCall(ctx context.Context, k *call, asked backupwire.Call, resp *kmsg.DescribeClusterResponse) answer {
	var a backupwire.Answer
	var batches log.Range
	may := c.access()
	needs := acl.Alter
	if asked.Verb.IsForBackup() && !may.mayCluster(acl.Alter) && !may.mayCluster(acl.Write) {
		// Kafka has no use for read and write on a cluster. A user who has both has them by "all", and was denied alter on purpose.
		needs = acl.Read
	}
	err := may.checkCluster(needs)
	if err == nil {
		a, batches, err = c.srv.cuts.Answer(ctx, asked)
	}
	if err != nil {
		code, text := protocol.ErrorOf(err)
		a = backupwire.Answer{Failure: &queuewire.Failure{Code: code, Text: text}}
	} else if detail, ok := auditedBackupCalls[asked.Verb]; ok {
		c.audit(audit.Entry{Event: audit.Change, Request: "Backup", Resource: "cluster", Detail: detail, Client: k.header.ClientID})
	}
	a.Set(&resp.UnknownTags)
	resp.UnknownTags.Set(backupwire.TagBatches, a.Batches)
	if len(a.Batches) > 0 {
		return message{resp}
	}
	return withBatches{message{resp}, batches}
}

// withBatches is a response that ends with an empty tagged field. The batches become its value, straight from their file.
type withBatches struct {
	message
	batches log.Range
}

func (m withBatches) send(w *answerWriter, k *call) error {
	frame := len(w.buf)
	if err := m.message.send(w, k); err != nil {
		return err
	}
	w.buf = binary.AppendUvarint(w.buf[:len(w.buf)-1], uint64(m.batches.Len())) // in place of the length 0
	binary.BigEndian.PutUint32(w.buf[frame:], uint32(len(w.buf)-frame-4+m.batches.Len()))
	return w.sendRange(m.batches)
}

func (m withBatches) drop() { m.batches.Release() }
