//go:build linux

package main

import (
	"bufio"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/fanfold/fanfold/bench"
)

//go:embed java/ProduceLoad.java
var javaLoad []byte

// How long a producer writes before the first round. Java must compile its client first.
const (
	javaWarmup       = 8 * time.Second
	librdkafkaWarmup = 2 * time.Second
)

const producerRound = 3 * time.Second

// produceJava has Java's own client write with its defaults.
func produceJava(t *turn) (measured, error) {
	kafka := &kafkaServer{cache: cacheDir()}
	if _, err := kafka.install(t.ctx); err != nil {
		return measured{}, err
	}
	source := filepath.Join(t.server.dir, "ProduceLoad.java")
	if err := os.WriteFile(source, javaLoad, 0o644); err != nil {
		return measured{}, err
	}
	return t.runProducer(javaWarmup, kafka.java, "-Xmx512m", "-cp", filepath.Join(kafka.lib(), "*"), source)
}

// produceLibrdkafka has librdkafka write with its defaults, through its Python binding.
func produceLibrdkafka(t *turn) (measured, error) {
	if err := t.installPrograms("python"); err != nil {
		return measured{}, err
	}
	return t.runProducer(librdkafkaWarmup, filepath.Join(t.programDir(), "venv/bin/python"), filepath.Join(t.programDir(), "produce.py"))
}

// runProducer measures all rounds of a program that has the arguments and the output of ProduceLoad.java.
func (t *turn) runProducer(warmup time.Duration, program string, args ...string) (measured, error) {
	if t.settings.quick {
		warmup = time.Second
	}
	args = append(args, strings.Join(t.server.seeds(), ","), t.topic, "1024",
		fmt.Sprint(warmup.Milliseconds()), fmt.Sprint(t.settings.duration.Milliseconds()), fmt.Sprint(t.settings.runs))
	cmd := exec.CommandContext(t.ctx, program, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return measured{}, err
	}
	if err := cmd.Start(); err != nil {
		return measured{}, err
	}
	m, err := t.producerRounds(bufio.NewScanner(out))
	if err := errors.Join(err, cmd.Wait()); err != nil {
		return m, fmt.Errorf("run the producer: %w\n%s", err, &stderr)
	}
	return m, t.verify(t.topic, *m.Verified)
}

// producerRounds follows the output that ProduceLoad.java describes.
func (t *turn) producerRounds(lines *bufio.Scanner) (measured, error) {
	next := func(into any) error {
		for lines.Scan() {
			if strings.HasPrefix(lines.Text(), "{") { // the rest is its log
				return json.Unmarshal(lines.Bytes(), into)
			}
		}
		return errors.New("its output ends early")
	}
	var r bench.Result
	if err := next(&r); err != nil {
		return measured{}, err
	}
	m, err := t.series(func() (sample, error) {
		s, w := watch(t.server.pids()...)
		w.Begin()
		err := next(&r)
		w.End()
		values := sample{mbPerSecond: float64(r.Bytes) / r.Seconds / 1e6}
		s.into(values, r.Bytes)
		return values, errors.Join(err, s.err)
	})
	m.Verified = &bench.Sum{}
	return m, errors.Join(err, next(m.Verified))
}

// series measures all rounds of a workload whose client is one other process.
func (t *turn) series(round func() (sample, error)) (measured, error) {
	var all []sample
	for range t.settings.runs {
		values, err := round()
		if err != nil {
			return measured{}, err
		}
		delete(values, clientCores) // they are this process's
		all = append(all, values)
	}
	return measured{Values: all[0], later: all[1:]}, nil
}
