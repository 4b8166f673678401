//go:build ci

package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// A client that cannot use what it got asks for the same again: it is told that the batch
// is damaged, with a fetch session and without.
func TestFetchOfDamagedRecords(t *testing.T) {
	for name, epoch := range map[string]int32{"in a session": 0, "without one": -1} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			b := startBroker(t, dir, nil)
			defer b.stop(t)
			cl := b.client(t)
			defer cl.Close()
			_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, 1, nil, "t")
			must(t, err)
			for range 2 {
				must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("value")}).FirstErr())
			}
			files, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.log"))
			must(t, err)
			raw, err := os.ReadFile(files[0])
			must(t, err)
			raw[len(raw)-3] ^= 1 // in the second batch
			must(t, os.WriteFile(files[0], raw, 0))

			old := b.client(t, kgo.MaxVersions(kversion.V2_3_0())) // names topics
			defer old.Close()
			session, next := int32(0), epoch
			fetch := func(offset int64) kmsg.FetchResponseTopicPartition {
				req := kmsg.NewPtrFetchRequest()
				req.SessionID, req.SessionEpoch, req.MaxBytes = session, next, 1<<20
				p := kmsg.NewFetchRequestTopicPartition()
				p.FetchOffset, p.PartitionMaxBytes = offset, 1<<20
				req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{p}}}
				resp, err := req.RequestWith(t.Context(), old)
				must(t, err)
				if session = resp.SessionID; session != 0 {
					next++
				}
				return resp.Topics[0].Partitions[0]
			}
			if p := fetch(1); p.ErrorCode != 0 || len(p.RecordBatches) != len(raw)/2 {
				t.Fatalf("at first: code %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
			}
			if p := fetch(1); !errors.Is(kerr.ErrorForCode(p.ErrorCode), kerr.CorruptMessage) {
				t.Errorf("the second time: code %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
			}
			if p := fetch(0); p.ErrorCode != 0 || len(p.RecordBatches) != len(raw)/2 {
				t.Errorf("from before the damage: code %d, %d bytes", p.ErrorCode, len(p.RecordBatches))
			}
			r := b.node.replicas.get(b.node.Image().Topic("t").ID).replicas[0]
			eventually(t, "the broker says where", func() bool { return r.damaged.Load() != nil })
		})
	}
}
