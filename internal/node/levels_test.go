//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// oldLevel is the feature level of Fanfold 0.4.
const oldLevel = 10

// upgradeRig is a cluster of three nodes whose releases and settings change between starts.
type upgradeRig struct {
	*testCluster
	starts sync.WaitGroup

	mu       sync.Mutex
	levels   map[int32]uint16 // 0: this release
	settings map[int32]map[string]string
	waits    map[int32]string // what each node last said it waits for
	cancels  map[int32]context.CancelFunc
	ended    map[int32]chan error
}

// newUpgradeRig forms a cluster at a feature level. Below ServingFeatureLevel its nodes only register and wait,
// which is all that the tests need of an old release.
func newUpgradeRig(t *testing.T, level uint16) *upgradeRig {
	r := &upgradeRig{
		testCluster: newTestCluster(t, 0), levels: map[int32]uint16{}, settings: map[int32]map[string]string{},
		waits: map[int32]string{}, cancels: map[int32]context.CancelFunc{}, ended: map[int32]chan error{},
	}
	r.adjust = func(o *Options) {
		r.mu.Lock()
		defer r.mu.Unlock()
		o.MaxFeatureLevel = r.levels[o.NodeID]
		for name, value := range r.settings[o.NodeID] {
			o.Static[name] = value
		}
		o.Waits = func(what string) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.waits[o.NodeID] = what
		}
	}
	t.Cleanup(r.starts.Wait)
	for id := int32(1); id <= 3; id++ {
		r.address(id)
		r.seeds = append(r.seeds, r.peers[id])
	}
	for id := int32(1); id <= 3; id++ {
		r.launch(id, level)
	}
	if level < ServingFeatureLevel {
		r.awaitWaiting(1, "upgrade of nodes 1, 2, 3")
	} else {
		r.awaitServing(1, 2, 3)
	}
	r.idle() // all three become voters of the metadata
	return r
}

// launch starts a node in the background, with settings as NAME=VALUE.
func (r *upgradeRig) launch(id int32, level uint16, settings ...string) {
	ctx, cancel := context.WithCancel(r.t.Context())
	ended := make(chan error, 1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.levels[id] = level
	r.settings[id] = map[string]string{}
	for _, pair := range settings {
		name, value, _ := strings.Cut(pair, "=")
		r.settings[id][name] = value
	}
	r.waits[id] = ""
	r.cancels[id] = cancel
	r.ended[id] = ended
	r.starts.Go(func() {
		defer cancel()
		ended <- r.tryStart(ctx, id)
		close(ended)
	})
}

// halt stops a node, whether it serves or waits.
func (r *upgradeRig) halt(ids ...int32) {
	for _, id := range ids {
		r.cancels[id]()
		if err := <-r.ended[id]; err != nil && !errors.Is(err, context.Canceled) {
			r.t.Errorf("start node %d: %v", id, err)
		}
		if r.serves(id) {
			r.stop(id)
		}
	}
}

// restart replaces a node's process, and waits until it serves.
func (r *upgradeRig) restart(id int32, level uint16, settings ...string) {
	r.t.Helper()
	r.halt(id)
	r.launch(id, level, settings...)
	r.awaitServing(id)
}

func (r *upgradeRig) serves(id int32) bool { return slices.Contains(r.running(), id) }

func (r *upgradeRig) awaitServing(ids ...int32) {
	r.t.Helper()
	for _, id := range ids {
		must(r.t, <-r.ended[id])
	}
}

func (r *upgradeRig) awaitWaiting(id int32, text string) {
	r.t.Helper()
	r.eventually(fmt.Sprintf("node %d waits for %q", id, text), func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !strings.Contains(r.waits[id], text) {
			return fmt.Errorf("it says %q", r.waits[id])
		}
		return nil
	})
}

// idle lets enough virtual time pass for anything that the nodes would do by themselves.
func (r *upgradeRig) idle() { wait.For(r.t.Context(), 15*time.Second) }

// wantLevel checks the level at which the cluster comes to rest.
func (r *upgradeRig) wantLevel(level uint16) {
	r.t.Helper()
	r.idle()
	for _, id := range r.running() {
		if got := r.node(id).Image().FeatureLevel(); got != level {
			r.t.Fatalf("node %d is at feature level %d, want %d", id, got, level)
		}
	}
}

