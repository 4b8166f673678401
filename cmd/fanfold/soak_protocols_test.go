//go:build processes && unix

package main

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	amqp "github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// queueProtocol is a way to use queues.
type queueProtocol struct {
	name     string
	connect  func(s *soakQueues, q soakQueue, node soakPorts) (queueClient, error)
	life     time.Duration // of a client, on average
	rejects  bool          // a worker can reject a job
	timesOut bool          // a job comes again if its worker says nothing; franz-go would accept it
}

var (
	overKafka = queueProtocol{name: "Kafka", connect: connectKafka, life: 30 * time.Second, rejects: true}
	overHTTP  = queueProtocol{name: "HTTP", connect: connectHTTP, life: 20 * time.Second, rejects: true, timesOut: true}
	overSQS   = queueProtocol{name: "SQS", connect: connectSQS, life: 20 * time.Second, timesOut: true}
	overAMQP  = queueProtocol{name: "AMQP", connect: connectAMQP, life: time.Minute, rejects: true}
)

// queueClient uses one queue. After an error it is only closed.
type queueClient interface {
	create() error // succeeds if the queue exists
	remove() error // succeeds if it does not
	publish(key string, jobs []history.Value) error
	take() ([]takenJob, error) // waits for about a second
	// settle gives a verdict. It calls told once for each job, at the latest when the client is closed.
	settle(v history.Verdict, jobs []takenJob, told toldFunc) error
	close()
}

// toldFunc takes what became of a verdict, and until when it may have taken effect.
type toldFunc func(j takenJob, outcome history.Outcome, end int64)

type takenJob struct {
	value   history.Value
	asked   int64 // it was not taken before this time
	read    int64 // when an AMQP client read it from the socket
	receipt string
	record  *kgo.Record
	tag     uint64
}

// callWithin is how long a client waits for an answer.
const callWithin = 20 * time.Second

func jobBody(v history.Value) []byte { return history.AppendPayload(nil, v, 200) }

func jobText(v history.Value) string { return base64.StdEncoding.EncodeToString(jobBody(v)) }

// takeAtOnce returns how many jobs a worker asks for. SQS would give it several with one key, which the
// checker takes for a fault.
func (q soakQueue) takeAtOnce() int {
	if strings.HasSuffix(q.name, ".fifo") {
		return 1
	}
	return 10
}

// kafkaClient is franz-go as a producer or a member of a share group, and the command line.
type kafkaClient struct {
	*soakQueues
	q     soakQueue
	kafka *kgo.Client // made when it is needed
	began int64

	answers sync.Mutex
	refused error // of acknowledgements
}

func connectKafka(s *soakQueues, q soakQueue, _ soakPorts) (queueClient, error) {
	return &kafkaClient{soakQueues: s, q: q}, nil
}

func (c *kafkaClient) create() error {
	args := []string{"queue", "create", c.q.name, "--visibility", soakLock.String()}
	switch {
	case c.q.dead != "":
		args = append(args, "--partitions", "3", "--dead-letter-queue", c.q.dead, "--max-deliveries", strconv.Itoa(soakDeliveries), "--backoff", "200ms")
	case c.q.deadOf != "":
		args = append(args, "--no-dead-letters", "--max-deliveries", "1000")
	}
	return c.commandAs(c.q.user, args...)
}

func (c *kafkaClient) remove() error {
	return c.commandAs(c.q.user, "queue", "delete", c.q.name, "--topics", "--if-exists", "--yes")
}

func (c *kafkaClient) open(opts ...kgo.Opt) (err error) {
	if c.kafka == nil {
		c.began = c.history.Now()
		c.kafka, err = c.as(c.q.user).newClient(opts...)
	}
	return err
}

func (c *kafkaClient) publish(key string, jobs []history.Value) error {
	if err := c.open(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	defer context.AfterFunc(ctx, c.kafka.Close)() // only that ends a request that is under way
	var records []*kgo.Record
	for _, v := range jobs {
		records = append(records, &kgo.Record{Topic: c.q.name, Key: []byte(key), Value: jobBody(v)})
	}
	return c.kafka.ProduceSync(ctx, records...).FirstErr()
}

// take knows only that a job was taken after the client was made, because franz-go fetches ahead.
func (c *kafkaClient) take() (jobs []takenJob, err error) {
	err = c.open(kgo.ShareGroup(c.q.name), kgo.ConsumeTopics(c.q.name), kgo.ShareMaxRecords(10), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			c.answers.Lock()
			defer c.answers.Unlock()
			for _, r := range results {
				c.refused = errors.Join(c.refused, r.Err)
			}
		}))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.life, time.Second)
	defer cancel()
	for _, r := range c.kafka.PollRecords(ctx, 0).Records() {
		jobs = append(jobs, takenJob{value: history.ParsePayload(r.Value), asked: c.began, record: r})
	}
	return jobs, nil
}

