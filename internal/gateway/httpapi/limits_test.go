package httpapi

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestLimitOfBodies(t *testing.T) {
	a := &api{queues: &queueapi.Service{Memory: queueapi.NewMemory(0)}}
	read := func(size int, chunked bool) (*request, error) {
		r := &request{api: a, http: &http.Request{ContentLength: int64(size), Body: io.NopCloser(strings.NewReader(strings.Repeat("x", size)))}}
		if chunked {
			r.http.ContentLength = -1
		}
		err := r.readBody(bodyLimit{bytes: maxMessagesBody})
		if err == nil && len(r.body) != size {
			t.Errorf("%d bytes of %d are read", len(r.body), size)
		}
		return r, err
	}
	var held []*request
	want := func(size int, chunked bool, status int) {
		t.Helper()
		r, err := read(size, chunked)
		if err == nil && status == http.StatusOK {
			held = append(held, r)
			return
		}
		if r.buffer.Release(); err == nil || problemOf(err).Status != status {
			t.Fatalf("%d bytes, chunked %v: %v; want status %d", size, chunked, err, status)
		}
	}
	for range 100 { // as Node.js sends them
		want(100, true, http.StatusOK)
	}
	want(4<<20+1, false, http.StatusRequestEntityTooLarge)
	want(4<<20+1, true, http.StatusRequestEntityTooLarge)
	want(4<<20-1, true, http.StatusOK)
	for range 15 {
		want(4<<20, false, http.StatusOK)
	}
	want(4<<10, false, http.StatusOK)
	want(4<<10+1, false, http.StatusTooManyRequests)
	want(4<<10+1, true, http.StatusTooManyRequests)
	for _, r := range held {
		r.buffer.Release()
	}
	for range 16 { // no byte counts any more
		want(4<<20, false, http.StatusOK)
	}
}
