package bench

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// HTTPQueue is a queue of Fanfold's HTTP API.
type HTTPQueue struct {
	Address string // host:port
	Name    string
}

// httpConn sends one request at a time. It writes them itself, because the goroutines of net/http's
// client would cost more than the broker's work.
type httpConn struct {
	net.Conn
	queue           HTTPQueue
	reader          *bufio.Reader
	request, answer bytes.Buffer
	acksWithTake    bool
	ack             []byte // the body of the next take
}

func (q HTTPQueue) dial(ctx context.Context) (*httpConn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", q.Address)
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn, queue: q, reader: bufio.NewReader(conn)}, nil
}

// send writes a request about the queue. kind is queues or topics.
func (c *httpConn) send(method, kind, rest string, body []byte) error {
	c.request.Reset()
	for _, part := range [...]string{
		method, " /v1/", kind, "/", c.queue.Name, rest, " HTTP/1.1\r\nHost: ", c.queue.Address, "\r\nContent-Length: ", strconv.Itoa(len(body)), "\r\n\r\n",
	} {
		c.request.WriteString(part)
	}
	c.request.Write(body)
	_, err := c.Write(c.request.Bytes())
	return err
}

// call sends a request, and reads the answer into c.answer.
func (c *httpConn) call(method, kind, rest string, body []byte) error {
	if err := c.send(method, kind, rest, body); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	c.answer.Reset()
	if _, err = c.answer.ReadFrom(resp.Body); err == nil && resp.StatusCode > http.StatusCreated {
		err = fmt.Errorf("%s %s%s: %s", method, c.queue.Name, rest, &c.answer)
	}
	return err
}

// Create makes the queue, as one whose records need not be read for their delays. So it is like the
// group of [ShareWorkers].
func (q HTTPQueue) Create(ctx context.Context, partitions int) error {
	c, err := q.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.call("PUT", "queues", "", fmt.Appendf(nil, `{"partitions":%d,"dead_letter_topic":"","configs":{%q:"false"}}`, partitions, setting.Delays))
}

// Publisher connects a publisher, for [ExchangeWith].
func (q HTTPQueue) Publisher(ctx context.Context, _ int) (Exchanger, error) { return q.dial(ctx) }

// Exchange publishes one message (Exchanger).
func (c *httpConn) Exchange(value []byte) error { return c.call("POST", "topics", "/messages", value) }

// Workers connects workers that take one job with each request, and acknowledge it with another.
func (q HTTPQueue) Workers(ctx context.Context, count int) ([]Follower, error) {
	return q.workers(ctx, count, false)
}

// AckAndTakeWorkers connects workers that acknowledge a job and take the next with one request.
func (q HTTPQueue) AckAndTakeWorkers(ctx context.Context, count int) ([]Follower, error) {
	return q.workers(ctx, count, true)
}

func (q HTTPQueue) workers(ctx context.Context, count int, acksWithTake bool) ([]Follower, error) {
	var workers []Follower
	for range count {
		c, err := q.dial(ctx)
		if err != nil {
			closeAll([][]Follower{workers})
			return nil, err
		}
		c.acksWithTake = acksWithTake
		workers = append(workers, c)
	}
	return workers, nil
}

// Next takes a job and acknowledges it, at once or with the next call (Follower).
func (c *httpConn) Next() ([]byte, error) {
	var taken struct {
		Messages []struct {
			Receipt string
			Value   []byte // the loads' values are not UTF-8, so they come as base64
		}
	}
	for len(taken.Messages) == 0 {
		if err := c.call("POST", "queues", "/take?wait=500ms", c.ack); err != nil {
			return nil, err
		}
		c.ack = nil
		if err := json.Unmarshal(c.answer.Bytes(), &taken); err != nil {
			return nil, err
		}
	}
	job := &taken.Messages[0]
	if c.acksWithTake {
		c.ack = []byte(`{"ack":["` + job.Receipt + `"]}`)
		return job.Value, nil
	}
	return job.Value, c.call("POST", "queues", "/ack", []byte(`{"receipts":["`+job.Receipt+`"]}`))
}

// Poll begins a take that waits for 30 seconds, and returns its connection.
func (q HTTPQueue) Poll(ctx context.Context) (io.Closer, error) {
	c, err := q.dial(ctx)
	if err != nil {
		return nil, err
	}
	return c.Conn, c.send("POST", "queues", "/take?wait=30s", nil)
}
