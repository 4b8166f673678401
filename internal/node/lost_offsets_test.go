//go:build ci

package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A partition begins anew, and grows beyond what groups had committed before they come back. They
// go on with the first new record. Commits since then stay as they are.
func TestClusterMovesOffsetsOfLostRecordsBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.placed("t", 3) // it has 10 records
		quick := kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond })
		admin := func() *kadm.Client { return kadm.NewClient(c.client(quick, kgo.MetadataMinAge(20*time.Millisecond))) }
		commit := func(group string, offset int64, epoch int32) {
			c.eventually("a commit", func() error {
				var offsets kadm.Offsets
				offsets.AddOffset("t", 0, offset, epoch)
				return admin().CommitAllOffsets(t.Context(), group, offsets)
			})
		}
		want := func(group string, offset int64) {
			t.Helper()
			var got kadm.OffsetResponse
			c.eventually("the offset of "+group, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				all, err := admin().FetchOffsets(ctx, group)
				if got, _ = all.Lookup("t", 0); err == nil && got.Err != nil {
					err = fmt.Errorf("partition 0: %w", got.Err)
				}
				return err
			})
			if got.At != offset {
				t.Errorf("group %s goes on at %d, want %d", group, got.At, offset)
			}
		}
		id := c.node(1).Image().Topic("t").ID
		commit("without-epoch", 8, -1)
		commit("with-epoch", 10, c.node(3).Leader(id, 0).Epoch)
		c.eventually("all in sync", c.inSync)
		c.stop(3)
		c.missed(3)
		c.node(1).patience = 0
		must(t, c.node(1).ForceEmpty(t.Context(), id, 0))
		c.start(3)
		c.eventually("all in sync", c.inSync)
		c.publish(c.client(), "t", 0, 15)
		commit("later", 12, -1)
		want("without-epoch", 0)
		want("with-epoch", 0)
		want("later", 12)
	})
}
