package broker

import (
	"bytes"
	"net"
	"reflect"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

const (
	produceKey     int16 = 0
	fetchKey       int16 = 1
	shareFetchKey  int16 = 78
	apiVersionsKey int16 = 18
)

// frameLimit returns how many bytes a request of that key and version may have.
func (s *Server) frameLimit(key, version int16) int {
	a := findAPI(key)
	switch {
	case a == nil || version < a.listedMin || version > a.max:
		return min(firstFrameBytes, s.cfg.MaxRequestBytes)
	case key == produceKey && a.serves(version):
		return s.cfg.MaxRequestBytes
	default:
		return s.cfg.MaxOtherRequestBytes
	}
}

// dispatch starts the request in the frame. It takes over the frame and the room that was
// granted for it. After an error the connection ends.
func (c *conn) dispatch(f *wire.Buffer, granted grant) error {
	h, body, err := protocol.ParseNextRequestHeader(f.Data, c.clientID)
	c.clientID = keptName(h.ClientID)
	if refusal := c.admits(h.Key); refusal != nil {
		f.Free()
		c.srv.release(&granted)
		return refusal
	}
	if h.Key != apiVersionsKey && c.refusesRequest(h.Key) { // ApiVersions identifies the command line
		f.Free()
		c.srv.release(&granted)
		return net.ErrClosed
	}
	a := findAPI(h.Key)
	if err != nil || a == nil || !a.serves(h.Version) {
		defer c.srv.release(&granted)
		defer f.Free()
		return c.refuse(h, body, err)
	}
	if !c.known && !c.loggedOut() {
		c.known = true
		c.srv.proven(c)
	}
	c.asked = c.asked || h.Key != apiVersionsKey
	if granted.elements, err = c.chargeElements(h, body, granted.bytes); err != nil {
		f.Free()
		c.srv.release(&granted)
		return err
	}
	k := newCall(c, a, h, granted)
	if set := c.srv.node.Image().Quotas(); len(set) > 0 {
		return c.startLimited(k, f, body, set)
	}
	return a.start(c, k, f, body)
}

// longestKeptName limits the names that a connection remembers from one request to the next.
const longestKeptName = 256

// keptName returns what a connection remembers of a name, so that it need not copy it again.
func keptName(name string) string {
	if len(name) > longestKeptName {
		return ""
	}
	return name
}

// If a request has at least countedBytes, its elements are counted. Each takes about
// elementBytes when it is decoded and answered.
const (
	countedBytes = 64 << 10
	elementBytes = 256
)

// chargeElements takes room for the decoded request, unless that is less than the bytes
// that the request was granted already.
func (c *conn) chargeElements(h protocol.Header, body []byte, bytes int64) (int64, error) {
	if len(body) < countedBytes {
		return 0, nil
	}
	n := int64(protocol.Elements(h.Key, h.Version, body)) * elementBytes
	if n < bytes {
		return 0, nil // most of it is records
	}
	return c.acquire(c.srv.elements, n)
}

// refuse answers requests that are not served, if the protocol has an answer for that.
func (c *conn) refuse(h protocol.Header, body []byte, headerErr error) error {
	if headerErr != nil {
		return badInputf("%v", headerErr)
	}
	a := findAPI(h.Key)
	switch {
	case h.Key == apiVersionsKey:
		c.reply(h, encoded(protocol.AppendUnsupportedApiVersions(nil, h.CorrelationID, a.min, a.max)))
		return nil
	case h.Key == produceKey && h.Version < a.min:
		b, answer, err := protocol.AppendUnsupportedProduce(nil, h, body)
		if err != nil {
			return badInputf("%v", err)
		}
		if !answer {
			return badInputf("Produce version %d is not served; versions %d to %d are", h.Version, a.min, a.max)
		}
		c.reply(h, encoded(b))
		return nil
	}
	if h.Key == fetchKey && h.Version >= a.listedMin && h.Version < a.min {
		resp, err := unsupportedFetch(h.Version, body)
		if err != nil {
			return badInputf("%v", err)
		}
		c.reply(h, message{resp})
		return nil
	}
	if resp := unsupported(h.Key, h.Version); resp != nil {
		c.reply(h, message{resp})
		return nil
	}
	return badInputf("a request of key %d version %d, which is not served", h.Key, h.Version)
}

// reply answers a request that is not served.
func (c *conn) reply(h protocol.Header, a answer) {
	k := newCall(c, nil, h, grant{})
	k.answer = a
	c.push(k)
	c.complete(k, byReader)
}

// unsupportedFetch answers each partition with UNSUPPORTED_VERSION. Before version 4, a
// Fetch asks for message sets, the format from before Kafka 0.11.
func unsupportedFetch(version int16, body []byte) (kmsg.Response, error) {
	decoded, err := protocol.Decode(fetchKey, version, body)
	if err != nil {
		return nil, err
	}
	req := decoded.(*kmsg.FetchRequest)
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	for i := range req.Topics {
		t := kmsg.FetchResponseTopic{Topic: req.Topics[i].Topic}
		for j := range req.Topics[i].Partitions {
			p := kmsg.NewFetchResponseTopicPartition()
			p.Partition, p.ErrorCode, p.HighWatermark = req.Topics[i].Partitions[j].Partition, kerr.UnsupportedVersion.Code, -1
			p.RecordBatches = []byte{} // clients of that time do not accept null
			t.Partitions = append(t.Partitions, p)
		}
		resp.Topics = append(resp.Topics, t)
	}
	return resp, nil
}

// unsupported returns the answer UNSUPPORTED_VERSION for a key and version. It returns nil
// if such an answer has no error for the whole request.
func unsupported(key, version int16) kmsg.Response {
	resp := kmsg.ResponseForKey(key)
	if resp == nil || version < 0 || version > resp.MaxVersion() {
		return nil
	}
	resp.SetVersion(version)
	code := reflect.ValueOf(resp).Elem().FieldByName("ErrorCode")
	if !code.IsValid() || code.Kind() != reflect.Int16 {
		return nil
	}
	without := resp.AppendTo(nil)
	code.SetInt(int64(kerr.UnsupportedVersion.Code))
	if bytes.Equal(without, resp.AppendTo(nil)) {
		return nil // not in this version
	}
	return resp
}

// message is an answer as kmsg encodes it.
type message struct{ resp kmsg.Response }

func (m message) send(w *answerWriter, k *call) (err error) {
	for _, change := range k.after {
		change(m.resp)
	}
	if t, ok := m.resp.(kmsg.SetThrottleResponse); ok && k.throttleMillis > 0 {
		t.SetThrottle(k.throttleMillis)
	}
	w.buf, err = protocol.AppendResponse(w.buf, k.header, m.resp)
	return err
}

func (message) drop() {}

// encoded is an answer that has been encoded already.
type encoded []byte

func (e encoded) send(w *answerWriter, _ *call) error {
	w.buf = append(w.buf, e...)
	return nil
}

func (encoded) drop() {}
