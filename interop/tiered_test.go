package interop

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/s3test"
	"github.com/fanfold/fanfold/interop/broker"
	"github.com/fanfold/fanfold/interop/driver"
)

const tieredTopic = "tiered"

// TestTieredStorage has Java's clients read records that only a real S3 store has, from a node that did not upload them.
func TestTieredStorage(t *testing.T) {
	if _, ok := suite.kind.(broker.Fanfold); !ok {
		t.Skip("Apache Kafka has no plug-in for S3")
	}
	t.Setenv("PATH", inCache(t, "seaweedfs", "bin")+":"+os.Getenv("PATH"))
	s3test.Start(t)
	nodes := startNodes(t, 3, map[string]string{
		"remote.storage.url": "s3://" + s3test.Bucket + "/logs", "remote.log.manager.task.interval.ms": "200", "transaction.state.log.num.partitions": "1",
	})
	l := newTieredLog(t, nodes)
	l.transact("old committed", 20, kgo.TryCommit)
	l.transact("old aborted", 40, kgo.TryAbort) // in three segments
	l.transact("old committed", 20, kgo.TryCommit)
	l.keepLocal("1")
	localStart := l.all[len(l.all)-1].Offset + 2 // after the transaction's marker
	l.awaitDropped(localStart)
	l.keepLocal("-2")
	l.transact("new aborted", 2, kgo.TryAbort)
	l.transact("new committed", 2, kgo.TryCommit)

	survivor := l.killLeader()
	l.javaReads(survivor, "read_committed", l.committed)
	l.javaReads(survivor, "read_uncommitted", l.all)
	old := l.all[18] // in the second segment; the first marker comes after it, and has a later time
	got, err := named(t, "java").start(t, survivor, "offsets", "--topic", tieredTopic, "--time", fmt.Sprint(old.Timestamp)).wait()
	want := fmt.Sprintf("earliest 0\nearliest-local %d\nlatest-tiered %d\ntime %d\n", localStart, localStart-1, old.Offset)
	if err != nil || got != want {
		t.Errorf("Java's admin client shows:\n%swant:\n%serror: %v", got, want, err)
	}
}

// tieredLog is a tiered topic with one partition, and what was written to it.
type tieredLog struct {
	t              *testing.T
	nodes          []*broker.Broker
	producer       *kgo.Client
	all, committed []driver.Record
}

func newTieredLog(t *testing.T, nodes []*broker.Broker) *tieredLog {
	adm := admin(t, nodes[0])
	configs := map[string]*string{
		"remote.storage.enable": new("true"), "segment.bytes": new("1048576"), "retention.ms": new("-1"), "file.delete.delay.ms": new("0"),
	}
	eventually(t, "the cluster has formed, and takes a tiered topic", func() string {
		if _, err := adm.CreateTopic(t.Context(), 1, 3, configs, tieredTopic); err != nil {
			return err.Error()
		}
		return ""
	})
	settled(t, adm, tieredTopic)
	producer, err := kgo.NewClient(kgo.SeedBrokers(nodes[0].Addr), kgo.DefaultProduceTopic(tieredTopic),
		kgo.TransactionalID(tieredTopic), kgo.TransactionTimeout(programTime), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(producer.Close)
	return &tieredLog{t: t, nodes: nodes, producer: producer}
}

func (l *tieredLog) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// transact writes records of 64 KiB, each with a later timestamp.
func (l *tieredLog) transact(key string, count int, end kgo.TransactionEndTry) {
	l.must(l.producer.BeginTransaction())
	for range count {
		r := &kgo.Record{Key: []byte(key), Value: bytes.Repeat([]byte{byte(len(l.all))}, 64<<10), Timestamp: time.Now()}
		if len(l.all) > 0 {
			r.Timestamp = time.UnixMilli(l.all[len(l.all)-1].Timestamp + 1)
		}
		l.must(l.producer.ProduceSync(l.t.Context(), r).FirstErr())
		written := driver.Record{Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value}
		l.all = append(l.all, written)
		if end == kgo.TryCommit {
			l.committed = append(l.committed, written)
		}
	}
	l.must(l.producer.EndTransaction(l.t.Context(), end))
	l.awaitOffset("the transaction has ended", (*kadm.Client).ListCommittedOffsets, l.all[len(l.all)-1].Offset+2)
}

type offsetLister func(*kadm.Client, context.Context, ...string) (kadm.ListedOffsets, error)

func (l *tieredLog) awaitOffset(what string, list offsetLister, want int64) {
	eventually(l.t, what, func() string {
		offsets, err := list(kadm.NewClient(l.producer), l.t.Context(), tieredTopic)
		if got, _ := offsets.Lookup(tieredTopic, 0); err != nil || got.Offset != want {
			return fmt.Sprintf("%+v, want offset %d: %v", got, want, err)
		}
		return ""
	})
}

// keepLocal sets local retention, and waits until all nodes know it.
func (l *tieredLog) keepLocal(millis string) {
	const name = "local.retention.ms"
	altered, err := kadm.NewClient(l.producer).AlterTopicConfigs(l.t.Context(), []kadm.AlterConfig{{Name: name, Value: &millis}}, tieredTopic)
	l.must(err)
	l.must(altered[0].Err)
	for i := range l.nodes {
		eventually(l.t, "each node has the new local retention", func() string {
			req := kmsg.NewPtrDescribeConfigsRequest()
			req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: tieredTopic, ConfigNames: []string{name}}}
			resp, err := req.RequestWith(l.t.Context(), l.producer.Broker(i+1))
			if err != nil || len(resp.Resources[0].Configs) == 0 || *resp.Resources[0].Configs[0].Value != millis {
				return fmt.Sprintf("node %d: %+v, %v", i+1, resp, err)
			}
			return ""
		})
	}
}

