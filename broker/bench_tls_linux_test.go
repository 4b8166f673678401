//go:build ci

package broker

import (
	"bufio"
	"crypto/x509/pkix"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/wire"
)

// cpuTime is the processor time of this process, or of this thread.
func cpuTime(b *testing.B, who int) time.Duration {
	b.Helper()
	var usage unix.Rusage
	must(b, unix.Getrusage(who, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkTLS is a Produce of a batch and a Fetch of records, of 1 MiB each, from a file in the
// page cache. It tells the processor time for each gigabyte, of broker and client.
func BenchmarkTLS(b *testing.B) {
	const size = 1 << 20
	node := newFileNode(b)
	node.topic("t", 1, nil)
	for range 2 {
		node.replica("t", 0).produce(b, strings.Repeat("x", size-100))
	}
	ca := certtest.NewAuthority(b)
	s, _ := secureServer(b, node, configs.Listener{Protocol: configs.SSL, Keystore: ca.Issue(b, pkix.Name{})})
	fetch := fetchRequest(12, node, "t", 0)
	fetch.MaxBytes = size
	for name, req := range map[string]kmsg.Request{
		"fetch": fetch, "produce": produceRequest("t", 0, -1, testBatch(b, strings.Repeat("x", size))),
	} {
		b.Run(name, func(b *testing.B) {
			if name == "produce" {
				s.node.Core = sinkNode{node}
			}
			nc, err := net.Dial("tcp", s.Addr(DefaultListener).String())
			must(b, err)
			defer nc.Close()
			encrypted := wire.EncryptedClient(nc, ca.Client(b, ""))
			frame := kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)
			answers := bufio.NewReaderSize(encrypted, 64<<10)
			b.SetBytes(size)
			b.ReportAllocs()
			runtime.LockOSThread() // so the thread's time is the client's
			defer runtime.UnlockOSThread()
			all, own := cpuTime(b, unix.RUSAGE_SELF), cpuTime(b, unix.RUSAGE_THREAD)
			for b.Loop() {
				if _, err := encrypted.Write(frame); err != nil {
					b.Fatal(err)
				}
				skipFrame(b, answers)
			}
			all, own = cpuTime(b, unix.RUSAGE_SELF)-all, cpuTime(b, unix.RUSAGE_THREAD)-own
			gigabytes := float64(b.N) * size / 1e9
			b.ReportMetric((all-own).Seconds()/gigabytes, "broker-s/GB")
			b.ReportMetric(own.Seconds()/gigabytes, "client-s/GB")
		})
	}
}
