package simtest

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/wait"
)

// mirrorLives is how long a mirror runs on average before it is killed.
const mirrorLives = 5 * time.Second

// machine is where one process runs that is a client of both clusters.
type machine struct {
	atSource, atTarget *simnet.Host
	started            time.Time
}

func (m *mirroring) newMachine() machine {
	return machine{m.source.cluster.ClientHost(m.source.newNumber()), m.target.cluster.ClientHost(m.target.newNumber()), time.Now()}
}

// keepRunning starts one mirror after the other until ctx ends, with pauses of about that time. It kills each of them,
// except the one that runs when rough has ended.
func (m *mirroring) keepRunning(ctx, rough context.Context, rng *rand.Rand, pause time.Duration) {
	about := func(d time.Duration) time.Duration { return time.Duration(rng.ExpFloat64() * float64(d)) }
	for wait.For(ctx, about(pause)) {
		on := m.newMachine()
		life, kill := context.WithCancel(ctx)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			defer kill()
			m.runMirror(life, on)
		}()
		if wait.For(rough, about(mirrorLives)) && rng.IntN(3) == 0 { // what it has sent arrives late, and another mirror gets ahead
			m.target.cluster.trace("mirror %s is cut off from the target", on.atTarget.IP())
			m.target.cluster.Net.Freeze(on.atTarget)
			wait.For(rough, about(2*time.Second))
			m.target.cluster.Net.Thaw(on.atTarget)
			wait.For(rough, about(time.Second))
		}
		if rough.Err() == nil {
			power := rng.IntN(2) == 0
			m.target.cluster.trace("mirror %s is killed, power %v", on.atTarget.IP(), power)
			m.seen.kills.Add(1)
			on.atSource.Stop(power)
			on.atTarget.Stop(power)
			kill()
		}
		<-ended
	}
}

// runMirror is like `fanfold mirror run`.
func (m *mirroring) runMirror(ctx context.Context, on machine) {
	m.target.cluster.trace("mirror %s starts", on.atTarget.IP())
	err := m.connected(ctx, on, func(source, target *admin.Client) error {
		one, err := mirror.New(ctx, m.configOf(source, target))
		if err != nil {
			return err
		}
		return one.Run(ctx)
	})
	m.target.cluster.trace("mirror %s has ended: %v", on.atTarget.IP(), err)
}

func (m *mirroring) configOf(source, target *admin.Client) mirror.Config {
	return mirror.Config{Source: source, Target: target, From: m.source.cluster.Addresses(), Note: m.note}
}

// note gets what a mirror tells its user. The source never loses a record that a reader may have seen.
func (m *mirroring) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	m.target.cluster.trace("a mirror says: %s", text)
	if strings.Contains(text, "has gone back") {
		m.target.complain("a mirror says: %s", text)
	}
}

// connected calls do with clients of both clusters.
func (m *mirroring) connected(ctx context.Context, on machine, do func(source, target *admin.Client) error) error {
	tap := func(req kmsg.Request) {
		if plant := m.Mirrored.Plant; plant != nil {
			plant(req)
		}
		m.noteSent(on, req)
	}
	source, err := connectTapped(ctx, m.source.cluster, on.atSource, tap)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := connectTapped(ctx, m.target.cluster, on.atTarget, tap)
	if err != nil {
		return err
	}
	defer target.Close()
	return do(source, target)
}

func connectTapped(ctx context.Context, c *Cluster, host *simnet.Host, tap func(kmsg.Request)) (*admin.Client, error) {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		nc, err := host.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return tappedConn{nc, tap}, nil
	}
	return admin.Connect(ctx, admin.Options{Brokers: c.Addresses(), Timeout: askTimeout, Version: "simulated", Dial: dial}, mirror.ClientOptions()...)
}

// eventually calls do with new clients until it succeeds.
func (m *mirroring) eventually(ctx context.Context, what string, do func(source, target *admin.Client) error) error {
	for began := time.Now(); ; {
		err := m.connected(ctx, m.newMachine(), do)
		if err == nil {
			return nil
		}
		m.target.cluster.trace("%s: %v", what, err)
		if time.Since(began) > healthyWithin || !wait.For(ctx, time.Second) {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
}

// tappedConn shows each request to a function, which may change it. franz-go writes a request in one call.
type tappedConn struct {
	net.Conn
	tap func(kmsg.Request)
}

func (c tappedConn) Write(frame []byte) (int, error) {
	r := kbin.Reader{Src: frame}
	r.Int32() // size
	req := kmsg.RequestForKey(r.Int16())
	req.SetVersion(r.Int16())
	r.Int32()          // correlation id
	r.NullableString() // client id
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	header := len(frame) - len(r.Src)
	if err := req.ReadFrom(r.Src); err != nil {
		return 0, fmt.Errorf("read a request of a mirror: %w", err)
	}
	c.tap(req)
	changed := req.AppendTo(frame[:header:header])
	binary.BigEndian.PutUint32(changed, uint32(len(changed)-4))
	if _, err := c.Conn.Write(changed); err != nil {
		return 0, err
	}
	return len(frame), nil
}
