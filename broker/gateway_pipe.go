package broker

import (
	"net"
	"sync"
	"time"
)

// newPipe is like [net.Pipe], but closing an end stops the timers of both. Those of a net.Pipe go on,
// and keep it in memory until its last deadline, which may be many minutes away.
func newPipe() (client, server net.Conn) {
	a, b := net.Pipe()
	mu := new(sync.Mutex)
	return &pipeEnd{a, b, mu}, &pipeEnd{b, a, mu}
}

type pipeEnd struct {
	net.Conn
	other net.Conn
	mu    *sync.Mutex // of both ends, so that no deadline is set while one closes
}

func (p *pipeEnd) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.Conn.SetDeadline(time.Time{}) // it fails only if an end is closed, which has done this
	_ = p.other.SetDeadline(time.Time{})
	return p.Conn.Close()
}

func (p *pipeEnd) SetDeadline(t time.Time) error      { return p.set(p.Conn.SetDeadline, t) }
func (p *pipeEnd) SetReadDeadline(t time.Time) error  { return p.set(p.Conn.SetReadDeadline, t) }
func (p *pipeEnd) SetWriteDeadline(t time.Time) error { return p.set(p.Conn.SetWriteDeadline, t) }

func (p *pipeEnd) set(deadline func(time.Time) error, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return deadline(t)
}
