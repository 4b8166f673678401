//go:build processes

package main

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/invariants"
	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// TestHostileHalfLogins has many clients that stop in the middle of a TLS handshake or a login.
// All of them together take
// little memory, others are served and log in meanwhile, and afterwards the memory is free.
func TestHostileHalfLogins(t *testing.T) {
	t.Parallel()
	count := longtest.Count(t, 200, 200, 10_000)
	needFiles(t, count+1000)
	for _, c := range []struct {
		protocol string
		most     int64 // bytes for 10,000 connections
	}{{configs.SASLPlaintext, 100 << 20}, {configs.SASLSSL, 400 << 20}} {
		t.Run(c.protocol, func(t *testing.T) { halfLogins(t, c.protocol, count, c.most*int64(count)/10_000) })
	}
}

// needFiles skips the test if a process may not open so many files.
func needFiles(t *testing.T, files int) {
	t.Helper()
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Skipf("how many files a process may open is unknown: %v", err)
	}
	if limit.Cur < uint64(files) {
		t.Skipf("a process may open %d files here, and needs %d: raise the limit (ulimit -n)", limit.Cur, files)
	}
}

// idleGrowth is by how much a broker with few connections may grow until its garbage is
// collected.
const idleGrowth = 40 << 20

// connectEvery bounds how fast the clients connect.
const connectEvery = time.Second / 2000

// closedAfter is when the broker closes a connection whose client has not logged in.
const closedAfter = 30 * time.Second

func halfLogins(t *testing.T, protocol string, count int, most int64) {
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	ca := certtest.NewAuthority(t)
	s := newServer(t, "--set", "max.connections="+strconv.Itoa(count+100), "--set", "max.connections.per.ip="+strconv.Itoa(count+100),
		"--set", "ssl.keystore.location="+ca.Issue(t, pkix.Name{CommonName: "broker"}))
	s.args = append(s.args, "--listen", s.address+","+protocol+"://"+address)
	v := asVictim(s)
	succeed(t, "secret\n", "user", "create", "alice", "--brokers", s.address)
	honest := []string{"topic", "list", "--brokers", address, "--user", "alice", "--password-file", password(t, "secret")}
	var config *tls.Config
	if protocol == configs.SASLSSL {
		honest, config = append(honest, "--tls-ca", ca.File), ca.Client(t, "")
	}
	before := v.memory("VmRSS")
	half := make([]net.Conn, 0, count)
	v.bounded(fmt.Sprintf("%d half logins", count), max(most, idleGrowth), func() {
		began, turn := time.Now(), time.NewTicker(connectEvery)
		defer turn.Stop()
		for number := range count {
			<-turn.C
			half = append(half, v.halfLogin(number, address, config))
		}
		if open := v.openFiles(); open < count && time.Since(began) > closedAfter {
			t.Skipf("the machine is too slow: the first connections are closed after %v, and %d of %d are open", closedAfter, open, count)
		} else if open < count {
			t.Errorf("the broker has %d files open: not all connections are", open)
		}
		v.served()
		succeed(t, "", honest...)
	})
	for _, nc := range half {
		nc.Close()
	}
	v.until("the memory is free again", func() bool { return v.memory("VmRSS") < before+idleGrowth || invariants.Enabled })
	succeed(t, "", honest...)
	if slowest := v.neighbour.slowest(); slowest > servedWithin {
		t.Errorf("beside the half logins, a client waited %v for a write and its read", slowest)
	}
}

// halfLogin connects, and stops in the middle: by its number, before its first message ends,
// after that message, before its first token, or before its proof.
func (v *victim) halfLogin(number int, address string, config *tls.Config) net.Conn {
	v.t.Helper()
	nc, err := net.DialTimeout("tcp", address, answeredWithin)
	if err != nil {
		v.t.Fatalf("connection %d: %v", number, err)
	}
	c := &rawConn{nc, v.t}
	if config != nil {
		if part := number % 4; part < 2 {
			half := &halfHello{Conn: nc, most: []int{100, 1 << 20}[part]}
			if err := tls.Client(half, config).Handshake(); !errors.Is(err, errHalfHello) {
				v.t.Errorf("half a handshake: %v", err)
			}
			return nc
		}
		c.Conn = tls.Client(nc, config)
	}
	begin := kmsg.NewPtrSASLHandshakeRequest()
	begin.Version, begin.Mechanism = 1, "SCRAM-SHA-256"
	c.answer(begin)
	if number%2 == 0 {
		token := kmsg.NewPtrSASLAuthenticateRequest()
		token.Version, token.SASLAuthBytes = 2, []byte("n,,n=alice,r=half")
		c.answer(token)
	}
	return nc // without what TLS needs of this process's memory
}

// halfHello is the connection of a TLS client that sends at most so many bytes, and hears
// nothing.
type halfHello struct {
	net.Conn
	most int
}

var errHalfHello = errors.New("the client stops here")

func (h *halfHello) Read([]byte) (int, error) { return 0, errHalfHello }

func (h *halfHello) Write(p []byte) (int, error) {
	_, err := h.Conn.Write(p[:min(len(p), h.most)])
	return len(p), err
}

// openFiles is how many files and connections the process has open.
func (s *server) openFiles() int {
	s.t.Helper()
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", s.PID()))
	if err != nil {
		s.t.Fatal(err)
	}
	return len(open)
}

// until waits until something holds.
func (v *victim) until(what string, holds func() bool) {
	v.t.Helper()
	began := time.Now()
	for !holds() {
		if time.Since(began) > time.Minute {
			v.t.Errorf("after a minute it does not hold that %s: %d MiB resident", what, v.memory("VmRSS")>>20)
			return
		}
		pause(v.t.Context(), 100*time.Millisecond)
	}
	v.t.Logf("%s after %v", what, time.Since(began).Round(100*time.Millisecond))
}
