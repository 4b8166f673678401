package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/objectstore"
)

// An empty store looks like a new one, but it may be a folder that is not mounted, or a misspelt prefix. So the
// metadata remembers a mark, and a store without that mark is not the cluster's.

// RestoredMark is the mark of a store into which a backup was restored.
const RestoredMark = "restored"

// Use is what the metadata knows about the cluster's store.
type Use struct {
	// Token is drawn before the first upload, when most nodes have left their marks. It is empty until then.
	Token string
	// Mark is one that the store is known to have had. It may be empty although there is a Token.
	Mark string
}

func (u Use) mark() string { return cmp.Or(u.Mark, ownerPrefix+u.Token) }

var markData = []byte("mark")

func marksDirOf(clusterID string) string { return clusterDir(clusterID) + "/marks" }

// MarkRestored writes RestoredMark.
func MarkRestored(ctx context.Context, store objectstore.Store, clusterID string) error {
	return store.Put(ctx, marksDirOf(clusterID)+"/"+RestoredMark, markData)
}

// CheckUsedBy returns an error if a store has no mark of a cluster.
func CheckUsedBy(ctx context.Context, store objectstore.Store, clusterID string) error {
	marks, err := store.List(ctx, marksDirOf(clusterID))
	if err == nil && len(marks) == 0 {
		return errUnmarked(store, clusterID)
	}
	return err
}

var errOtherStore = errors.New("is not the store that this cluster has used")

func errUnmarked(store fmt.Stringer, clusterID string) error {
	return fmt.Errorf("%s %w: it lacks the mark in %s. Nothing is uploaded or dropped. "+
		"Mount it, or correct remote.storage.url. If the store is gone for good, run: fanfold cluster declare-store-lost", store, errOtherStore, marksDirOf(clusterID))
}

// checkMark returns an error if the cluster has used another store. sure says that it has used this one.
func (s *Service) checkMark(ctx context.Context) (sure bool, _ error) {
	use := s.cfg.Use() // first, because a mark is written before the metadata names it
	marks, err := s.store.List(ctx, s.marksDir())
	if err != nil {
		return false, err
	}
	sure = slices.ContainsFunc(marks, func(o objectstore.Info) bool { return o.Key == s.marksDir()+"/"+use.mark() })
	if use.Mark != "" && !sure || use.Token != "" && len(marks) == 0 {
		err = errUnmarked(s.store, s.cfg.ClusterID)
	}
	s.unmarked.set(s.cfg.Logger, err)
	s.checkedUse.Store(&use)
	return sure, err
}

// WatchMark keeps Problem true while nothing is uploaded. The metadata may have lagged at the start. Call it at intervals.
func (s *Service) WatchMark(ctx context.Context) {
	checked := s.checkedUse.Load()
	switch {
	case s.unmarked.get() != nil:
		_ = s.probe() // after a loss, the new store needs the mark of this node too
	case checked != nil && *checked != s.cfg.Use():
		_, _ = s.checkMark(ctx) // it notes its result
	}
}

// DeclareLost makes the store that this node sees the cluster's, if it is not. It deletes nothing.
func (s *Service) DeclareLost(ctx context.Context, dryRun bool) (lost bool, _ error) {
	_, err := s.checkMark(ctx)
	if !errors.Is(err, errOtherStore) {
		return false, err
	}
	if dryRun {
		return true, nil
	}
	if err := s.store.Put(ctx, s.marksDir()+"/"+s.cfg.Use().mark(), markData); err != nil {
		return true, err
	}
	return true, s.probe()
}
