//go:build ci || processes

package services_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/vfs"
)

var damagedJobs = []string{"first", "second", "third"}

// withDamagedQueue publishes damagedJobs to the queue "jobs", and alters the second one on the leader's disk.
func withDamagedQueue(t *testing.T, nodes int, settings string, test func(r *simrig.Rig, repair func())) {
	disks := map[int32]vfs.FS{}
	cfg := simtest.Config{Seed: 1, Nodes: nodes, HTTP: true, Metrics: true, Trace: simtest.NewTrace(io.Discard)}
	cfg.FS = func(node int32, disk vfs.FS) vfs.FS {
		disks[node] = disk
		return disk
	}
	simrig.Run(t, cfg, func(r *simrig.Rig) {
		r.Client = r.Connect()
		r.Call(http.MethodPut, "queues/jobs", settings)
		for _, job := range damagedJobs {
			r.Call(http.MethodPost, "topics/jobs/messages", job)
		}
		r.Pass(10 * time.Second)
		leader := r.LeaderOf("jobs")
		id := leader.Local().Image().Topic("jobs").ID
		replace := func(from, to string) {
			f, err := disks[leader.ID].OpenReadWrite(fmt.Sprintf("/data/topics/%x/0/00000000000000000000.log", id[:]))
			r.Must(err)
			raw := make([]byte, 4096)
			n, _ := f.ReadAt(raw, 0) // the file may be shorter
			_, err = f.WriteAt([]byte(to), int64(bytes.Index(raw[:n], []byte(from))))
			r.Must(err)
			r.Must(f.Close())
		}
		replace("second", "sec#nd")
		test(r, func() { replace("sec#nd", "second") })
	})
}

// takeLeased returns the values of one take. A take that meets the damage fails, and returns none.
func takeLeased(r *simrig.Rig) (values []string) {
	jobs, err := r.Node(1).Queues().Take(r.T.Context(), anybody, queueapi.Queue{Topic: "jobs", Group: "jobs"}, queueapi.Take{Max: 10, Visibility: time.Hour})
	if err != nil {
		r.T.Log(err)
	}
	for i := range jobs {
		values = append(values, string(jobs[i].Value))
	}
	return values
}