// awaitDropped waits until the local log begins at an offset, and no node has a segment with an old record.
func (l *tieredLog) awaitDropped(localStart int64) {
	l.awaitOffset("all records are uploaded", (*kadm.Client).ListLocalLogStartOffsets, localStart)
	eventually(l.t, "the old records have left the disks", func() string {
		dirs, err := kadm.NewClient(l.producer).DescribeAllLogDirs(l.t.Context(), nil)
		var sizes []int64
		dirs.Each(func(d kadm.DescribedLogDir) {
			if p, ok := d.Topics.Lookup(tieredTopic, 0); ok {
				sizes = append(sizes, p.Size)
			}
		})
		if len(sizes) != len(l.nodes) || slices.Max(sizes) >= int64(len(l.all[0].Value)) {
			return fmt.Sprintf("the replicas have %v bytes: %v", sizes, err)
		}
		return ""
	})
}

// killLeader returns another node.
func (l *tieredLog) killLeader() *broker.Broker {
	var id int
	eventually(l.t, "the partition has a leader", func() string {
		meta, err := admin(l.t, l.nodes[0]).Metadata(l.t.Context(), tieredTopic)
		if id = int(meta.Topics[tieredTopic].Partitions[0].Leader); id < 1 {
			return fmt.Sprint("it has none: ", err)
		}
		return ""
	})
	leader := l.nodes[id-1]
	l.must(leader.Kill())
	l.t.Cleanup(func() { l.must(leader.Restart(context.Background())) }) // startNodes expects to stop it
	return l.nodes[id%len(l.nodes)]
}

// javaReads reads from the beginning. The consumer fails if it would skip records.
func (l *tieredLog) javaReads(b *broker.Broker, isolation string, want []driver.Record) {
	file := filepath.Join(l.t.TempDir(), "records")
	named(l.t, "java").run(l.t, b, "read", "--topic", tieredTopic, "--records", file, "--set", "isolation.level="+isolation, "--set", "auto.offset.reset=none")
	got, err := driver.ReadRecords(file, true)
	l.must(err)
	if len(got) != len(want) {
		l.t.Fatalf("%s: %d records, want %d", isolation, len(got), len(want))
	}
	for i, r := range got {
		if !reflect.DeepEqual(r, want[i]) {
			l.t.Fatalf("%s: the record %q at offset %d differs from %q at offset %d", isolation, r.Key, r.Offset, want[i].Key, want[i].Offset)
		}
	}
}
