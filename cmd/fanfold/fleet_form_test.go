//go:build processes && unix

package main

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// TestFormingUnderKills kills nodes again and again while they form a cluster for
// the first time: there is one cluster in the end, of all of them.
func TestFormingUnderKills(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	random := rand.New(rand.NewPCG(seed, 0))
	for kills > 0 {
		f := newFleet(t, 3)
		seeds := strings.Join(f.seeds, ",")
		for _, s := range f.nodes {
			s.args = append(s.args, "--seeds", seeds)
			s.launch()
		}
		killed := 1 + random.IntN(6)
		for range killed {
			pause(t.Context(), time.Duration(random.Int64N(int64(400*time.Millisecond))))
			s := f.nodes[random.IntN(len(f.nodes))]
			s.Kill()
			pause(t.Context(), time.Duration(random.Int64N(int64(200*time.Millisecond))))
			s.launch()
		}
		kills -= killed
		f.awaitInSync()
		f.isOneCluster()
		f.createTopic("made", 3)
		f.awaitInSync()
		f.kill()
	}
}

// Whoever asks for a node's health learns what its cluster waits for.
func TestHealthWhileAClusterForms(t *testing.T) {
	t.Parallel()
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	f := newFleet(t, 2)
	s := f.nodes[0]
	s.args = append(s.args, "--seeds", strings.Join(f.seeds, ","), "--http-listen", address)
	s.launch()
	var text string
	await(t, "the node says that it waits for "+f.seeds[1], func() bool {
		resp, err := http.Get("http://" + address + "/readyz")
		if err != nil {
			return false // it does not listen yet
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		text = string(b)
		return err == nil && strings.Contains(text, f.seeds[1])
	})
	if !strings.HasPrefix(text, "starting: waiting for the cluster to form: ") {
		t.Errorf("it says %q", text)
	}
	f.kill()
}

// isOneCluster checks that all nodes are of one cluster.
func (f *fleet) isOneCluster() {
	f.t.Helper()
	c := f.client()
	ids := map[string]bool{}
	for _, id := range f.members() {
		resp, err := f.metadata(context.Background(), c, id)
		if err != nil {
			f.t.Fatal(err)
		}
		ids[*resp.ClusterID] = true
		if len(resp.Brokers) != len(f.nodes) {
			f.t.Errorf("node %d knows %d nodes", id, len(resp.Brokers))
		}
	}
	if len(ids) != 1 {
		f.t.Errorf("the nodes are of the clusters %v", ids)
	}
}