// wantFormat checks the format that a node's data directory has on disk.
func (r *upgradeRig) wantFormat(id int32, format int) {
	r.t.Helper()
	dir, err := readDataDir(r.fs, r.dirs[id])
	must(r.t, err)
	if dir.Format != format {
		r.t.Errorf("node %d has format %d, want %d", id, dir.Format, format)
	}
}

func TestOldClusterServesOnceAllNodesAreUpgraded(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, oldLevel)
		r.halt(1)
		r.launch(1, 0)
		r.awaitWaiting(1, "upgrade of nodes 2, 3")
		r.halt(2, 3)
		r.launch(2, 0)
		r.awaitWaiting(1, "upgrade of node 3.")
		r.idle()
		if running := r.running(); len(running) > 0 {
			t.Fatalf("nodes %v serve while node 3 is not upgraded", running)
		}
		r.wantFormat(1, FormatVersion) // a crash now must leave the way back to 0.1 open
		r.launch(3, 0)
		r.awaitServing(1, 2, 3)
		r.wantFormat(1, walFormat)
		r.wantLevel(FeatureLevel)
	})
}

func TestHoldDoesNotKeepAnOldClusterFromServing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, oldLevel)
		r.halt(1, 2, 3)
		r.launch(1, 0)
		r.launch(2, 0, "upgrade.hold=true")
		r.launch(3, 0)
		r.awaitServing(1, 2, 3)
		r.wantLevel(ServingFeatureLevel)
	})
}

func TestOldClusterIsUpgradedWithoutAGoneNode(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, oldLevel)
		r.halt(1, 2)
		r.launch(1, 0, "upgrade.gone.nodes=1,3,7")
		r.launch(2, 0)
		r.awaitWaiting(1, "Node 1 is named in --gone-nodes, but that is this node")
		r.awaitWaiting(1, "Node 3 is named in --gone-nodes, but it is running")
		r.awaitWaiting(1, "Node 7 is named in --gone-nodes, but the cluster has no such node")

		r.halt(3)
		r.awaitServing(1, 2)
		r.wantLevel(ServingFeatureLevel)
		if gone := featurelevel.Of(r.node(2).Image()).Gone(); !slices.Equal(gone, []int32{3}) {
			t.Errorf("the nodes that are gone are %v", gone)
		}

		r.launch(3, oldLevel)
		if err := <-r.ended[3]; !errors.Is(err, kerr.UnsupportedVersion) && !strings.Contains(fmt.Sprint(err), "runs feature levels") {
			t.Fatalf("the node returns with its old release: %v", err)
		}
		r.launch(3, 0)
		r.awaitServing(3)
		r.wantLevel(FeatureLevel)
	})
}

// `cluster replace` bars a node's directory and leaves the node registered.
func TestGoneNodeWhoseDirectoryWasGivenUp(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, ServingFeatureLevel)
		r.halt(3)
		n := r.node(1)
		old := *n.Image().Node(3)
		_, err := n.Propose(t.Context(), &cluster.ReplaceNode{ID: 3, Directory: old.Directory})
		must(t, err)
		must(t, n.registerStandIn(t.Context(), &old))
		if standIn := n.Image().Node(3); standIn.Incarnation == old.Incarnation || standIn.Directory == old.Directory {
			t.Errorf("node 3 is registered as %+v", standIn)
		}
	})
}

func TestLevelRisesAfterARollingUpgrade(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, ServingFeatureLevel)
		r.restart(1, 0)
		r.restart(2, 0)
		r.wantLevel(ServingFeatureLevel)

		// Node 1 may be on its way back, although it last registered with this release.
		r.halt(3)
		r.launch(3, ServingFeatureLevel)
		r.awaitServing(3)
		r.halt(1)
		r.restart(3, 0)
		r.wantLevel(ServingFeatureLevel)

		r.launch(1, 0)
		r.awaitServing(1)
		r.wantLevel(FeatureLevel)
	})
}