func (c *kafkaClient) settle(v history.Verdict, jobs []takenJob, told toldFunc) error {
	for _, j := range jobs {
		j.record.Ack(kgo.AckStatus(v))
	}
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	err := c.kafka.FlushAcks(ctx)
	c.answers.Lock()
	defer c.answers.Unlock()
	err = errors.Join(err, c.refused)
	for _, j := range jobs {
		told(j, outcomeOf(err == nil), c.history.Now())
	}
	return err
}

func outcomeOf(confirmed bool) history.Outcome {
	if confirmed {
		return history.OK
	}
	return history.Unknown
}

func (c *kafkaClient) close() {
	if c.kafka != nil {
		c.kafka.Close()
	}
}

// httpClient calls the HTTP API of one node.
type httpClient struct {
	*soakQueues
	q   soakQueue
	url string
}

func connectHTTP(s *soakQueues, q soakQueue, node soakPorts) (queueClient, error) {
	return &httpClient{s, q, "http://" + node.http + "/v1/"}, nil
}

// call returns an error unless all has succeeded. It complains of answers that no fault explains.
func (c *httpClient) call(method, path string, body map[string]any) (status int, answer httpwire.Answer, err error) {
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // texts and numbers can be encoded
	}
	status, err = httpwire.Call(ctx, c.webAs(c.q.user), method, c.url+path, text, &answer)
	if err != nil || status == http.StatusOK || status == http.StatusCreated {
		return status, answer, err
	}
	err = fmt.Errorf("%s %s: status %d: %s", method, path, status, answer.Detail)
	if !slices.Contains([]int{http.StatusMultiStatus, http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable}, status) {
		c.complain("%v", err)
	}
	return status, answer, err
}

func (c *httpClient) create() error {
	body := map[string]any{"visibility": soakLock.String(), "order_by_key": c.q.ordered}
	switch {
	case c.q.dead != "":
		body["partitions"], body["dead_letter_queue"], body["max_deliveries"], body["backoff"] = 3, c.q.dead, soakDeliveries, "200ms"
	case c.q.deadOf != "":
		body["dead_letter_topic"], body["max_deliveries"] = "", -1
	}
	_, _, err := c.call(http.MethodPut, "queues/"+c.q.name, body)
	return err
}

func (c *httpClient) remove() error {
	if status, _, err := c.call(http.MethodDelete, "queues/"+c.q.name+"?topics=true", nil); status != http.StatusNotFound {
		return err
	}
	return nil
}

func (c *httpClient) publish(key string, jobs []history.Value) error {
	var messages []any
	for _, v := range jobs {
		messages = append(messages, map[string]string{"key": key, "value": jobText(v), "value_encoding": "base64"})
	}
	_, _, err := c.call(http.MethodPost, "topics/"+c.q.name+"/batch", map[string]any{"messages": messages})
	return err
}

func (c *httpClient) take() (jobs []takenJob, err error) {
	asked := c.history.Now()
	_, answer, err := c.call(http.MethodPost, fmt.Sprintf("queues/%s/take?wait=1s&max=%d", c.q.name, c.q.takeAtOnce()), nil)
	for _, j := range answer.Messages {
		jobs = append(jobs, takenJob{value: j.Payload(), asked: asked, receipt: j.Receipt})
	}
	return jobs, err
}

func (c *httpClient) settle(v history.Verdict, jobs []takenJob, told toldFunc) error {
	var receipts []string
	for _, j := range jobs {
		receipts = append(receipts, j.receipt)
	}
	_, answer, err := c.call(http.MethodPost, "queues/"+c.q.name+"/"+httpwire.Verbs[v], map[string]any{"receipts": receipts})
	for i, j := range jobs {
		told(j, answer.Outcome(i, len(jobs)), c.history.Now())
	}
	return err
}

func (*httpClient) close() {}

// sqsClient calls SQS at one node.
type sqsClient struct {
	*soakQueues
	q   soakQueue
	url string
}

func connectSQS(s *soakQueues, q soakQueue, node soakPorts) (queueClient, error) {
	return &sqsClient{s, q, "http://" + node.sqs}, nil
}

