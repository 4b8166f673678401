package cuts

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// Node is what the service needs. [node.Node] documents the methods.
type Node interface {
	node.Core
	node.Tiering
	Hold(most time.Duration) (*replication.Cut, error)
	NeverWritten(id replication.GroupID) bool
	Full() error
}

// Service answers the calls of package backupwire on one node.
type Service struct {
	host  *host.Host
	node  Node
	peers *peercall.Peers

	mu struct {
		sync.Mutex
		kept map[uint64]*kept
	}
}

// New returns a Service, and registers its call and its metrics. metrics may be nil.
func New(h *host.Host, n Node, peers *peercall.Peers, metrics prometheus.Registerer) *Service {
	s := &Service{host: h, node: n, peers: peers}
	s.mu.kept = map[uint64]*kept{}
	peers.Handle(s.answerPeer, peercall.CutStep)
	if metrics != nil {
		metrics.MustRegister(collector{s})
	}
	return s
}

// Answer carries out a call. The caller has checked the rights, and releases the batches.
func (s *Service) Answer(ctx context.Context, c backupwire.Call) (a backupwire.Answer, batches log.Range, err error) {
	switch c.Verb {
	case backupwire.Take:
		a.Cut, err = s.take(ctx, cmp.Or(c.MaxPause, backupwire.DefaultPause), c.Partial)
	case backupwire.Parts:
		a.Parts, err = s.parts(ctx, c.Cut)
	case backupwire.Read:
		batches, err = s.read(c)
	case backupwire.Download:
		a.Batches, err = s.download(ctx, c)
	case backupwire.Doubt:
		s.node.Doubt(c.Of.Topic, c.Of.Partition)
	case backupwire.Renew:
		err = s.renew(c.Cut)
	case backupwire.End:
		s.end(c.Cut)
	case backupwire.Done:
		err = s.done(ctx, c.Time)
	case backupwire.Hold:
		err = s.holdCluster(ctx)
	case backupwire.Resume:
		a.Ended, err = s.resume(ctx)
	case backupwire.MarkStore, backupwire.FindMark, backupwire.AdoptStore:
		a.Mark, err = s.declareLost(ctx, c)
	default:
		err = protocol.Errorf(kerr.InvalidRequest, "the call about a backup cannot be read; is the client newer than the broker?")
	}
	return a, batches, err
}

// lastKey is the definition with the moment of the newest whole backup, in milliseconds since 1970.
const lastKey = "cluster/last-backup"

func (s *Service) done(ctx context.Context, at time.Time) error {
	return s.define(ctx, []cluster.DefinitionChange{{Key: lastKey, Value: strconv.FormatInt(at.UnixMilli(), 10)}})
}

func (s *Service) resume(ctx context.Context) (cluster.Hold, error) {
	image, err := s.currentImage(ctx)
	if err != nil || image.Hold() == cluster.NoHold {
		return cluster.NoHold, err
	}
	return image.Hold(), s.define(ctx, cluster.NoHold.Change())
}

// declareLost takes one step of declaring the tiered store lost.
func (s *Service) declareLost(ctx context.Context, c backupwire.Call) (mark string, _ error) {
	_, err := s.currentImage(ctx) // the store's mark is in the metadata
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, storeWithin)
	defer cancel()
	if c.Verb == backupwire.MarkStore {
		mark, err = s.node.Tier().MarkAsNew(ctx)
	} else if mark, err = s.node.Tier().FindMark(ctx, c.Mark); mark != "" && c.Verb == backupwire.AdoptStore {
		err = s.node.Tier().Adopt(ctx, mark)
	}
	if err != nil {
		return "", protocol.Errorf(kerr.KafkaStorageError, "tiered storage: %v", err)
	}
	return mark, nil
}

func (s *Service) define(ctx context.Context, changes []cluster.DefinitionChange) error {
	ctx, cancel := context.WithTimeout(ctx, metadataWithin)
	defer cancel()
	_, err := s.node.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: changes})
	return err
}

func (s *Service) currentImage(ctx context.Context) (*cluster.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataWithin)
	defer cancel()
	return s.host.CurrentImage(ctx)
}