func TestHoldOnAnyNodeLastsUntilFinalized(t *testing.T) {
	for holder := int32(1); holder <= 3; holder++ {
		t.Run(fmt.Sprint("node ", holder), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				r := newUpgradeRig(t, ServingFeatureLevel)
				for id := int32(1); id <= 3; id++ {
					if err := r.node(1).Finalize(t.Context(), FeatureLevel, false); !errors.Is(err, kerr.InvalidUpdateVersion) {
						t.Fatalf("finalize before the upgrade of node %d: %v", id, err)
					}
					r.restart(id, 0, fmt.Sprint("upgrade.hold=", id == holder))
				}
				r.wantLevel(ServingFeatureLevel)
				if !featurelevel.Of(r.node(1).Image()).FinalizationPending() {
					t.Error("no finalization is pending")
				}

				r.restart(holder, 0) // without the setting
				r.wantLevel(ServingFeatureLevel)

				r.halt(3)
				if err := r.node(1).Finalize(t.Context(), FeatureLevel, false); !errors.Is(err, kerr.FeatureUpdateFailed) {
					t.Fatalf("finalize while node 3 is down: %v", err)
				}
				r.launch(3, 0)
				r.awaitServing(3)
				r.idle()
				must(t, r.node(2).Finalize(t.Context(), FeatureLevel, true))
				r.wantLevel(ServingFeatureLevel)

				must(t, r.node(2).Finalize(t.Context(), FeatureLevel, false))
				must(t, r.node(3).Finalize(t.Context(), FeatureLevel, false))
				r.restart(holder, 0, "upgrade.hold=true")
				r.wantLevel(FeatureLevel)
				if featurelevel.IsHeld(r.node(1).Image()) {
					t.Error("the highest level is held")
				}
			})
		})
	}
}

// A cluster whose upgrade to the previous release was never finalized keeps its hold through the next upgrade.
func TestHoldLastsThroughAFurtherUpgrade(t *testing.T) {
	const previousLevel = FeatureLevel - 1
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, ServingFeatureLevel)
		wantHold := func(pending bool) {
			t.Helper()
			r.wantLevel(ServingFeatureLevel)
			if state := featurelevel.Of(r.node(1).Image()); !state.Held || state.FinalizationPending() != pending {
				t.Fatalf("the state is %+v; want a hold whose pending finalization is %v", state, pending)
			}
		}
		r.restart(1, previousLevel, "upgrade.hold=true")
		r.restart(2, previousLevel)
		r.restart(3, previousLevel)
		wantHold(true)

		r.restart(1, 0) // without the setting
		r.restart(2, 0)
		wantHold(false)
		r.restart(3, 0)
		wantHold(true)

		r.restart(3, previousLevel) // the way back is open
		wantHold(false)
		r.restart(3, 0)
		wantHold(true)

		must(t, r.node(2).Finalize(t.Context(), FeatureLevel, false))
		r.wantLevel(FeatureLevel)
	})
}

// The last node registers, and crashes before it has recorded its hold.
func TestHoldSurvivesACrashAfterRegistration(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		r := newUpgradeRig(t, ServingFeatureLevel)
		r.restart(1, 0)
		r.restart(2, 0)
		r.halt(3)
		registration := cluster.RegisterNode{Node: *r.node(1).Image().Node(3)}
		registration.Node.MaxFeatureLevel = FeatureLevel
		_, err := r.node(1).Propose(t.Context(), &registration)
		must(t, err)
		r.wantLevel(ServingFeatureLevel)

		r.launch(3, 0, "upgrade.hold=true")
		r.awaitServing(3)
		r.wantLevel(ServingFeatureLevel)
	})
}

func TestNewClusterIgnoresTheHold(t *testing.T) {
	n, err := Open(t.Context(), Options{
		DataDir: "/data", FS: crashfs.NewMem(crashfs.MemOptions{}), NodeID: 1, Static: map[string]string{holdSetting: "true"},
		Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	defer func() { must(t, n.Close()) }()
	if image := n.Image(); image.FeatureLevel() != FeatureLevel || featurelevel.IsHeld(image) {
		t.Errorf("the state is %+v", featurelevel.Of(image))
	}
}