// call is like that of httpClient.
func (c *sqsClient) call(action string, params map[string]any) (httpwire.SQSAnswer, error) {
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	params["QueueUrl"] = c.q.name
	status, answer := httpwire.CallSQS(ctx, c.webAs(c.q.user), c.url, action, params)
	if entries, _ := params["Entries"].([]any); status == http.StatusOK && len(answer.Successful) == len(entries) {
		return answer, nil
	}
	err := fmt.Errorf("%s of %s: status %d: %s %s", action, c.q.name, status, answer.Type, answer.Message)
	if !slices.Contains([]int{0, http.StatusOK, http.StatusServiceUnavailable}, status) && answer.Type != httpwire.SQSNoQueue {
		c.complain("%v", err)
	}
	return answer, err
}

func (c *sqsClient) create() error {
	attributes := map[string]string{"VisibilityTimeout": fmt.Sprint(soakLock.Seconds())}
	if c.q.ordered {
		attributes["FifoQueue"], attributes["ContentBasedDeduplication"] = "true", "true"
	}
	if c.q.dead != "" {
		attributes["RedrivePolicy"] = fmt.Sprintf(`{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:%s","maxReceiveCount":%d}`, c.q.dead, soakDeliveries)
	}
	_, err := c.call("CreateQueue", map[string]any{"QueueName": c.q.name, "Attributes": attributes})
	return err
}

func (c *sqsClient) remove() error {
	if answer, err := c.call("DeleteQueue", map[string]any{}); answer.Type != httpwire.SQSNoQueue {
		return err
	}
	return nil
}

func (c *sqsClient) publish(key string, jobs []history.Value) error {
	var entries []any
	for i, v := range jobs {
		entry := map[string]string{"Id": strconv.Itoa(i), "MessageBody": jobText(v)}
		if c.q.ordered {
			entry["MessageGroupId"] = key
		}
		entries = append(entries, entry)
	}
	_, err := c.call("SendMessageBatch", map[string]any{"Entries": entries})
	return err
}

func (c *sqsClient) take() (jobs []takenJob, err error) {
	asked := c.history.Now()
	answer, err := c.call("ReceiveMessage", map[string]any{"MaxNumberOfMessages": c.q.takeAtOnce(), "WaitTimeSeconds": 1})
	for _, m := range answer.Messages {
		j := httpwire.Job{Value: m.Body, ValueEncoding: "base64"}
		jobs = append(jobs, takenJob{value: j.Payload(), asked: asked, receipt: m.ReceiptHandle})
	}
	return jobs, err
}

// settle believes a success only while the job is locked. Later, SQS does not say that anything was done.
func (c *sqsClient) settle(v history.Verdict, jobs []takenJob, told toldFunc) error {
	var entries []any
	for i, j := range jobs {
		entries = append(entries, map[string]any{"Id": strconv.Itoa(i), "ReceiptHandle": j.receipt, "VisibilityTimeout": 0})
	}
	answer, err := c.call(httpwire.SQSActions[v], map[string]any{"Entries": entries})
	now := c.history.Now()
	for i, j := range jobs {
		done := slices.Contains(answer.Successful, struct{ ID string }{strconv.Itoa(i)})
		told(j, outcomeOf(done && now < j.asked+int64(soakLock)), now)
	}
	return err
}

func (*sqsClient) close() {}

// amqpClient is a connection to one node.
type amqpClient struct {
	*soakQueues
	q         soakQueue
	wire      *amqpwire.Client
	sent      uint64 // messages
	consuming bool
	unsure    []amqpVerdict // by time

	// credits has one entry for each message that the prefetch still allows: the time before which the node
	// cannot have sent that message. The time of reading is no such bound. A node that shuts down requeues what it has
	// just sent, and on a busy machine another worker can finish the job before this client reads its socket.
	credits []int64
}

// amqpVerdict was sent. AMQP does not confirm it, but a node that cannot store it closes the channel in time.
type amqpVerdict struct {
	job  takenJob
	told toldFunc
	at   int64
}

