package cuts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// take makes one attempt at a cut. After LEADER_NOT_AVAILABLE another one may succeed.
func (s *Service) take(ctx context.Context, pause time.Duration, partial bool) (backupwire.Cut, error) {
	if pause < time.Millisecond || pause > backupwire.LongestPause {
		return backupwire.Cut{}, protocol.Errorf(kerr.InvalidRequest, "--max-pause is %v, and must be from 1ms to %v", pause, backupwire.LongestPause)
	}
	image, err := s.currentImage(ctx) // no writer waits while the metadata has no leader
	if err != nil {
		return backupwire.Cut{}, err
	}
	var alive []int32
	for _, n := range image.Nodes() {
		if s.node.Alive(n.ID) {
			alive = append(alive, n.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, pause)
	defer cancel()
	cut := backupwire.Cut{ID: rand.Uint64(), Time: s.host.Now()}
	if err := s.agree(ctx, &cut, alive, pause, partial); err != nil {
		_, _ = s.askAll(ctx, alive, step{kind: stepEnd, cut: cut.ID}) // it is sent even if ctx has ended; a lease does the rest
		return backupwire.Cut{}, protocol.Errorf(kerr.LeaderNotAvailable, "%v", err)
	}
	cut.Secure = s.secure()
	return cut, nil
}

// secure reports whether the data directory has the security directory that --secure creates, and by which
// --secure=new decides. It returns nil if that cannot be determined.
func (s *Service) secure() *bool {
	settings, err := configs.EffectiveBroker(s.node.Configs())
	if err != nil {
		return nil
	}
	_, err = os.Stat(filepath.Join(settings.DataDir, node.SecurityDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	found := err == nil
	return &found
}

// agree goes through the steps. A node that refuses to hold, for example because it is starting, is left out. That
// is safe if the others lead all partitions.
func (s *Service) agree(ctx context.Context, cut *backupwire.Cut, alive []int32, pause time.Duration, partial bool) error {
	holding, refusal := s.askAll(ctx, alive, step{kind: stepHold, cut: cut.ID, pause: pause})
	if ctx.Err() != nil {
		return cmp.Or(refusal, errTooSlow)
	}
	cut.Nodes = slices.Sorted(maps.Keys(holding))
	led, err := s.askAll(ctx, cut.Nodes, step{kind: stepConfirm, cut: cut.ID})
	if err != nil {
		return err
	}
	image, err := s.host.CurrentImage(ctx)
	if err != nil {
		return errTooSlow
	}
	missing := withoutLeader(image, led)
	unwritten, err := s.askAll(ctx, cut.Nodes, step{kind: stepRelease, cut: cut.ID, of: missing})
	if err != nil {
		return err
	}
	cut.Held = s.host.Now().Sub(cut.Time)
	for _, id := range missing {
		switch t := image.TopicByID(id.Topic); {
		case isEmpty(t.Partitions[id.Partition], id, unwritten):
			cut.Empty = append(cut.Empty, backupwire.PartitionID(id))
		case partial:
			cut.Leaderless = append(cut.Leaderless, backupwire.PartitionID(id))
		default:
			return cmp.Or(refusal, fmt.Errorf("partition %s-%d has no leader (see: fanfold cluster status)", t.Name, id.Partition))
		}
	}
	cut.Metadata = image.Snapshot()
	return nil
}

// askAll returns the answers of the nodes that have done a step, and the first error of the others.
func (s *Service) askAll(ctx context.Context, nodes []int32, st step) (map[int32][]replication.GroupID, error) {
	answers := map[int32][]replication.GroupID{}
	var mu sync.Mutex
	errs := wait.Each(nodes, len(nodes), func(node int32) error {
		ids, err := s.ask(ctx, node, st)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			answers[node] = ids
		}
		return err
	})
	return answers, cmp.Or(errs...)
}

func withoutLeader(image *cluster.Image, led map[int32][]replication.GroupID) (missing []replication.GroupID) {
	has := make(map[replication.GroupID]bool, image.NumPartitions())
	for _, ids := range led {
		for _, id := range ids {
			has[id] = true
		}
	}
	for t := range image.Topics() {
		for number := range t.Partitions {
			if id := (replication.GroupID{Topic: t.ID, Partition: int32(number)}); !has[id] {
				missing = append(missing, id)
			}
		}
	}
	return missing
}

// isEmpty reports whether a partition cannot have committed a record: it still has its first replicas, and most
// of them never had one. So a cluster that creates queues all the time gets its backups too.
func isEmpty(p cluster.PartitionMeta, id replication.GroupID, unwritten map[int32][]replication.GroupID) bool {
	count := 0
	for _, r := range p.Founders {
		if slices.Contains(unwritten[r.Node], id) {
			count++
		}
	}
	return p.Target == nil && slices.Equal(p.Replicas, p.Founders) && 2*count > len(p.Founders)
}
