package sns

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// message is what a publisher has sent. The job in a FIFO topic's queue has the exported fields.
type message struct {
	Subject    string          `json:"subject,omitempty"`
	Attributes []aws.Attribute `json:"attributes,omitempty"`
	DedupID    string          `json:"deduplication_id"`
	Trace      string          `json:"trace,omitempty"`
	Sender     string          `json:"sender"`
	To         []string        `json:"subscriptions"` // their ids; those whose filters it has passed

	id, sequence, group string
	at                  time.Time
	text                string
	byProtocol          map[string]string // other texts
	bytes               int
	signatures          map[string]signature // by text
	err                 error                // why it is not confirmed
}

func (m *message) textFor(protocol string) string {
	if text, ok := m.byProtocol[protocol]; ok {
		return text
	}
	return m.text
}

// readMessage checks the parameters of Publish, or of an entry of a batch.
func (g *Gateway) readMessage(r *aws.Request, p aws.Params, t *topic) (*message, error) {
	if err := r.Reserve(len(p.Bytes("Message"))); err != nil {
		return nil, err
	}
	m := &message{
		Subject: p.Text("Subject"), DedupID: p.Text("MessageDeduplicationId"), Sender: r.Caller.Principal.String(),
		text: p.Text("Message"), group: p.Text("MessageGroupId"), id: aws.NewID(), at: g.Queues.Now(),
	}
	if trace := r.HTTP.Header.Get("X-Amzn-Trace-Id"); len(trace) <= 1024 && aws.IsText([]byte(trace)) {
		m.Trace = trace
	}
	var err error
	if m.Attributes, err = aws.ReadAttributes(p.Map("", "MessageAttributes.entry", "Name", "Value")); err != nil {
		return nil, valueInvalid.Errorf("%v", err)
	}
	m.bytes = len(m.text) + aws.AttributeBytes(m.Attributes)
	switch {
	case m.text == "":
		return nil, invalid("Empty message")
	case !utf8.ValidString(m.text):
		return nil, invalid("Message Reason: It is not UTF-8")
	case p.Has("Subject") && (m.Subject == "" || utf8.RuneCountInString(m.Subject) > 100 || !utf8.ValidString(m.Subject) || strings.ContainsFunc(m.Subject, unicode.IsControl)):
		return nil, invalid("Subject")
	}
	structure := p.Text("MessageStructure")
	if err := m.readIDs(p, t); err != nil || structure == "" || m.bytes > t.maxBytes() { // the caller refuses a long one
		return m, err
	}
	room, err := g.Queues.Memory.Decoded.Take(r.Context(), t.name(), queueapi.JSONCost*len(m.text))
	if err != nil {
		return nil, err
	}
	defer room.Release()
	return m, m.readStructure(structure)
}

func (m *message) readIDs(p aws.Params, t *topic) error {
	const rule = "can only include alphanumeric and punctuation characters. 1 to 128 in length."
	switch fifo := isFIFO(t.name()); {
	case fifo && m.group == "":
		return invalid("The MessageGroupId parameter is required for FIFO topics")
	case p.Has("MessageGroupId") && !aws.IsGroupID(m.group):
		return invalid("MessageGroupId Reason: MessageGroupId " + rule)
	case !fifo && m.DedupID != "":
		return invalid("MessageDeduplicationId Reason: The request includes MessageDeduplicationId parameter that is not valid for this topic type")
	case m.DedupID != "" && !aws.IsGroupID(m.DedupID):
		return invalid("MessageDeduplicationId Reason: MessageDeduplicationId " + rule)
	case fifo && m.DedupID == "" && t.Attributes[contentDedup] != "true":
		return invalid("The topic should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly")
	case fifo && m.DedupID == "":
		sum := sha256.Sum256([]byte(m.text))
		m.DedupID = hex.EncodeToString(sum[:])
	}
	return nil
}

func (m *message) readStructure(structure string) error {
	if structure != "json" {
		return invalid("MessageStructure Reason: It can only be json")
	}
	var texts map[string]any
	if json.Unmarshal([]byte(m.text), &texts) != nil {
		return invalid("Message Structure - JSON message body failed to parse")
	}
	var ok bool
	if m.text, ok = texts["default"].(string); !ok {
		return invalid("Message Structure - No default entry in JSON message body")
	}
	m.byProtocol = map[string]string{}
	for _, protocol := range []string{protocolSQS, protocolHTTP, protocolHTTPS} {
		if text, ok := texts[protocol].(string); ok {
			m.byProtocol[protocol] = text
		}
	}
	return nil
}