// connectAMQP also declares an exclusive queue, as programs do for replies. It goes with the connection.
func connectAMQP(s *soakQueues, q soakQueue, node soakPorts) (queueClient, error) {
	ctx, cancel := context.WithTimeout(s.life, callWithin)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", node.amqp)
	if err != nil {
		return nil, err
	}
	user, password := "guest", "guest"
	if s.logins != nil {
		conn = tls.Client(conn, s.logins.tls)
		user, password = q.user, soakPassword
	}
	c := &amqpClient{soakQueues: s, q: q, wire: amqpwire.New(conn)}
	if err = c.wire.OpenAs(ctx, user, password, 0); err == nil {
		err = c.do(amqpwire.Confirms(), amqpwire.Declare("", amqpwire.Exclusive, nil))
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *amqpClient) do(methods ...amqp.Writer) error {
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	return c.wire.Do(ctx, methods...)
}

func (c *amqpClient) create() error {
	if c.q.dead == "" {
		return c.do(amqpwire.Declare(c.q.name, amqpwire.Durable, nil), amqpwire.Bind(c.q.name, "amq.fanout"))
	}
	return c.do(amqpwire.Declare(c.q.name, amqpwire.Durable, amqp.Table{
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": c.q.dead, "x-delivery-limit": int32(soakDeliveries - 1), "x-queue-type": "quorum",
	}))
}

func (c *amqpClient) remove() error { return c.do(amqpwire.Delete(c.q.name)) }

func (c *amqpClient) publish(_ string, jobs []history.Value) error {
	ctx, cancel := context.WithTimeout(c.life, callWithin)
	defer cancel()
	var open []uint64
	for _, v := range jobs {
		c.sent++
		open = append(open, c.sent)
		c.wire.Publish("", c.q.name, &amqp.Properties{}, jobBody(v))
	}
	for len(open) > 0 {
		r, err := c.wire.Await(ctx, amqp.BasicAck, amqp.BasicNack)
		if err != nil {
			return err
		}
		if r.Method == amqp.BasicNack {
			return errors.New("basic.nack")
		}
		tag, multiple := r.Args.Uint64(), r.Args.Bits()[0]
		open = slices.DeleteFunc(open, func(n uint64) bool { return n == tag || multiple && n < tag })
	}
	return nil
}

func (c *amqpClient) take() (jobs []takenJob, err error) {
	if !c.consuming {
		c.credits = slices.Repeat([]int64{c.history.Now()}, c.q.takeAtOnce())
		if err := c.do(amqpwire.Prefetch(c.q.takeAtOnce()), amqpwire.Consume(c.q.name, false)); err != nil {
			return nil, err
		}
		c.consuming = true
	}
	for wait := time.Second; ; wait = time.Millisecond {
		ctx, cancel := context.WithTimeout(c.life, wait)
		r, err := c.wire.Await(ctx, amqp.BasicDeliver, amqp.BasicCancel)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			return jobs, nil
		} else if err != nil {
			return jobs, err
		}
		if r.Method == amqp.BasicCancel {
			c.complain("the consumer of queue %s is cancelled, although the queue exists", c.q.name)
			return jobs, errors.New("basic.cancel")
		}
		if len(c.credits) == 0 {
			c.complain("a consumer of queue %s gets more messages than its prefetch allows", c.q.name)
			return jobs, errors.New("prefetch exceeded")
		}
		tag, _ := r.Delivery()
		read := c.history.Now() - int64(time.Since(r.At))
		jobs = append(jobs, takenJob{value: history.ParsePayload(r.Body), asked: c.credits[0], read: read, tag: tag})
		c.credits = c.credits[1:]
		c.confirmBefore(read - int64(2*queueapi.HoldFor))
	}
}

// confirmBefore confirms the verdicts that the channel has outlived. Their jobs were then also still the
// channel's when it read them.
func (c *amqpClient) confirmBefore(t int64) {
	for len(c.unsure) > 0 && c.unsure[0].at < t {
		v := c.unsure[0]
		c.unsure = c.unsure[1:]
		c.ledger.dateByReading(v.job)
		v.told(v.job, history.OK, v.at)
	}
}

func (c *amqpClient) settle(v history.Verdict, jobs []takenJob, told toldFunc) error {
	for _, j := range jobs {
		c.credits = append(c.credits, c.history.Now())
		if v == history.Accept {
			c.wire.Send(amqpwire.Ack(j.tag))
		} else {
			c.wire.Send(amqpwire.Reject(j.tag, v == history.Release))
		}
		c.unsure = append(c.unsure, amqpVerdict{j, told, c.history.Now()})
	}
	return nil
}

func (c *amqpClient) close() {
	_ = c.wire.Close() // the node may have done that
	for _, v := range c.unsure {
		v.told(v.job, history.Unknown, v.at)
	}
}
