package tier

import (
	"bytes"
	"log/slog"
	"math"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

func TestDownloadsNeedNoRoomOnTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := storetest.New()
		disk := crashfs.NewMem(crashfs.MemOptions{})
		s := Open(Config{
			TieringSettings: configs.TieringSettings{CacheBytes: 1 << 30, CopyBytesPerSecond: math.MaxInt64, FetchBytesPerSecond: math.MaxInt64},
			Store:           store, Use: func() Use { return Use{} }, EachReplica: func(func(*Replica)) {},
			FS: disk, CacheDir: "/downloads", Spare: func() int64 { return -1 }, Logger: slog.New(slog.DiscardHandler),
		})
		defer s.Close()
		batch := record.AppendMarker(nil, record.Marker{}, 1)
		for dir := range uint64(2 * leastCache / leastCachedBytes) {
			ref := manifest.Ref{Dir: dir, Size: int64(len(batch)), Hash: objectstore.Hash(batch), End: 1}
			if err := store.Put(t.Context(), Place{}.Blob(ref).Key, batch); err != nil {
				t.Fatal(err)
			}
			if _, err := s.object(Place{}, ref).await(t.Context()); err != nil {
				t.Fatal(err)
			}
			records, err := s.readCached(ref, 0, 1, partition.FetchRequest{MaxBytes: 1000})
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, records.Len())
			_, _ = records.ReadAt(got, 0)
			records.Release()
			if files, _ := disk.List("/downloads"); !bytes.Equal(got, batch) || len(files) > 0 || s.Figures().CacheBytes > leastCache {
				t.Fatalf("a read gives %x; the cache has %d bytes and the files %v", got, s.Figures().CacheBytes, files)
			}
		}
	})
}
