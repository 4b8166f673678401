//go:build processes && unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// archiveTopic keeps all its records, and all but the newest only in remote storage.
const archiveTopic = "archive"

// soakArchive is the part of a soak that uses tiered storage.
type soakArchive struct {
	*soak
	confirmed atomic.Int64 // records
}

// remoteStorage returns the flags for a folder that all nodes share.
func (s *soak) remoteStorage() []string {
	return []string{
		"--set=remote.storage.url=file://" + filepath.Join(s.fleet.root, "remote"), "--set=remote.log.manager.task.interval.ms=2000",
		"--set=remote.storage.cache.bytes=16777216", // it is full before growth is judged
	}
}

func archived(offset int64) []byte {
	return history.AppendPayload(nil, history.ValueOf(1, uint64(offset+1)), 4<<10)
}

func (s *soak) beginArchive() *soakArchive {
	s.fleet.createTopic(archiveTopic, 1, "retention.ms", "-1", "segment.bytes", "1048576", "remote.storage.enable", "true", "local.retention.ms", "10000")
	a := &soakArchive{soak: s}
	writer := s.as("archivist").client(producer{idempotent: true}.options()...)
	context.AfterFunc(s.life, writer.Close) // only that ends a request that is under way
	s.running.Go(func() {
		for pause(s.ctx, 500*time.Millisecond) {
			if err := writer.ProduceSync(s.life, &kgo.Record{Topic: archiveTopic, Value: archived(a.confirmed.Load())}).FirstErr(); err != nil {
				s.complain("write to %s: %v", archiveTopic, err)
				return
			}
			a.confirmed.Add(1)
		}
	})
	s.watch("tiered records written", a.confirmed.Load)
	s.client(func(_ uint32, random *rand.Rand) {
		for pause(s.ctx, 5*time.Second) {
			offset := random.Int64N(max(1, a.confirmed.Load()))
			if s.eventually("read an old record", func() error { return a.readAt(offset) }) {
				s.progress.add("tiered records looked up", 1)
			}
		}
	})
	return a
}

func (a *soakArchive) readAt(offset int64) error {
	c, err := a.as("archivist").newClient(kgo.FetchMaxPartitionBytes(64<<10),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{archiveTopic: {0: kgo.NewOffset().At(offset)}}))
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(a.life, callWithin)
	defer cancel()
	fetches := c.PollRecords(ctx, 1)
	for _, r := range fetches.Records() {
		if !bytes.Equal(r.Value, archived(offset)) {
			a.complain("%s answers for offset %d with another record, at offset %d", archiveTopic, offset, r.Offset)
		}
	}
	return fetches.Err()
}

// read checks every byte from offset 0 on, and returns the number of records.
func (a *soakArchive) read(from *access) (records int64, err error) {
	ctx, cancel := context.WithTimeout(a.life, 2*soakStall)
	defer cancel()
	_, _, err = from.readAll(ctx, archiveTopic, func(r *kgo.Record) {
		if r.Offset != records || !bytes.Equal(r.Value, archived(records)) {
			a.complain("record %d of %s is wrong; it has offset %d", records, archiveTopic, r.Offset)
		}
		records++
	})
	return records, err
}

// localStart returns the first offset on the leader's own disk.
func (a *soakArchive) localStart() (int64, error) {
	const earliestLocal = -4 // KIP-405
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = earliestLocal
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: archiveTopic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(a.life, a.chaos.client)
	if err != nil {
		return 0, err
	}
	answer := resp.Topics[0].Partitions[0]
	return answer.Offset, kerr.ErrorForCode(answer.ErrorCode)
}

// end reads the topic back. Its writer has stopped.
func (a *soakArchive) end() {
	var local, records int64
	a.eventually("remove the local copies of "+archiveTopic, func() (err error) {
		if local, err = a.localStart(); err == nil && local <= a.confirmed.Load()/2 {
			err = fmt.Errorf("the first local offset is %d, of %d records", local, a.confirmed.Load())
		}
		return err
	})
	a.eventually("read "+archiveTopic, func() (err error) {
		records, err = a.read(a.as("archivist"))
		return err
	})
	if records != a.confirmed.Load() {
		a.t.Errorf("%s has %d records, and %d were confirmed", archiveTopic, records, a.confirmed.Load())
	}
	a.t.Logf("figures: tiered topic: %d records read back, the first %d from remote storage", records, local)
}
