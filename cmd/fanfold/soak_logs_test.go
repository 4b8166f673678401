//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// visitsTopic is for clients that come once.
const visitsTopic = "visits"

// soakLogs is the part of a soak that uses topics as logs: idempotent producers and a reader, consumer
// groups, and transactions that copy a topic.
type soakLogs struct {
	*soak
	groups      *groupLoad
	copying     *copying
	stopWriting func()
	copied      [copyPartitions]atomic.Int64 // how many committed copies were read
}

func (s *soak) beginLogs() *soakLogs {
	l := &soakLogs{soak: s, groups: newGroupLoad(s.t, s.fleet.target(), s.seed, s.fleet.wait), copying: newCopying(s.fleet)}
	for topic, partitions := range map[string]int32{plainTopic: loadTopics[plainTopic].partitions, copyFrom: copyPartitions, copyTo: copyPartitions, groupTopic: groupPartitions} {
		s.fleet.createTopic(topic, partitions)
	}
	s.pace, s.rules = 100, history.Options{Followed: true, MaxAnomalies: 20}
	for _, p := range []producer{
		{topics: []string{plainTopic}, idempotent: true, burst: 60, linger: 5 * time.Millisecond},
		{topics: []string{plainTopic}, idempotent: true, burst: 20, linger: 5 * time.Millisecond, codec: kgo.Lz4Compression(), lives: true},
	} {
		s.client(func(client uint32, random *rand.Rand) { s.produce(p, client, random) })
	}
	s.client(s.follow(nil, plainTopic))
	s.watch("Kafka produced", s.produced.Load)
	s.watch("Kafka consumed", s.consumed.Load)

	l.groups.pace, l.groups.brokers = 400, s.as("member")
	l.groups.startClients()
	for _, g := range l.groups.groups {
		s.watch("Kafka commits of group "+g.name, func() int64 {
			g.mu.Lock()
			defer g.mu.Unlock()
			return int64(g.commits)
		})
	}

	l.copying.writer, l.copying.authority = s.as("copier"), s.logins.authority
	for i := range copiers {
		l.copying.start(i)
	}
	l.stopWriting = l.copying.write(1500 * time.Millisecond)
	l.readCopies()
	for p := range l.copied {
		s.watch(fmt.Sprint("Kafka copied in partition ", p), l.copied[p].Load)
	}
	s.client(l.visit)
	return l
}

// watch makes a counter an activity that must go on.
func (s *soak) watch(name string, count func() int64) {
	s.running.Go(func() {
		for before := int64(0); pause(s.ctx, 100*time.Millisecond); {
			now := count()
			s.progress.add(name, now-before)
			before = now
		}
	})
}

