package broker

import (
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/vfs"
)

// DefaultListener is the name of a listener that has none. In the metadata, it has the address
// for clients of nodes that do not know the names of listeners.
const DefaultListener = "KAFKA"

// filesForLogs is how many file descriptors connections leave to the rest of the process, or an
// eighth of all if that is less. An idle partition needs one before it can be used again.
const filesForLogs = 256

func (c *Config) keptFiles() int { return min(c.MaxOpenFiles/8, filesForLogs) }

// ListenerConfig is an address for Kafka clients.
type ListenerConfig struct {
	Name    string // empty: DefaultListener
	Address string // host:port; port 0 means any free port

	// Security says who may connect, and how: its Name and addresses do not count. The zero
	// value lets everybody in.
	Security configs.Listener

	// Listener is used instead of Address, if set. The server closes it.
	Listener net.Listener
}

// Config is what a Server needs besides its Node. Zero limits have the defaults that are
// named here.
type Config struct {
	// Listeners are the addresses for Kafka clients. At least one is required.
	Listeners []ListenerConfig

	// MaxConnections limits all connections together (max.connections). Zero means 10,000.
	MaxConnections int
	// MaxConnectionsPerIP limits the connections from one address (max.connections.per.ip).
	// Zero means 4,000.
	MaxConnectionsPerIP int
	// IdleTimeout is how long a connection may have no request and wait for no answer
	// before it is closed (connections.max.idle.ms). Zero means 10 minutes, and below zero
	// means for ever.
	IdleTimeout time.Duration
	// FirstRequestTimeout is how long a new connection may take to send a valid request
	// before it is closed. Zero means 30 seconds.
	FirstRequestTimeout time.Duration
	// FrameTimeout is how long a request may take to arrive after it has begun, plus one
	// second for each MinReceiveRate bytes. Zero means 30 seconds.
	FrameTimeout time.Duration
	// MinReceiveRate is in bytes a second. Zero means 256 KiB.
	MinReceiveRate int64
	// WriteTimeout is how long a client may read nothing of an answer before the connection
	// is closed. Zero means 30 seconds.
	WriteTimeout time.Duration
	// DrainTimeout is how long Close waits for requests that have begun. Zero means 3
	// seconds.
	DrainTimeout time.Duration

	// MaxRequestBytes limits the size of a request (socket.request.max.bytes). Zero means
	// 100 MiB.
	MaxRequestBytes int
	// SendBufferBytes is the size of a connection's send buffer (socket.send.buffer.bytes).
	// Zero means 100 KiB. Below zero the operating system decides.
	SendBufferBytes int

	// TLSSendBufferBytes is the same for connections with TLS. Zero means SendBufferBytes.
	TLSSendBufferBytes int
	// MaxOtherRequestBytes limits the size of requests without records. Zero means 16 MiB.
	// It is never above MaxRequestBytes.
	MaxOtherRequestBytes int
	// MaxQueuedBytes limits the bytes of all requests that are being handled
	// (queued.max.request.bytes). Zero means 12 MiB.
	MaxQueuedBytes int64
	// MaxPipelined limits the unanswered requests of one connection. Further ones are not
	// read. Zero means 256.
	MaxPipelined int
	// MaxFetchSessions limits the number of fetch sessions
	// (max.incremental.fetch.session.cache.slots). Zero means 1,000.
	MaxFetchSessions int
	// MaxTelemetryBytes limits the metrics that a client pushes, compressed and
	// decompressed (telemetry.max.bytes). Zero means 1 MiB.
	MaxTelemetryBytes int
	// MaxWaitingPartitions limits the partitions that all waiting fetches watch together.
	// Above it a fetch is answered without waiting, and the next request of its connection
	// waits 100 ms. Zero means 100,000.
	MaxWaitingPartitions int
	// MaxOpenFiles is how many files the process may open. MaxConnections is lowered so that
	// connections leave some of them to the logs. Zero means what the operating system allows.
	// Below zero there is no limit.
	MaxOpenFiles int

	// Authorizer says whose requests count without ACLs (authorizer.class.name, super.users).
	// If it is nil, there are no ACLs, and everybody may do everything.
	Authorizer *acl.Policy

	// Audit gets who logs in, what is refused, and who changes what. If it is nil, nothing does.
	Audit *audit.Log

	// Logger gets the broker's messages. If it is nil, there are none.
	Logger *slog.Logger
	// Registerer gets the broker's metrics. If it is nil, they are counted and not shown.
	Registerer prometheus.Registerer
}

