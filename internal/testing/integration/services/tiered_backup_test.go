//go:build ci || processes

package services_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

func TestBackupAndOriginalKeepApart(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(9)
		target := storetest.New()
		r.BackUp(target)
		r.Must(r.alter("local.retention.ms=-1"))
		r.write(2)
		gets := r.watch("GET", storetest.Delay(0))
		b, written, keys := r.BackUp(target), r.written, r.keys()
		r.want("downloads for the second backup", gets(), "[]")
		_, err := backup.Prune(r.T.Context(), target, backup.PruneOptions{Keep: 1}, &backup.Progress{})
		r.Must(err)

		drill := startTiered(r.T, 1, r.store, b)
		drill.written = written
		drill.wantFrom(0)
		_, err = backup.Resume(r.T.Context(), drill.Client)
		r.Must(err)
		drill.deleteBefore(6)
		drill.Pass(10 * time.Second)
		drill.deleteTopic()
		r.Await("only the original's objects are left", func() bool { return slices.Equal(r.keys(), keys) })
		r.wantFrom(0)

		r.deleteTopic()
		r.Await("the store is empty", func() bool { return len(r.keys()) == 0 })
		restored := startTiered(r.T, 3, storetest.New(), b)
		restored.written = written
		restored.failOver()
		restored.write(2)
		restored.wantFrom(0)
	})
}

func TestCopiedDirectoriesGetObjectsOfTheirOwn(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.fill(9)
		original := r.keys()
		for _, restore := range []func() error{r.Node(1).Copy("drill"), r.Node(2).Copy("drill"), r.Node(3).Copy("drill")} {
			r.Must(restore())
		}
		r.Mend()
		r.Client = r.Connect()
		r.wantFrom(0)
		r.Await("they are copied", func() bool { return len(r.keys()) == 2*len(original) })
		r.deleteTopic()
		r.Await("only the original's are left", func() bool { return slices.Equal(r.keys(), original) })
	})
}

func TestSecondRestoreWithSameSeedsDeletesNothing(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(9)
		b := r.BackUp(storetest.New())
		first := startTiered(r.T, 3, r.store, b)
		first.written = r.written
		r.Pass(5 * time.Second)
		second := startTiered(r.T, 3, r.store, b)
		r.Await("it is told", func() bool { return strings.Contains(second.problems(), "another cluster with this id") })
		second.deleteBefore(9)
		r.Pass(5 * time.Second)
		second.deleteTopic()
		r.Pass(5 * time.Second)
		first.wantFrom(0)
		r.want("the problems of the first", first.problems(), "[]")
	})
}