// readCopies begins to read the committed copies, until the test ends. Each partition must have the numbers
// from 0 on: a copy that was lost, made twice or aborted would break the sequence.
func (l *soakLogs) readCopies() {
	c := l.as("copier").client(kgo.ConsumeTopics(copyTo), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	done := make(chan struct{})
	l.t.Cleanup(func() {
		c.Close()
		<-done
	})
	go func() {
		defer close(done)
		for fetches := (kgo.Fetches{}); !fetches.IsClientClosed(); fetches = c.PollFetches(context.Background()) {
			fetches.EachRecord(func(r *kgo.Record) {
				n, err := strconv.ParseInt(string(r.Value), 10, 64)
				if want := l.copied[r.Partition].Swap(n + 1); err != nil || n != want {
					l.complain("%s-%d has %q at offset %d, where the copy of %d belongs", copyTo, r.Partition, r.Value, r.Offset, want)
				}
			})
		}
	}()
}

// visit is clients that come once, each with a new transactional id and a new group. They commit, abort,
// or leave their transaction open. The brokers must forget them.
func (l *soakLogs) visit(uint32, *rand.Rand) {
	const name = "Kafka clients that came once"
	l.progress.add(name, 0)
	for n := 0; pause(l.ctx, 4*time.Second); n++ {
		id := fmt.Sprint("visitor-", n)
		c, err := l.as("visitor").newClient(kgo.TransactionalID(id), kgo.ClientID(id), kgo.TransactionTimeout(10*time.Second))
		if err != nil {
			l.complain("%v", err)
			return
		}
		ctx, cancel := context.WithTimeout(l.ctx, 10*time.Second)
		if err = c.BeginTransaction(); err == nil {
			err = c.ProduceSync(ctx, &kgo.Record{Topic: visitsTopic, Value: []byte(id)}).FirstErr()
		}
		if err == nil && n%10 > 0 {
			err = c.EndTransaction(ctx, n%3 > 0)
		}
		offsets := kadm.Offsets{}
		offsets.AddOffset(visitsTopic, 0, 0, -1)
		if errors.Join(err, kadm.NewClient(c).CommitAllOffsets(ctx, id, offsets)) == nil {
			l.progress.add(name, 1)
		}
		cancel()
		c.Close()
	}
}

// end lets the readers finish, and checks what they have read. The load's clients were told to stop.
func (l *soakLogs) end(length time.Duration) {
	admin := l.fleet.admin()
	l.setTopicConfig(plainTopic, "retention.ms", "-1") // the last reading begins at the start that it was told
	l.stopWriting()
	l.groups.end()
	l.t.Logf("figures: consumer groups: %s", l.groups)

	l.copying.awaitEnd()
	for _, p := range l.copying.copiers {
		p.Kill()
		l.copying.count(p)
	}
	l.eventually("read the copies", func() error {
		ends, err := endOffsets(l.life, admin, copyFrom)
		for p, end := range ends {
			if read := l.copied[p].Load(); read != end {
				return fmt.Errorf("partition %d has %d records, and %d copies were read", p, end, read)
			}
		}
		return err
	})
	l.t.Logf("figures: the copiers have begun %d commits and %d aborts, and were killed %d times", l.copying.commits, l.copying.aborts, l.copying.killed)

	l.load.end()
	l.load.check()
	for _, topic := range []string{plainTopic, groupTopic, copyFrom, copyTo} {
		starts, err := startOffsets(l.life, admin, topic)
		for p, start := range starts {
			if start == 0 && length >= 2*soakRetention {
				err = errors.Join(err, fmt.Errorf("partition %d still has its first record", p))
			}
		}
		if err != nil {
			l.t.Errorf("retention of %s: %v", topic, err)
		}
	}
}

// setTopicConfig changes a config of a topic, which may not exist yet.
func (s *soak) setTopicConfig(topic, name, value string) {
	s.eventually("set "+name+" of "+topic, func() error {
		answers, err := kadm.NewClient(s.chaos.client).AlterTopicConfigs(s.life, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
		if err != nil {
			return err
		}
		answer, err := answers.On(topic, nil)
		return errors.Join(err, answer.Err)
	})
}

// consolePages are what somebody looks at.
var consolePages = []string{
	"/", "/overview/health", "/queues", "/queue?topic=http", "/charts?group=sqs", "/jobs?topic=amqp&state=ready",
	"/topics", "/topic/records?name=" + plainTopic, "/groups", "/group?name=eager", "/transactions",
}

// browse opens one page of the console after the other. Each must come from some node in time.
func (s *soak) browse(_ uint32, random *rand.Rand) {
	s.progress.add("console pages", 0)
	jar, _ := cookiejar.New(nil) // it never fails
	browser := &http.Client{
		Transport: s.web, Jar: jar, Timeout: callWithin,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // the sign-in page is no success
	}
	for i := 0; pause(s.ctx, 5*time.Second); i++ {
		if s.eventually("the console", func() error {
			node := "https://" + s.anyNode(random).http
			_, err := s.fetch(browser, node+consolePages[i%len(consolePages)])
			if err != nil {
				err = errors.Join(err, signIn(s.life, browser, node))
			}
			return err
		}) {
			s.progress.add("console pages", 1)
		}
	}
}

func signIn(ctx context.Context, browser *http.Client, node string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, node+"/signin", strings.NewReader("user=viewer&password="+soakPassword))
	if err != nil {
		return err
	}
	req.Header.Set("Origin", node)
	req.Header.Set("HX-Request", "true")
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := browser.Do(req)
	if err != nil {
		return err
	}
	if len(resp.Cookies()) == 0 {
		err = fmt.Errorf("signing in has the status %d, and gives no cookie", resp.StatusCode)
	}
	return errors.Join(err, resp.Body.Close())
}