func (m *message) writeResult(w *aws.Writer) {
	if w.Text("MessageId", m.id); m.sequence != "" {
		w.Text("SequenceNumber", m.sequence)
	}
}

func (g *Gateway) publish(r *aws.Request) error {
	parameter := "TopicArn"
	switch {
	case r.Has("PhoneNumber"):
		return invalid("PhoneNumber Reason: %s", onlyQueuesAndHTTP)
	case r.Text("TopicArn") == "" && r.Text("TargetArn") == "":
		return invalid("TopicArn or TargetArn Reason: no value for required parameter")
	case r.Text("TopicArn") == "":
		parameter = "TargetArn"
	}
	t, err := g.topicFor(r, parameter, queueapi.OpPublish)
	if err != nil {
		return err
	}
	m, err := g.readMessage(r, r.Params, t)
	if err != nil {
		return err
	} else if m.bytes > t.maxBytes() {
		return invalid("Message too long")
	}
	err = g.send(r, t, []*message{m})
	m.writeResult(&r.Out)
	return cmp.Or(err, m.err)
}

const maxEntries = 10

func checkEntries(entries []aws.Params) error {
	if len(entries) == 0 {
		return emptyBatch.Errorf("The batch request doesn't contain any entries.")
	} else if len(entries) > maxEntries {
		return tooManyEntries.Errorf("The batch request contains more entries than permissible.")
	}
	for i, e := range entries {
		if id := e.Text("Id"); !aws.IsName(id, 80) {
			return invalidEntryID.Errorf("The Id of a batch entry has 1 to 80 alphanumeric characters, hyphens and underscores.")
		} else if slices.ContainsFunc(entries[:i], func(other aws.Params) bool { return other.Text("Id") == id }) {
			return idsNotDistinct.Errorf("Two or more batch entries in the request have the same Id.")
		}
	}
	return nil
}

// publishBatch refuses the whole batch if one entry is wrong. Entries fail alone if they cannot be stored.
func (g *Gateway) publishBatch(r *aws.Request) error {
	entries := r.List("", "PublishBatchRequestEntries.member")
	t, err := g.topicFor(r, "TopicArn", queueapi.OpPublish)
	if err = cmp.Or(err, checkEntries(entries)); err != nil {
		return err
	}
	messages, bytes := make([]*message, len(entries)), 0
	for i, e := range entries {
		if messages[i], err = g.readMessage(r, e, t); err != nil {
			return err
		}
		bytes += messages[i].bytes
	}
	if bytes > t.maxBytes() {
		return batchTooLong.Errorf("The length of all the messages put together is more than the limit.")
	} else if err := g.send(r, t, messages); err != nil {
		return err
	}
	w := &r.Out
	for _, list := range []string{"Failed", "Successful"} {
		w.Open(list)
		w.OpenList("", "member")
		for i, m := range messages {
			if (m.err != nil) != (list == "Failed") {
				continue
			}
			w.OpenItem()
			if w.Text("Id", entries[i].Text("Id")); m.err == nil {
				m.writeResult(w)
			} else {
				e := (&aws.Service{Errors: errorKinds}).ErrorOf(m.err)
				w.Text("Code", e.Code)
				w.Text("Message", e.Message)
				w.Bool("SenderFault", e.SenderFault())
			}
			w.Close()
		}
		w.Close()
		w.Close()
	}
	return nil
}

// send returns when each message is safe, or has its err. Its own error is about all of them.
func (g *Gateway) send(r *aws.Request, t *topic, messages []*message) error {
	bytes := 0
	for _, m := range messages {
		bytes += m.bytes
	}
	pass, err := g.Queues.Enter(r.Caller, need(queueapi.OpPublish, t.name()).Topic, bytes)
	if err = cmp.Or(r.Err(), err); err != nil {
		return err
	}
	if err := g.Queues.Recent(r.Context()); err != nil {
		return err
	}
	routes, err := g.match(r.Context(), t, messages)
	if err != nil {
		return err
	}
	if isFIFO(t.name()) {
		routes = g.refuseOversized(r.Context(), t, routes)
		return g.sendInOrder(r.Context(), pass, t, slices.DeleteFunc(slices.Clone(messages), (*message).hasFailed), routes)
	}
	if err := g.signFor(r.Context(), t, routes); err != nil {
		return err
	}
	routes = g.refuseOversized(r.Context(), t, routes)
	for _, failed := range g.deliverAll(r.Context(), pass, t, routes) {
		for _, m := range failed.messages {
			m.err = failed.err
		}
	}
	return nil
}