func TestDamagedJobComesFromAnotherReplica(t *testing.T) {
	t.Parallel()
	for _, kafka := range []bool{false, true} {
		withDamagedQueue(t, 3, `{"partitions":1,"max_deliveries":1}`, func(r *simrig.Rig, _ func()) {
			take := takeLeased
			if kafka {
				worker := r.Connect(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
				take = func(r *simrig.Rig) (values []string) {
					ctx, cancel := context.WithTimeout(r.T.Context(), time.Second)
					defer cancel()
					for _, job := range worker.PollFetches(ctx).Records() {
						values = append(values, string(job.Value))
						job.Ack(kgo.AckAccept)
					}
					r.Must(worker.FlushAcks(r.T.Context()))
					return values
				}
			}
			var got []string
			r.Await("all jobs have come", func() bool {
				got = append(got, take(r)...)
				slices.Sort(got)
				got = slices.Compact(got) // a change of leader may repeat a job
				return len(got) >= len(damagedJobs)
			})
			if dead := r.Read("dlq.jobs"); !slices.Equal(got, damagedJobs) || len(dead) > 0 {
				r.T.Errorf("Kafka %t: the worker got %q, and there are %d dead letters", kafka, got, len(dead))
			}
			r.Await("the replica is rebuilt", func() bool {
				replicas := r.Node(1).Local().Image().Topic("jobs").Partitions[0].Replicas
				return slices.ContainsFunc(replicas, func(replica cluster.Replica) bool { return replica.Incarnation > 1 })
			})
		})
	}
}

func TestDamagedOnlyReplicaIsALastingProblem(t *testing.T) {
	t.Parallel()
	withDamagedQueue(t, 1, `{"partitions":1}`, func(r *simrig.Rig, repair func()) {
		var got []string
		for range 20 {
			got = append(got, takeLeased(r)...)
			r.Pass(time.Second)
		}
		if !slices.Equal(got, damagedJobs[:1]) {
			r.T.Errorf("the worker got %q", got)
		}
		r.Pass(2 * time.Hour)
		status, found := findingsFrom(r, finding.Disk)
		if status.Well || len(found) != 1 || !strings.Contains(found[0].What, "damaged records") {
			r.T.Errorf("the findings are %+v", status.Findings)
		}
		repair()
		r.Pass(time.Hour) // until the scrubber reads an idle log again
		r.Await("the problem has ended", func() bool {
			_, found := findingsFrom(r, finding.Disk)
			return len(found) == 0
		})
		if got := takeLeased(r); !slices.Contains(got, "second") {
			r.T.Errorf("after the repair, the worker got %q", got)
		}
	})
}

var purgeRemedy = regexp.MustCompile(`fanfold queue purge jobs --partition 0 --offset (\d+)-(\d+)$`)

// An operator who follows the findings loses the damaged jobs, is told how many, and gets all others.
func TestQueueContinuesAfterDamageToItsOnlyReplica(t *testing.T) {
	t.Parallel()
	const headerBytes, magicAt = 61, 16
	for name, c := range map[string]struct {
		settings string
		inHeader bool
	}{
		"plain":      {`{"partitions":1}`, false},
		"ordered":    {`{"partitions":1,"order_by_key":true}`, false},
		"priorities": {`{"partitions":1,"priorities":true}`, false},
		"dedup":      {`{"partitions":1,"dedup_window":"1h"}`, false},
		"header":     {`{"partitions":1}`, true},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ",restart=", restart), func(t *testing.T) {
				t.Parallel()
				var disk vfs.FS
				cfg := simtest.Config{Seed: 1, Nodes: 1, HTTP: true, Trace: simtest.NewTrace(io.Discard), Static: map[string]string{"log.roll.ms": ""}}
				cfg.FS = func(_ int32, files vfs.FS) vfs.FS {
					disk = files
					return files
				}
				simrig.Run(t, cfg, func(r *simrig.Rig) {
					r.Client = r.Connect()
					r.Call(http.MethodPut, "queues/jobs", c.settings)
					producer := r.Connect(kgo.ManualFlushing(), kgo.ProducerBatchCompression(kgo.NoCompression()))
					for _, batch := range []string{"first", "lost-a lost-b lost-c", "between", "lost-d lost-e", "last"} {
						for value := range strings.FieldsSeq(batch) {
							producer.Produce(r.T.Context(), &kgo.Record{Topic: "jobs", Value: []byte(value)}, nil)
						}
						r.Must(producer.Flush(r.T.Context()))
					}
					r.Pass(10 * time.Second)
					id := r.Node(1).Local().Image().Topic("jobs").ID
					if restart { // the queue then meets the damage before it has read the keys and ids
						r.Must(r.Node(1).Stop())
					}
					if c.inHeader { // a start would find that damage, and keep the partition offline
						r.Mend()
					}
					f, err := disk.OpenReadWrite(fmt.Sprintf("/data/topics/%x/0/00000000000000000000.log", id[:]))
					r.Must(err)
					raw := make([]byte, 4096)
					n, _ := f.ReadAt(raw, 0) // the file may be shorter
					for _, value := range []string{"lost-a", "lost-d"} {
						at := bytes.Index(raw[:n], []byte(value))
						if c.inHeader {
							at += -6 - headerBytes + magicAt // six bytes of the record precede its value
						}
						_, err = f.WriteAt([]byte("#"), int64(at))
						r.Must(err)
					}
					r.Must(f.Sync())
					r.Must(f.Close())
					r.Mend()

					var got []string
					var purged int64
					for began := time.Now(); len(got)+int(purged) < 8; r.Pass(time.Second) {
						got = append(got, takeLeased(r)...)
						status, stalls := findingsFrom(r, finding.Stall)
						if time.Since(began) > 10*time.Minute {
							r.T.Fatalf("the worker got %q, and the findings are %+v", got, status.Findings)
						}
						if len(stalls) > 0 {
							purged += followPurgeRemedy(r, stalls[0])
						}
					}
					r.Call(http.MethodPost, "topics/jobs/messages", "later")
					want := []string{"first", "between", "last", "later"}
					if c.inHeader && restart { // the log cannot find the batches between a damaged header and its next index entry
						want = []string{"first", "later"}
					}
					r.Await("a later job is delivered", func() bool {
						got = append(got, takeLeased(r)...)
						return slices.Contains(got, "later")
					})
					if !slices.Equal(got, want) || len(got)+int(purged) != 9 {
						r.T.Errorf("the worker got %q, want %q, and %d jobs were purged", got, want, purged)
					}
				})
			})
		}
	}
}

// followPurgeRemedy returns how many jobs the command in a finding has discarded.
func followPurgeRemedy(r *simrig.Rig, f finding.Finding) int64 {
	match := purgeRemedy.FindStringSubmatch(f.Fix)
	if match == nil {
		r.T.Fatalf("the finding names no way out: %+v", f)
	}
	var span jobs.Span
	_, err := fmt.Sscan(match[1]+" "+match[2], &span.First, &span.Last)
	r.Must(err)
	q := admin.Queue{Topic: "jobs", Group: "jobs"}
	planned, err := admin.PurgeQueue(r.T.Context(), r.Client, q, &span, true)
	r.Must(err)
	done, err := admin.PurgeQueue(r.T.Context(), r.Client, q, &span, false)
	r.Must(err)
	if planned.Jobs != done.Jobs {
		r.T.Errorf("%+v: the dry run has counted %d jobs, and the purge %d", span, planned.Jobs, done.Jobs)
	}
	return done.Jobs
}
