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

// javaWarmup is how long Java's client writes before what counts: it starts
// cold each time.
const javaWarmup = 5 * time.Second

// produceJava has Java's own client write with its defaults.
func produceJava(t *turn) (measured, error) {
	kafka := &kafkaServer{cache: cacheDir()}
	if _, err := kafka.install(t.ctx); err != nil {
		return measured{}, err
	}
	r, s, err := t.runJava(kafka.java, kafka.lib(), "ProduceLoad.java", javaLoad,
		strings.Join(t.server.seeds(), ","), t.topic, "1024", fmt.Sprint(max(t.settings.warmup, javaWarmup).Milliseconds()), fmt.Sprint(t.settings.duration.Milliseconds()))
	if err != nil {
		return measured{}, err
	}
	if r.Acked == nil {
		return measured{}, errors.New("no checksum from Java's client")
	}
	m, err := t.produced(r, s)
	delete(m.Values, clientCores) // they are another process's
	return m, err
}

// runJava runs a program of one source file with the jars of a folder. It prints "begin" and
// "end" around what counts, and its result in the last line.
func (t *turn) runJava(java, lib, name string, program []byte, args ...string) (r bench.Result, s *span, err error) {
	source := filepath.Join(t.server.dir, name)
	if err := os.WriteFile(source, program, 0o644); err != nil {
		return r, nil, err
	}
	cmd := exec.CommandContext(t.ctx, java, append([]string{"-Xmx512m", "-cp", filepath.Join(lib, "*"), source}, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return r, nil, err
	}
	if err := cmd.Start(); err != nil {
		return r, nil, err
	}
	s, w := watch(t.server.pids()...)
	var last string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch last = lines.Text(); last {
		case "begin":
			w.Begin()
		case "end":
			w.End()
		}
	}
	if err := cmd.Wait(); err != nil {
		return r, nil, fmt.Errorf("run %s: %w\n%s", name, err, stderr.String())
	}
	if err := json.Unmarshal([]byte(last), &r); err != nil {
		return r, nil, fmt.Errorf("read the result %q of %s: %w", last, name, err)
	}
	return r, s, nil
}
