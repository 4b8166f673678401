//go:build linux

package main

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/fanfold/fanfold/bench"
)

// streamsWorkloads are applications of Kafka Streams, which work in transactions.
var streamsWorkloads = []workload{{
	name: "streams-wordcount", title: "Kafka Streams counts 2 million words exactly once, 8 partitions: from the first count to the last", systems: []string{fanfold, kafka}, warm: true,
	targets: []target{against(recordsPerSecond, kafka, 1)}, plots: []string{recordsPerSecond, cpuPerRecord}, run: countWords,
}}

//go:embed java/WordCountLoad.java
var wordCountLoad []byte

//go:embed java/pom.xml
var streamsPOM []byte

// Lines of ten words each.
const (
	wordCountLines      = 200_000
	quickWordCountLines = 1000 // only to see that it works
)

// countWords runs the application on new topics. It checks the counts itself.
func countWords(t *turn) (measured, error) {
	home, _, err := newestJDK(t.ctx)
	if err != nil {
		return measured{}, err
	}
	lib := filepath.Join(cacheDir(), "kafka-streams-"+kafkaVersion, "lib")
	if err := fetchJars(t.ctx, lib, streamsPOM); err != nil {
		return measured{}, fmt.Errorf("fetch Kafka Streams: %w", err)
	}
	lines := wordCountLines
	if t.settings.warmRun == 0 {
		lines = quickWordCountLines
	}
	counts, state := t.topic+"-result", filepath.Join(t.server.dir, t.topic)
	if err := t.createTopic(counts, partitions); err != nil {
		return measured{}, err
	}
	r, s, err := t.runJava(filepath.Join(home, "bin", "java"), lib, "WordCountLoad.java", wordCountLoad,
		strings.Join(t.server.seeds(), ","), t.topic, counts, state, fmt.Sprint(lines))
	if err != nil {
		return measured{}, err
	}
	m := measured{Values: sample{}, Verified: &bench.Sum{Records: r.Records}}
	s.into(m.Values, 0)
	delete(m.Values, clientCores) // they are another process's
	m.Values[recordsPerSecond] = r.RecordsPerSecond
	m.Values[cpuPerRecord] = (s.after.cpu - s.before.cpu).Seconds() * 1e6 / float64(max(r.Records, 1))
	err = errors.Join(s.err, os.RemoveAll(state))
	for _, topic := range []string{counts, t.topic + "-words-repartition", t.topic + "-counts-changelog"} {
		err = errors.Join(err, t.deleteTopic(topic))
	}
	return m, err
}
