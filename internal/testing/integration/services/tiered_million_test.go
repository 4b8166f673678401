//go:build ci || processes

package services_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/protocol/record"
)

// The log has a record for each object. The store has all indexes, but only the object that is read.
func TestMillionObjects(t *testing.T) {
	t.Parallel()
	objects := longtest.Size[int64](t, 96_000, 1_000_000, 1_000_000)
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1, "remote.storage.enable=true", "remote.log.copy.disable=true", "retention.ms=-1")
		b, err := record.NewBuilder(record.None, 0)
		r.Must(err)
		for range objects / 20 {
			b.Append(time.Now().UnixMilli(), nil, nil, nil)
		}
		for range 20 {
			r.produce(b)
		}
		wanted := &kgo.Record{Offset: objects / 2, Timestamp: time.Now(), Value: []byte("found")}
		b.Reset()
		b.SetBaseOffset(wanted.Offset)
		b.Append(wanted.Timestamp.UnixMilli(), nil, wanted.Value, nil)
		batch, err := b.Build(nil)
		r.Must(err)
		m, largest := r.simulateUploads(objects, wanted.Offset, batch)
		r.Must(r.leading().ReplaceManifest(r.T.Context(), r.leading().LeaderEpoch(), m))
		r.awaitDropped()

		gets := r.watch("GET", storetest.Hang)
		r.failOver()
		r.blackOut()
		r.Mend()
		r.write(1)
		r.want("downloads for failover and start", gets(), "[]")

		gets = r.watch("GET", storetest.Delay(time.Second))
		r.wantRecords(r.poll(r.reader(wanted.Offset), 1), []*kgo.Record{wanted})
		r.want("the manifest is small, and so is the way to a record", largest < 8<<10 && len(gets()) <= 8, true)
		t.Logf("figures: %d objects; the manifest had at most %d bytes; %d requests for a record, with those in advance", objects, largest, len(gets()))
	})
}

// simulateUploads returns the manifest after so many objects of 4 MiB, and its largest size on the way.
func (r *tieredRig) simulateUploads(objects, realAt int64, batch []byte) (_ *manifest.Manifest, largest int) {
	m, now := &manifest.Manifest{Version: 1, Home: r.Node(1).Local().ClusterID(), LocalStart: objects}, time.Now().UnixMilli()
	put := func(ref manifest.Ref, data []byte) manifest.Ref {
		ref.Size, ref.Hash = int64(len(data)), objectstore.Hash(data)
		ref.Dir = ref.Hash
		r.Must(r.store.Put(r.T.Context(), r.keyOf(ref), data))
		return ref
	}
	for m.End() < objects {
		refs := m.Foldable()
		kept := m.Roots[:len(m.Roots)-len(refs)]
		for offset := m.End(); len(refs) < manifest.Fanout; offset++ {
			ref := manifest.Ref{From: offset, End: offset + 1, Bytes: 4 << 20, FirstTime: now, MaxTime: now, Newest: now}
			if offset == realAt {
				ref = put(ref, batch)
			}
			refs = append(refs, ref)
		}
		m.Roots = append(kept, put(refs.Sum(), (&manifest.Index{Refs: refs}).Encode()))
		largest = max(largest, len(m.Append(nil)))
	}
	return m, largest
}