// firstFrameBytes limits a frame whose key or version is not served. It is only read so
// that it can be answered.
const firstFrameBytes = 64 << 10

func (c Config) withDefaults() Config {
	c.MaxConnections = orDefault(c.MaxConnections, 10_000)
	c.MaxConnectionsPerIP = orDefault(c.MaxConnectionsPerIP, 4_000)
	c.IdleTimeout = orDefault(c.IdleTimeout, 10*time.Minute)
	c.FirstRequestTimeout = orDefault(c.FirstRequestTimeout, 30*time.Second)
	c.FrameTimeout = orDefault(c.FrameTimeout, 30*time.Second)
	c.MinReceiveRate = orDefault(c.MinReceiveRate, 256<<10)
	c.WriteTimeout = orDefault(c.WriteTimeout, 30*time.Second)
	c.DrainTimeout = orDefault(c.DrainTimeout, 3*time.Second)
	c.MaxRequestBytes = orDefault(c.MaxRequestBytes, 100<<20)
	c.SendBufferBytes = orDefault(c.SendBufferBytes, 100<<10)
	c.TLSSendBufferBytes = orDefault(c.TLSSendBufferBytes, c.SendBufferBytes)
	c.MaxOtherRequestBytes = min(orDefault(c.MaxOtherRequestBytes, 16<<20), c.MaxRequestBytes)
	c.MaxQueuedBytes = orDefault(c.MaxQueuedBytes, 12<<20)
	c.MaxPipelined = orDefault(c.MaxPipelined, 256)
	c.MaxFetchSessions = orDefault(c.MaxFetchSessions, 1_000)
	c.MaxTelemetryBytes = orDefault(c.MaxTelemetryBytes, 1<<20)
	c.MaxWaitingPartitions = orDefault(c.MaxWaitingPartitions, 100_000)
	c.MaxOpenFiles = orDefault(c.MaxOpenFiles, vfs.OpenFileLimit())
	if c.MaxOpenFiles > 0 {
		c.MaxConnections = min(c.MaxConnections, c.MaxOpenFiles-c.keptFiles())
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	for i, l := range c.Listeners {
		if l.Name == "" {
			c.Listeners[i].Name = DefaultListener
		}
	}
	return c
}

func orDefault[T int | int64 | time.Duration](v, fallback T) T {
	if v == 0 {
		return fallback
	}
	return v
}

func (c Config) validate() error {
	if len(c.Listeners) == 0 {
		return fmt.Errorf("validate broker config: no listener")
	}
	for _, l := range []struct {
		name  string
		value int64
	}{
		{"max.connections", int64(c.MaxConnections)},
		{"max.connections.per.ip", int64(c.MaxConnectionsPerIP)},
		{"first request time-out", int64(c.FirstRequestTimeout)},
		{"frame time-out", int64(c.FrameTimeout)},
		{"receive rate", c.MinReceiveRate},
		{"write time-out", int64(c.WriteTimeout)},
		{"drain time-out", int64(c.DrainTimeout)},
		{"socket.request.max.bytes", int64(c.MaxRequestBytes)},
		{"queued.max.request.bytes", c.MaxQueuedBytes},
		{"pipelined requests", int64(c.MaxPipelined)},
		{"waiting partitions", int64(c.MaxWaitingPartitions)},
		{"max.incremental.fetch.session.cache.slots", int64(c.MaxFetchSessions)},
		{"telemetry.max.bytes", int64(c.MaxTelemetryBytes)},
	} {
		if l.value < 0 {
			return fmt.Errorf("validate broker config: %s is negative", l.name)
		}
	}
	return nil
}
