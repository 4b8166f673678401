//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/wait"
)

// idleQueuesFiles is how many files the node with many queues may open.
const idleQueuesFiles = 4096

// manyQueues runs steps on an empty node that may open fewer files than it will have queues.
func manyQueues(steps ...func(*turn, sample) error) func(*turn) (measured, error) {
	return func(t *turn) (m measured, err error) {
		at := t.server.nodes[0].place
		at.openFiles = idleQueuesFiles
		if err := errors.Join(os.RemoveAll(at.data()), t.server.start(t.ctx)); err != nil {
			return m, errors.Join(err, t.server.kill())
		}
		m.Values = sample{}
		for _, step := range steps {
			if err := step(t, m.Values); err != nil {
				return m, errors.Join(err, t.server.kill())
			}
		}
		return m, t.server.kill()
	}
}

// makeQueue does what `fanfold queue create` does, with a client of its own.
func (t *turn) makeQueue(number int) (*queuewire.Made, error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(t.server.address))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	name := fmt.Sprint("queue-", number)
	return queuemake.Make(t.ctx, cl, queuewire.Spec{Queue: queuewire.Queue{Topic: name, Group: name}})
}

// createQueues compares the medians of the queues around the 100th and of the last ones.
func (t *turn) createQueues(m sample) error {
	var millis []float64
	for i := range t.settings.queues {
		began := time.Now()
		if _, err := t.makeQueue(i); err != nil {
			return err
		}
		millis = append(millis, float64(time.Since(began).Microseconds())/1000)
	}
	some := min(100, len(millis)/2)
	m[createEarly], m[createLate] = median(millis[some/2:][:some]), median(millis[len(millis)-some:])
	m[createGrowth] = m[createLate] / m[createEarly]
	return nil
}

// createQueuesAtOnce is faster than createQueues, and measures nothing.
func (t *turn) createQueuesAtOnce(sample) error {
	var all errgroup.Group
	all.SetLimit(16)
	for i := range t.settings.queues {
		all.Go(func() error {
			_, err := t.makeQueue(i)
			return err
		})
	}
	return all.Wait()
}

// watchIdle lets the server become idle, and measures for as long again. It counts the open files of the first node.
func (t *turn) watchIdle(m sample) error {
	wait.For(t.ctx, t.settings.idle)
	s, w := watch(t.server.pids()...)
	w.Begin()
	wait.For(t.ctx, t.settings.idle)
	w.End()
	s.into(m, 0)
	delete(m, clientCores)
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", t.server.pids()[0]))
	m[openFiles] = float64(len(files))
	return errors.Join(s.err, err, t.ctx.Err())
}

// get reads a page of the node's HTTP port, and returns its length.
func (t *turn) get(path string) (int64, error) {
	req, err := http.NewRequestWithContext(t.ctx, http.MethodGet, "http://"+local(t.server.nodes[0].httpPort)+path, nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: %s", path, resp.Status)
	}
	return io.Copy(io.Discard, resp.Body)
}

func (t *turn) scrape(m sample) error {
	var millis []float64
	for range 5 {
		began := time.Now()
		bytes, err := t.get("/metrics")
		if err != nil {
			return err
		}
		millis, m[scrapeMB] = append(millis, float64(time.Since(began).Microseconds())/1000), float64(bytes)/1e6
	}
	m[scrapeTime] = median(millis)
	return nil
}

// restartQueues measures from the start of the process until it is ready and knows the last queue.
func (t *turn) restartQueues(m sample) error {
	if err := t.server.stop(); err != nil {
		return err
	}
	began := time.Now()
	if err := t.server.start(t.ctx); err != nil {
		return err
	}
	for _, err := t.get("/readyz"); err != nil; _, err = t.get("/readyz") {
		if time.Since(began) > readyWithin || !wait.For(t.ctx, 50*time.Millisecond) {
			return err
		}
	}
	made, err := t.makeQueue(t.settings.queues - 1)
	if err == nil && (!made.Existed || len(made.Created) > 0) {
		err = errors.New("the last queue is gone after a restart")
	}
	m[readyTime] = float64(time.Since(began).Microseconds()) / 1000
	return err
}
