//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"

	"github.com/fanfold/fanfold/bench"
)

// sqsConn sends one request of AWS's JSON protocol at a time. An SDK would take more CPU time than the
// server. So it writes requests itself, and finds fields in answers without parsing them.
type sqsConn struct {
	net.Conn
	reader             *bufio.Reader
	body, head, answer bytes.Buffer
	message            []byte
}

func dialSQS(ctx context.Context, address string) (*sqsConn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return &sqsConn{Conn: conn, reader: bufio.NewReaderSize(conn, 32<<10), message: bytes.Repeat([]byte("abcdefgh"), 128)}, nil
}

// call sends c.body, and reads the answer into c.answer.
func (c *sqsConn) call(action string) error {
	c.head.Reset()
	fmt.Fprintf(&c.head, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Type: application/x-amz-json-1.0\r\nX-Amz-Target: AmazonSQS.%s\r\nContent-Length: %d\r\n\r\n",
		c.RemoteAddr(), action, c.body.Len())
	c.head.Write(c.body.Bytes())
	c.body.Reset()
	if _, err := c.Write(c.head.Bytes()); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	c.answer.Reset()
	if _, err = c.answer.ReadFrom(resp.Body); err == nil && (resp.StatusCode != http.StatusOK || bytes.Contains(c.answer.Bytes(), []byte(`"SenderFault"`))) {
		err = fmt.Errorf("%s: %s", action, &c.answer)
	}
	return err
}

// fields returns the values of all fields of the answer that have this name. None has an escape.
func (c *sqsConn) fields(name string) (values [][]byte) {
	for rest, start := c.answer.Bytes(), []byte(`"`+name+`":"`); ; {
		var value []byte
		var found bool
		if _, rest, found = bytes.Cut(rest, start); !found {
			return values
		}
		value, rest, _ = bytes.Cut(rest, []byte{'"'})
		values = append(values, value)
	}
}

func (c *sqsConn) createQueue(name string) (url string, err error) {
	fmt.Fprintf(&c.body, `{"QueueName":"%s"}`, name)
	err = c.call("CreateQueue")
	return string(bytes.Join(c.fields("QueueUrl"), nil)), err
}

func (c *sqsConn) deleteQueue(url string) error {
	fmt.Fprintf(&c.body, `{"QueueUrl":"%s"}`, url)
	return c.call("DeleteQueue")
}

// each calls an action for one value, or its batch form for so many.
func (c *sqsConn) each(action, url, field string, batch bool, count int, value func(i int) []byte) error {
	if !batch {
		fmt.Fprintf(&c.body, `{"QueueUrl":"%s","%s":"%s"}`, url, field, value(0))
		return c.call(action)
	}
	fmt.Fprintf(&c.body, `{"QueueUrl":"%s","Entries":[`, url)
	for i := range count {
		fmt.Fprintf(&c.body, `{"Id":"%d","%s":"%s"},`, i, field, value(i))
	}
	c.body.Truncate(c.body.Len() - 1)
	c.body.WriteString("]}")
	return c.call(action + "Batch")
}

// send sends messages that begin with their numbers.
func (c *sqsConn) send(url string, first int64, count int, sum *bench.Sum) error {
	return c.each("SendMessage", url, "MessageBody", count > 1, count, func(i int) []byte {
		strconv.AppendInt(c.message[:0], first+int64(i), 10)
		sum.Add(c.message)
		return c.message
	})
}

// receiveAndDelete returns how many messages it has got.
func (c *sqsConn) receiveAndDelete(url string, most int, sum *bench.Sum) (int, error) {
	fmt.Fprintf(&c.body, `{"QueueUrl":"%s","MaxNumberOfMessages":%d}`, url, most)
	if err := c.call("ReceiveMessage"); err != nil {
		return 0, err
	}
	for _, body := range c.fields("Body") {
		sum.Add(body)
	}
	handles := c.fields("ReceiptHandle")
	if len(handles) == 0 {
		return 0, nil
	}
	return len(handles), c.each("DeleteMessage", url, "ReceiptHandle", most > 1, len(handles), func(i int) []byte { return handles[i] })
}
