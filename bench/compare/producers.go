//go:build linux

package main

import (
	"bufio"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/bench"
)

//go:embed java/ProduceLoad.java
var javaLoad []byte

// How long a producer writes before a round. Before its first round, Java must also compile its client.
const (
	producerWarmup  = time.Second
	firstJavaWarmup = 8 * time.Second
)

const producerRound = 3 * time.Second

// produceJava has Java's own client write with its defaults.
func produceJava(t *turn) (measured, error) { return t.runJava() }

// keyedJava has Java's own clients write and read records with keys. A rate of 0 is as fast as it goes.
func keyedJava(rate int) func(t *turn) (measured, error) {
	return func(t *turn) (measured, error) { return t.runJava(strconv.Itoa(rate)) }
}

// runJava runs one round of ProduceLoad.java.
func (t *turn) runJava(args ...string) (measured, error) {
	if t.producer.cmd != nil {
		return t.runProducer(producerWarmup)
	}
	kafka := &kafkaServer{cache: cacheDir()}
	if _, err := kafka.install(t.ctx); err != nil {
		return measured{}, err
	}
	source := filepath.Join(t.server.dir, "ProduceLoad.java")
	if err := os.WriteFile(source, javaLoad, 0o644); err != nil {
		return measured{}, err
	}
	args = with([]string{"-Xmx512m", "-cp", filepath.Join(kafka.lib(), "*"), source}, args...)
	if err := t.producer.start(kafka.java, args...); err != nil {
		return measured{}, err
	}
	return t.runProducer(firstJavaWarmup)
}

// produceLibrdkafka has librdkafka write with its defaults, through its Python binding.
func produceLibrdkafka(t *turn) (measured, error) {
	if t.producer.cmd != nil {
		return t.runProducer(producerWarmup)
	}
	if err := t.installPrograms("python"); err != nil {
		return measured{}, err
	}
	if err := t.producer.start(filepath.Join(t.programDir(), "venv/bin/python"), filepath.Join(t.programDir(), "produce.py")); err != nil {
		return measured{}, err
	}
	return t.runProducer(producerWarmup)
}

// producerProcess is a running program with the input and output that ProduceLoad.java describes. All turns of a
// workload share it, so the brokers can alternate although Java takes many seconds to reach its speed.
type producerProcess struct {
	cmd    *exec.Cmd // nil unless it is running
	input  io.Writer
	output *bufio.Scanner
	stderr strings.Builder
}

func (p *producerProcess) start(program string, args ...string) (err error) {
	cmd := exec.Command(program, args...)
	cmd.Stderr = &p.stderr
	if p.input, err = cmd.StdinPipe(); err != nil {
		return err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.cmd = cmd
	p.output = bufio.NewScanner(output)
	return nil
}

func (p *producerProcess) stop() {
	if p.cmd == nil {
		return
	}
	_ = p.cmd.Process.Kill() // it may have ended
	_ = p.cmd.Wait()         // it reports that it was killed
	p.cmd = nil
}

// read decodes the program's next line of JSON. Its other lines are its log.
func (p *producerProcess) read(into any) error {
	for p.output.Scan() {
		if strings.HasPrefix(p.output.Text(), "{") {
			return json.Unmarshal(p.output.Bytes(), into)
		}
	}
	return errors.New("it has exited before the end of the round")
}

// runProducer has the running producer write one round to the turn's topic, and verifies the topic.
func (t *turn) runProducer(warmup time.Duration) (measured, error) {
	if t.settings.quick {
		warmup = producerWarmup
	}
	ctx, cancel := t.untilANodeExits()
	defer cancel()
	process := t.producer.cmd.Process
	keepAlive := context.AfterFunc(ctx, func() { _ = process.Kill() })
	defer keepAlive()
	m, err := t.measureProducer(warmup)
	if ctx.Err() != nil {
		t.producer.stop()
		return m, context.Cause(ctx)
	}
	if err != nil {
		t.producer.stop() // its stderr is complete only then
		return m, fmt.Errorf("run the producer: %w\n%s", err, &t.producer.stderr)
	}
	return m, t.verify(t.topic, *m.Verified)
}

// untilANodeExits returns the turn's context, which also ends if a broker exits. A producer would retry for minutes.
func (t *turn) untilANodeExits() (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(t.ctx)
	for _, n := range t.server.nodes {
		gone := n.gone
		go func() {
			select {
			case <-gone:
				cancel(fmt.Errorf("node %d has exited, and its output ends:\n%s", n.number, n.tail()))
			case <-ctx.Done():
			}
		}()
	}
	return ctx, func() { cancel(nil) }
}

func (t *turn) measureProducer(warmup time.Duration) (measured, error) {
	const recordBytes = 1024
	p := t.producer
	brokers := strings.Join(t.server.seeds(), ",")
	if _, err := fmt.Fprintln(p.input, brokers, t.topic, recordBytes, warmup.Milliseconds(), t.settings.duration.Milliseconds()); err != nil {
		return measured{}, err
	}
	var r bench.Result
	if err := p.read(&r); err != nil { // the warm-up
		return measured{}, err
	}
	s, w := watch(t.server.pids()...)
	w.Begin()
	err := p.read(&r)
	w.End()
	if err != nil {
		return measured{}, err
	}
	m := measured{Values: sample{mbPerSecond: float64(r.Bytes) / r.Seconds / 1e6}, Verified: &bench.Sum{}}
	s.into(m.Values, r.Bytes)
	if r.EndToEnd != nil {
		m.Values[p50] = r.EndToEnd.P50
		m.Values[p99] = r.EndToEnd.P99
	}
	delete(m.Values, clientCores) // they are this process's
	return m, errors.Join(s.err, p.read(m.Verified))
}
