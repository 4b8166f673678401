//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// The queue of the test, and how many processes work on it.
const (
	jobsTopic   = "jobs"
	jobsLetters = "dlq.jobs"
	jobsGroup   = "workers"
	jobsWorkers = 3
	jobsLock    = 5 * time.Second

	workerCommand = "test-share-worker"
)

func init() {
	loadTopics[jobsTopic] = struct {
		partitions int32
		configs    []string
	}{3, nil}
	programs[workerCommand] = workShare
}

// TestKilledNodesAndWorkersLoseNoJobs kills and stops the nodes of a cluster, and the
// processes that work on a queue there, again and again. What a worker has accepted or
// rejected never comes again, every record is accepted or has a dead letter in the end,
// and none has two.
func TestKilledNodesAndWorkersLoseNoJobs(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 2)
	f := newFleet(t, 3, "--set", "share.coordinator.state.topic.num.partitions=3",
		"--set", "group.share.session.timeout.ms=10000", "--set", "group.share.heartbeat.interval.ms=1000")
	f.secure()
	f.start()
	l := newLoad(t, f.target(), seed, jobsTopic)
	l.pace = 5
	f.createTopic(jobsTopic, loadTopics[jobsTopic].partitions)
	f.createTopic(jobsLetters, loadTopics[jobsTopic].partitions, "errors.deadletterqueue.group.enable", "true")
	l.configureJobs()
	for range 2 {
		l.client(func(client uint32, random *rand.Rand) {
			l.produce(producer{topics: []string{jobsTopic}, idempotent: true, burst: 20}, client, random)
		})
	}
	staff := l.hire(jobsWorkers)
	c := newChaos(f, seed)
	c.topics = []chaosTopic{{jobsTopic, loadTopics[jobsTopic].partitions}, {"__share_group_state", 3}, {jobsLetters, loadTopics[jobsTopic].partitions}}
	for range kills {
		staff.kill(c.random.IntN(jobsWorkers))
		c.fault()
	}
	f.awaitInSync()
	l.end()
	l.awaitNoJobs()
	staff.kill(0) // a new one may find nothing
	pause(l.life, 2*time.Second)
	staff.dismiss()
	l.readLetters()
	t.Logf("figures: %s; %d workers killed", c, staff.killed)
	l.checkJobs(staff)
	f.checkComplaints()
}

// configureJobs sets the group's configs.
func (l *load) configureJobs() {
	l.t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, jobsGroup
	for name, value := range map[string]string{
		"share.auto.offset.reset": "earliest", "errors.deadletterqueue.topic.name": jobsLetters,
		"share.record.lock.duration.ms": strconv.Itoa(int(jobsLock.Milliseconds())),
	} {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &value
		r.Configs = append(r.Configs, c)
	}
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(l.life, l.brokers.client())
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		l.t.Fatalf("configure the group: %v, %+v", err, resp)
	}
}

// staff are processes that work on the queue. Each life of one has a history.
type staff struct {
	load   *load
	all    []*proctest.Process
	files  []string
	killed int
}

func (l *load) hire(count int) *staff {
	s := &staff{load: l, all: make([]*proctest.Process, count)}
	for i := range s.all {
		s.start(i)
	}
	return s
}

func (s *staff) start(i int) {
	number := s.load.clients.Add(1)
	file := filepath.Join(filepath.Dir(s.load.file.Name()), fmt.Sprintf("worker-%d", number))
	s.files = append(s.files, file)
	s.all[i] = startProgram(s.load.t, proctest.Options{
		Args:  []string{workerCommand, file, fmt.Sprint(number), strings.Join(s.load.brokers.addresses, ",")},
		Limit: time.Hour,
	})
}

// kill kills a worker, and starts another.
func (s *staff) kill(i int) {
	s.load.t.Helper()
	if !s.all[i].Running() {
		s.load.t.Fatalf("a worker has ended by itself: %s", s.all[i].Stderr())
	}
	s.all[i].Kill()
	s.killed++
	s.start(i)
}

func (s *staff) dismiss() {
	for _, p := range s.all {
		p.Kill()
	}
}

// awaitNoJobs waits until the group has finished with all records.
func (l *load) awaitNoJobs() {
	l.t.Helper()
	c := l.brokers.client()
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	topic := kmsg.NewDescribeShareGroupOffsetsRequestGroupTopic()
	topic.Topic = jobsTopic
	for p := range loadTopics[jobsTopic].partitions {
		topic.Partitions = append(topic.Partitions, p)
	}
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: jobsGroup, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{topic}}}
	left, before := int64(-1), int64(-1)
	for moved := time.Now(); left != 0; pause(l.life, 50*time.Millisecond) {
		resp, err := req.RequestWith(l.life, c)
		if err == nil && resp.Groups[0].ErrorCode == 0 {
			left = 0
			for _, p := range resp.Groups[0].Topics[0].Partitions {
				if p.ErrorCode != 0 || p.StartOffset < 0 {
					left = -1
					break
				}
				left += p.Lag
			}
		}
		if left != before {
			before, moved = left, time.Now()
		}
		if time.Since(moved) > time.Minute {
			l.t.Fatalf("the queue has been at %d records for a minute: %v, %+v", left, err, resp)
		}
	}
}

