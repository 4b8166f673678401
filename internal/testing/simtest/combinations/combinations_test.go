//go:build ci

package combinations

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func TestSettingsInAnyCombination(t *testing.T) {
	tryCombinations(t, longtest.Count(t, 10, 60, 2000), nil)
}

// Settings that remove jobs are drawn rarely, so replacement gets stories of its own.
func TestReplacementInAnyCombination(t *testing.T) {
	tryCombinations(t, longtest.Count(t, 2, 10, 500), map[string]string{setting.ReplaceWaiting: "2000"})
}

func TestResultsInAnyCombination(t *testing.T) {
	tryCombinations(t, longtest.Count(t, 2, 4, 500), map[string]string{setting.KeepResults: "60000"})
}

// tryCombinations runs stories with random settings, and with the fixed ones.
func tryCombinations(t *testing.T, seeds int, fixed map[string]string) {
	t.Helper()
	eachSeed(t, longtest.Seed(t), seeds, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 0))
		// Calls on a single node take no virtual time, so only a cluster shows what happens while one is under way.
		cluster := simtest.Config{Seed: seed, Nodes: pick(rng, 1, 3), Network: simnet.Config{MaxDelay: 2 * time.Millisecond}}
		simrig.Run(t, cluster, func(r *simrig.Rig) {
			settings := drawSettings(rng, true)
			maps.Copy(settings, fixed)
			s := begin(r, rng, settings, drawWorkload(rng))
			defer s.end()
			s.run(100)
			s.drain()
		})
	})
}

// A take for one job leaves each of the other keys with one permit. That must not cut the following takes short.
func TestLeftOverPermitsOfKeysAreToppedUp(t *testing.T) {
	for name, value := range map[string]string{setting.KeyRate: "50/1h", setting.KeyConcurrency: "50"} {
		t.Run(name, func(t *testing.T) {
			simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 1}, func(r *simrig.Rig) {
				settings := map[string]string{name: value, setting.Fair: "true"}
				s := begin(r, rand.New(rand.NewPCG(1, 0)), settings, workload{partitions: 1, keys: 3, perKey: 1, batch: 100})
				s.publish(200)
				take := func(size int) {
					b := &batch{node: 1, max: size, wait: time.Second}
					s.Must(s.takeLease(b))
					if len(b.places) != size {
						t.Errorf("a take of %d has %d jobs", size, len(b.places))
					}
				}
				take(90) // from now on, the partition asks for the permits of several keys at once
				s.Pass(3 * time.Second)
				take(1)
				take(12)
			})
		})
	}
}

// Jobs that do not fit into a response go back to the queue. They must not use up its rate.
func TestLargeCompressedJobsGetTheWholeRate(t *testing.T) {
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 1}, func(r *simrig.Rig) {
		const jobs = 160
		s := begin(r, nil, map[string]string{setting.Rate: "40/10s"}, workload{partitions: 1})
		producer, err := kgo.NewClient(kgo.SeedBrokers(r.Addresses()...), kgo.Dialer(r.ClientHost(1).Dialer()))
		s.Must(err)
		defer producer.Close()
		for range jobs {
			s.Must(producer.ProduceSync(r.T.Context(), &kgo.Record{Topic: queue.Topic, Value: make([]byte, 300<<10)}).FirstErr())
		}
		delivered := 0
		for end := time.Now().Add(35 * time.Second); time.Now().Before(end); {
			b := &batch{node: 1, max: 100, wait: time.Second}
			s.Must(s.takeLease(b))
			s.Must(b.respond(slices.Repeat(allOutcomes[:1], len(b.places))))
			delivered += len(b.places)
		}
		if delivered != jobs {
			t.Errorf("four periods have delivered %d jobs, and allow %d", delivered, jobs)
		}
	})
}

// Jobs whose take is slow go back, because they would be late for the queue's rate. That must not cost their keys an hour.
func TestSlowTakesUseUpNoKeyRate(t *testing.T) {
	seed := longtest.Seed(t)
	cluster := simtest.Config{Seed: seed, Nodes: 3, Network: simnet.Config{MaxDelay: 2 * time.Millisecond}}
	simrig.Run(t, cluster, func(r *simrig.Rig) {
		const keys = 1500
		settings := map[string]string{setting.KeyRate: "1/1h", setting.Rate: "5000/1s"}
		s := begin(r, rand.New(rand.NewPCG(seed, 0)), settings, workload{partitions: 1, keys: math.MaxInt32, perKey: 1, batch: 100})
		s.publish(keys)
		leader := s.LeaderOf(queue.Topic).ID
		delivered := 0
		var slowing sync.WaitGroup
		for take := 0; delivered < keys && take < 100; take++ {
			if take%4 == 1 {
				for other := range 3 {
					s.Net.Slow(s.Net.Host(int(leader)), s.Net.Host(1+other), 200*time.Millisecond)
				}
				slowing.Go(func() {
					s.Pass(time.Second)
					s.Net.HealAll()
				})
			}
			b := &batch{node: leader, max: 50, wait: 5 * time.Second}
			s.Must(s.takeLease(b))
			slowing.Wait()
			s.Must(b.respond(slices.Repeat(allOutcomes[:1], len(b.places))))
			delivered += len(b.places)
		}
		if delivered != keys {
			t.Errorf("%d of %d keys have got their first job", delivered, keys)
		}
	})
}
