//go:build ci

package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/wait"
)

// sendBurst writes requests of 900 kB without waiting for their responses, as librdkafka does, to a partition that confirms
// one batch at each interval. It returns the error codes, and the most batches that waited at once.
func sendBurst(t *testing.T, requests int, interval time.Duration) (codes []int16, mostHeld int) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	replica := node.replica("t", 0)
	replica.setHold(true)
	s := pipeServer(t, node, Config{})
	c := dialPipe(t, s)
	req := produceRequest("t", 0, -1, testBatch(t, strings.Repeat("x", 900_000)))
	req.TimeoutMillis = 30_000
	var frames []byte
	var ids []int32
	for range requests {
		frame, id := c.encode(req)
		frames = append(frames, frame...)
		ids = append(ids, id)
	}
	go func() { _, _ = c.nc.Write(frames) }() // if it fails, responses are missing
	received := make(chan struct{})
	go func() {
		defer close(received)
		for _, id := range ids {
			codes = append(codes, producedPartition(t, c.receive(req, id)).ErrorCode)
		}
	}()
	for {
		wait.For(t.Context(), interval)
		select {
		case <-received:
			must(t, c.nc.Close())
			closeServer(t, s, node)
			return codes, mostHeld
		default:
			mostHeld = max(mostHeld, replica.heldBatches())
			replica.releaseOldest()
		}
	}
}

func TestBurstWaitsUntilItsFirstRecordsAreConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		codes, mostHeld := sendBurst(t, 45, 2*time.Second)
		if mostHeld != 3 {
			t.Errorf("%d batches waited at once; the window ends within the third", mostHeld)
		}
		for i, code := range codes {
			if code != 0 {
				t.Errorf("request %d gets %v", i, kerr.ErrorForCode(code))
			}
		}
	})
}

func TestRequestsThatWouldTimeOutInTheSocketAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		codes, _ := sendBurst(t, 20, 8*time.Second)
		for i, code := range codes {
			var want int16
			if i >= 6 {
				want = kerr.NotEnoughReplicas.Code
			}
			if code != want {
				t.Errorf("request %d gets %v", i, kerr.ErrorForCode(code))
			}
		}
		if took := time.Since(began); took >= time.Minute {
			t.Errorf("the last response took %v, so librdkafka would have given up", took)
		}
	})
}

// Each of these bursts is read long before its timeout, although the waits add up to more than mostBufferedWait.
func TestSeparateShortStallsRefuseNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		replica := node.replica("t", 0)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		req := produceRequest("t", 0, -1, testBatch(t, "x"))
		req.TimeoutMillis = 30_000
		for stall := range 20 {
			replica.setHold(true)
			var frames []byte
			var ids []int32
			for range s.cfg.MaxPipelined + 10 {
				frame, id := c.encode(req)
				frames = append(frames, frame...)
				ids = append(ids, id)
			}
			go func() { _, _ = c.nc.Write(frames) }() // if it fails, responses are missing
			wait.For(t.Context(), 2*time.Second)
			replica.setHold(false)
			replica.release()
			refused := 0
			for _, id := range ids {
				if producedPartition(t, c.receive(req, id)).ErrorCode != 0 {
					refused++
				}
			}
			if refused > 0 {
				t.Errorf("%d requests are refused after stall %d", refused, stall+1)
			}
			wait.For(t.Context(), time.Minute)
		}
		must(t, c.nc.Close())
		closeServer(t, s, node)
	})
}