// readLetters records all dead letters.
func (l *load) readLetters() {
	l.t.Helper()
	client := l.clients.Add(1)
	_, _, err := l.brokers.readAll(l.life, jobsLetters, func(r *kgo.Record) {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Key] = string(h.Value)
		}
		partition, err := strconv.ParseInt(headers["__dlq.errors.partition"], 10, 32)
		offset, err2 := strconv.ParseInt(headers["__dlq.errors.offset"], 10, 64)
		if err := errors.Join(err, err2); err != nil {
			l.t.Errorf("a dead letter does not say where its record is: %v, %v", err, headers)
			return
		}
		l.history.Append(history.Op{
			Kind: history.Letter, Client: client, Topic: jobsTopic, Partition: int32(partition), Offset: offset, Value: history.ParsePayload(r.Value),
		})
	})
	if err != nil {
		l.t.Errorf("read the dead letters: %v", err)
	}
}

// checkJobs checks the histories of the load and of all workers.
func (l *load) checkJobs(s *staff) {
	l.t.Helper()
	if err := l.history.Flush(); err != nil {
		l.t.Fatal(err)
	}
	var all []io.Reader
	for _, name := range append(s.files, l.file.Name()) {
		f, err := os.Open(name)
		if errors.Is(err, os.ErrNotExist) {
			continue // it was killed as it started
		}
		if err != nil {
			l.t.Fatal(err)
		}
		defer f.Close()
		all = append(all, f)
	}
	report, err := history.Check(history.Options{KeepsAll: true, MaxAnomalies: 20, Queues: []string{jobsTopic}}, all...)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Logf("figures: %v", report)
	for _, a := range report.Anomalies {
		l.t.Error(a)
	}
	if report.Accepted == 0 || report.Letters == 0 {
		l.t.Error("nothing was accepted, or nothing rejected")
	}
}

// workShare works on the queue until it is killed: os.Args are the file of its history,
// its number, and the brokers. Its clients live for a while each.
func workShare() {
	file, err := os.Create(os.Args[2])
	if err != nil {
		panic(err)
	}
	number, err := strconv.ParseUint(os.Args[3], 10, 32)
	if err != nil {
		panic(err)
	}
	w := &shareWorker{
		number: uint32(number), random: rand.New(rand.NewPCG(number, 0)),
		history:  history.NewRecorder(file, history.RecorderOptions{Unbuffered: true}),
		answered: map[int32]error{}, // a client that ends gives back what it had not shown yet
	}
	for {
		w.live(strings.Split(os.Args[4], ","))
	}
}

type shareWorker struct {
	number  uint32
	random  *rand.Rand
	history *history.Recorder

	mu       sync.Mutex
	answered map[int32]error // of the present acknowledgements, by partition
}

// live works with one client. A record comes after its client was made: that is all
// that is known of when it was taken.
func (w *shareWorker) live(brokers []string) {
	began := w.history.Now()
	c, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(jobsTopic), kgo.ShareGroup(jobsGroup),
		kgo.ShareMaxRecords(50), kgo.ShareAckCallback(w.take), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	)
	if err != nil {
		panic(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second+time.Duration(w.random.IntN(4000))*time.Millisecond)
	defer cancel()
	for ctx.Err() == nil {
		w.work(c, c.PollRecords(ctx, 50).Records(), began)
	}
}

// take notes what became of acknowledgements.
func (w *shareWorker) take(_ *kgo.Client, results kgo.ShareAckResults) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range results {
		w.answered[r.Partition] = errors.Join(w.answered[r.Partition], r.Err)
	}
}

// work says of each record what became of it, and waits until that is taken.
func (w *shareWorker) work(c *kgo.Client, records []*kgo.Record, began int64) {
	if len(records) == 0 {
		return
	}
	w.mu.Lock()
	w.answered = map[int32]error{}
	w.mu.Unlock()
	said := make([]history.Op, len(records))
	for i, r := range records {
		op := history.Op{Client: w.number, Topic: jobsTopic, Partition: r.Partition, Offset: r.Offset, Start: began}
		op.Kind, op.To, op.Value = history.Deliver, int64(r.DeliveryCount()), history.ParsePayload(r.Value)
		w.history.Append(op)
		op.Kind, op.To, op.Value, op.Start, op.Outcome = history.Settle, int64(history.Accept), 0, w.history.Now(), history.Sent
		switch pick := w.random.IntN(20); {
		case pick < 3:
			op.To = int64(history.Release)
		case pick < 4:
			op.To = int64(history.Reject)
		}
		w.history.Append(op)
		said[i] = op
	}
	for i, r := range records {
		r.Ack(kgo.AckStatus(said[i].To))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	flushed := c.FlushAcks(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, op := range said {
		if err, ok := w.answered[op.Partition]; !ok || err != nil || flushed != nil {
			op.Outcome = history.Unknown
		} else {
			op.Outcome = history.OK
		}
		w.history.Append(op)
	}
}
