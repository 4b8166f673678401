//go:build ci

package simtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// lifeAction is something that a user does. Its name begins with the protocol.
type lifeAction struct {
	name   string
	weight int
	verb   lifeVerb
	do     func(*lifeUser, context.Context) lifeAnswer
}

var lifeActions = []lifeAction{
	{"library create", 3, verbPut, (*lifeUser).create},
	{"library declare", 1, verbDeclare, (*lifeUser).create},
	{"library change", 2, verbChange, (*lifeUser).create},
	{"library delete", 1, verbDelete, (*lifeUser).remove},
	{"library delete if empty", 3, verbDelete, (*lifeUser).remove},
	{"library describe", 5, verbDescribe, (*lifeUser).describe},
	{"HTTP create", 2, verbPut, (*lifeUser).createByHTTP},
	{"HTTP delete", 1, verbDelete, (*lifeUser).removeByHTTP},
	{"HTTP publish", 3, verbProduce, (*lifeUser).publishByHTTP},
	{"HTTP take", 4, verbWork, (*lifeUser).takeByHTTP},
	{"SQS declare", 2, verbDeclare, (*lifeUser).createBySQS},
	{"SQS change", 1, verbChange, (*lifeUser).changeBySQS},
	{"SQS delete", 1, verbDelete, (*lifeUser).removeBySQS},
	{"SQS publish", 3, verbSend, (*lifeUser).publishBySQS},
	{"SQS take", 2, verbWork, (*lifeUser).takeBySQS},
	{"AMQP declare", 4, verbDeclare, (*lifeUser).createByAMQP},
	{"AMQP delete", 1, verbDelete, (*lifeUser).removeByAMQP},
	{"AMQP delete if empty", 2, verbDelete, (*lifeUser).removeByAMQP},
	{"AMQP publish", 3, verbSend, (*lifeUser).publishByAMQP},
	{"AMQP take", 3, verbWork, (*lifeUser).takeByAMQP},
	{"Kafka configure group", 1, verbConfigureGroup, (*lifeUser).configureGroup},
	{"Kafka delete group", 1, verbDeleteGroup, (*lifeUser).deleteGroup},
	{"Kafka delete topic", 1, verbDeleteTopic, (*lifeUser).deleteTopic},
	{"Kafka take", 1, verbJoin, (*lifeUser).takeAsMember},
}

// lifeUser makes one call at a time, and repeats none.
type lifeUser struct {
	*lifeRun
	rng   *rand.Rand
	kafka *Client
	web   *HTTPClient
	ids   map[*lifeName]uint64 // that it has seen last

	// These are for the call that is under way.
	node int32
	q    *lifeName
	call lifeCall
}

func (r *lifeRun) newUser() *lifeUser {
	kafka := r.w.newClient()
	return &lifeUser{lifeRun: r, rng: kafka.rng, kafka: kafka, web: r.cluster.NewHTTPClient(kafka.Number), ids: map[*lifeName]uint64{}}
}

func (u *lifeUser) close() {
	u.kafka.Close()
	u.web.Close()
}

// failed is the answer of a call whose result is not known, unless it was not sent.
func (u *lifeUser) failed(err error) lifeAnswer {
	u.call.note += ": " + err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" || errors.Is(err, errNotSent) {
		return saidRefused
	}
	return saidNothing
}

// wrong is failed for an answer that no fault explains.
func (u *lifeUser) wrong(err error) lifeAnswer {
	u.w.complain("%.6f: %s, %s: %v", u.now().Seconds(), u.q.Queue, u.call.note, err)
	return u.failed(err)
}

// newTTL gives the call a time to live that no other has, and that no run reaches.
func (u *lifeUser) newTTL() int {
	u.call.ttl = 100_000 + int(u.serial.Add(1))
	return u.call.ttl
}

func (u *lifeUser) newJob() string {
	u.call.job = fmt.Sprint("job-", u.serial.Add(1))
	return u.call.job
}

func (u *lifeUser) configs() map[string]string {
	configs := map[string]string{setting.Deliveries: "-1", setting.Backoff: "0"}
	if u.call.verb == verbChange || u.rng.IntN(3) > 0 {
		configs[setting.TTL] = strconv.Itoa(1000 * u.newTTL())
	}
	return configs
}

// Request makes the user a kmsg.Requestor.
func (u *lifeUser) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return u.kafka.Ask(ctx, u.node, req, lifePatience)
}

// ask sends the request of the library and the command line.
func (u *lifeUser) ask(ctx context.Context, call queuewire.Call) (*queuewire.Answer, lifeAnswer) {
	a, err := call.Ask(ctx, u)
	switch {
	case err != nil:
		return nil, u.failed(err)
	case a == nil: // the node does not know the feature level yet
		return nil, saidRefused
	case a.Failure == nil:
		return a, saidOK
	case errors.Is(a.Failure, kerr.GroupIDNotFound):
		return nil, saidMissing
	case call.Delete != nil && (errors.Is(a.Failure, kerr.PolicyViolation) || errors.Is(a.Failure, kerr.NonEmptyGroup)):
		return nil, saidRefused
	case kerr.IsRetriable(a.Failure):
		return nil, u.failed(a.Failure)
	}
	return nil, u.wrong(fmt.Errorf("code %d: %w", a.Failure.Code, a.Failure))
}

func (u *lifeUser) create(ctx context.Context) lifeAnswer {
	mode := map[lifeVerb]queuewire.Mode{verbDeclare: queuewire.OnlyCreate, verbChange: queuewire.OnlyChange}[u.call.verb]
	spec := queuewire.Spec{Queue: u.q.Queue, Mode: mode, Configs: u.configs(), Partitions: 1 + u.rng.Int32N(4)/3, NoDeadLetters: u.rng.IntN(3) > 0}
	switch a, answer := u.ask(ctx, queuewire.Call{Create: &spec}); {
	case answer != saidOK:
		return answer
	case a.Made.Existed:
		return saidExisted
	}
	return saidCreated
}

func (u *lifeUser) remove(ctx context.Context) lifeAnswer {
	d := queuewire.Delete{Queue: u.q.Queue, IfEmpty: u.call.ifEmpty}
	if u.rng.IntN(2) == 0 {
		d.Topics = queuewire.DeleteTopics
	}
	if u.rng.IntN(4) == 0 {
		d.ID = u.ids[u.q]
	}
	u.call.id, u.call.topicStays = d.ID, []bool{d.Topics == queuewire.KeepTopics}
	_, answer := u.ask(ctx, queuewire.Call{Delete: &d})
	return answer
}

func (u *lifeUser) describe(ctx context.Context) lifeAnswer {
	details := queuewire.Details{Configs: true, ConfigNames: []string{setting.TTL}}
	a, answer := u.ask(ctx, queuewire.Call{Describe: &queuewire.Describe{Queue: u.q.Queue, Details: details}})
	if answer != saidOK {
		return answer
	}
	millis, err := strconv.Atoi(*a.Described.Configs[0].Value)
	if err != nil {
		return u.wrong(err)
	}
	u.call.ttl, u.call.id, u.ids[u.q] = millis/1000, a.Described.ID, a.Described.ID
	if a.Described.NoTopic {
		return saidNoTopic
	}
	return saidOK
}

func (u *lifeUser) callHTTP(ctx context.Context, method, path string, body any) (a httpwire.Answer, _ lifeAnswer) {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // texts can be encoded
	}
	switch status, err := u.web.Call(ctx, u.node, method, path, text, &a); {
	case err != nil:
		return a, u.failed(err)
	case status == http.StatusOK:
		return a, saidOK
	case status == http.StatusCreated:
		return a, saidCreated
	case status == http.StatusNotFound && method != http.MethodPut:
		return a, saidMissing
	case status == http.StatusConflict && method != http.MethodPut:
		return a, saidRefused
	case status == http.StatusBadRequest && strings.Contains(a.Detail, "receipt is not valid for this queue"): // but of an earlier one
		return a, saidRefused
	case status == http.StatusServiceUnavailable, status == http.StatusMultiStatus:
		return a, u.failed(errors.New(a.Detail))
	default:
		return a, u.wrong(fmt.Errorf("status %d: %s", status, a.Detail))
	}
}

func (q *lifeName) path(verb string) string {
	return "/v1/queues/" + q.Topic + verb + "?group=" + q.Group
}

func (u *lifeUser) createByHTTP(ctx context.Context) lifeAnswer {
	if _, answer := u.callHTTP(ctx, http.MethodPut, u.q.path(""), map[string]any{"partitions": 1, "configs": u.configs()}); answer != saidOK {
		return answer
	}
	return saidExisted
}

func (u *lifeUser) removeByHTTP(ctx context.Context) lifeAnswer {
	topics := u.rng.IntN(2) == 0
	u.call.topicStays = []bool{!topics}
	_, answer := u.callHTTP(ctx, http.MethodDelete, u.q.path("")+"&topics="+strconv.FormatBool(topics), nil)
	return answer
}

func (u *lifeUser) publishByHTTP(ctx context.Context) lifeAnswer {
	_, answer := u.callHTTP(ctx, http.MethodPost, "/v1/topics/"+u.q.Topic+"/batch", map[string]any{"messages": []any{map[string]string{"value": u.newJob()}}})
	return answer
}

// took records a delivery. A gateway may store a job twice, so place tells the copies apart, if it is known.
func (u *lifeUser) took(job, place string, acknowledged bool) {
	u.q.mu.Lock()
	defer u.q.mu.Unlock()
	u.q.deliveries[job] = append(u.q.deliveries[job], lifeDelivery{place, acknowledged, u.call.start, u.now()})
}

func (u *lifeUser) takeByHTTP(ctx context.Context) lifeAnswer {
	taken, answer := u.callHTTP(ctx, http.MethodPost, u.q.path("/take")+"&max=10&wait=20ms&visibility=2s", nil)
	for _, j := range taken.Messages {
		_, answer := u.callHTTP(ctx, http.MethodPost, u.q.path("/ack"), map[string]any{"receipts": []string{j.Receipt}})
		u.took(j.Value, fmt.Sprint(j.Partition, j.Offset), answer == saidOK)
	}
	return answer
}

func (u *lifeUser) callSQS(ctx context.Context, action string, params map[string]any) (httpwire.SQSAnswer, lifeAnswer) {
	if action != "CreateQueue" {
		params["QueueUrl"] = u.q.gatewayName()
	}
	switch status, a := u.web.sqs(ctx, u.node, action, params); {
	case status == http.StatusOK:
		return a, saidOK
	case a.Type == httpwire.SQSNoQueue && action != "CreateQueue":
		return a, saidMissing
	case strings.HasSuffix(a.Type, "#QueueNameExists"):
		return a, saidExisted
	case strings.HasSuffix(a.Type, "#QueueDeletedRecently"), strings.HasSuffix(a.Type, "#ReceiptHandleIsInvalid"), hasMembers(a.Message):
		return a, saidRefused
	case status == 0, status == http.StatusServiceUnavailable:
		return a, u.failed(fmt.Errorf("status %d: %s", status, a.Message))
	default:
		return a, u.wrong(fmt.Errorf("%s: %s", a.Type, a.Message))
	}
}

// hasMembers recognizes a refusal for which SQS and AMQP have no code.
func hasMembers(text string) bool { return strings.Contains(text, "has members") }

func (q *lifeName) gatewayName() string {
	if q.Group == q.Topic {
		return q.Topic
	}
	return q.Topic + "~" + q.Group
}

func (u *lifeUser) attributes() map[string]string {
	return map[string]string{"MessageRetentionPeriod": strconv.Itoa(u.newTTL())}
}

func (u *lifeUser) createBySQS(ctx context.Context) lifeAnswer {
	if _, answer := u.callSQS(ctx, "CreateQueue", map[string]any{"QueueName": u.q.Topic, "Attributes": u.attributes()}); answer != saidOK {
		return answer
	}
	return saidCreated // no queue had these attributes
}

func (u *lifeUser) changeBySQS(ctx context.Context) lifeAnswer {
	_, answer := u.callSQS(ctx, "SetQueueAttributes", map[string]any{"Attributes": u.attributes()})
	return answer
}

func (u *lifeUser) removeBySQS(ctx context.Context) lifeAnswer {
	u.call.topicStays = []bool{true, false}
	_, answer := u.callSQS(ctx, "DeleteQueue", map[string]any{})
	return answer
}

func (u *lifeUser) publishBySQS(ctx context.Context) lifeAnswer {
	_, answer := u.callSQS(ctx, "SendMessage", map[string]any{"MessageBody": u.newJob()})
	if u.now()-u.call.start >= queueapi.SendPatience { // the node may not have caught up, and has gone by what it knows
		u.call.verb = verbProduce
	}
	return answer
}

// takeBySQS believes a deletion only while the message is hidden. Later, SQS confirms it anyway.
func (u *lifeUser) takeBySQS(ctx context.Context) lifeAnswer {
	const hidden = 2 * time.Second
	taken, answer := u.callSQS(ctx, "ReceiveMessage", map[string]any{"MaxNumberOfMessages": 3, "VisibilityTimeout": hidden.Seconds()})
	for _, m := range taken.Messages {
		_, answer := u.callSQS(ctx, "DeleteMessage", map[string]any{"ReceiptHandle": m.ReceiptHandle})
		u.took(m.Body, fmt.Sprint(m.Job().Partition, m.Job().Offset), answer == saidOK && u.now()-u.call.start < hidden)
	}
	return answer
}

// overAMQP calls do with a new connection.
func (u *lifeUser) overAMQP(ctx context.Context, do func(*amqpwire.Client) error) lifeAnswer {
	const notFound, preconditionFailed = 404, 406
	c, err := amqpCluster{Cluster: u.cluster}.dial(ctx, u.kafka.Number, u.node)
	if err != nil {
		return saidRefused
	}
	defer c.Close()
	err = do(c)
	switch closed, ok := errors.AsType[*amqpwire.Closed](err); {
	case err == nil:
		return saidOK
	case errors.Is(err, errReturned), ok && closed.Code == notFound && u.call.verb == verbWork:
		return saidMissing
	case ok && closed.Code == preconditionFailed && u.call.verb == verbDeclare:
		return saidExisted
	case ok && (closed.Code == preconditionFailed || hasMembers(closed.Text)):
		return saidRefused
	case ok && closed.Code/100 == 4:
		return u.wrong(err)
	}
	return u.failed(err)
}

func (u *lifeUser) createByAMQP(ctx context.Context) lifeAnswer {
	flags, arguments := uint8(amqpwire.Durable), frame.Table{}
	if u.rng.IntN(3) == 0 {
		flags, u.call.autoDelete = flags|amqpwire.AutoDelete, true
	}
	if u.rng.IntN(2) == 0 {
		arguments["x-message-ttl"] = int32(1000 * u.newTTL())
	}
	return u.overAMQP(ctx, func(c *amqpwire.Client) error {
		err := c.Do(ctx, amqpwire.Declare(u.q.Topic, flags, arguments))
		if err == nil {
			c.Send(amqpwire.Bind(u.q.Topic, "amq.fanout")) // one more thing that must go with the queue
		}
		return err
	})
}

func (u *lifeUser) removeByAMQP(ctx context.Context) lifeAnswer {
	u.call.topicStays, u.call.missingOK = []bool{true, false}, true
	return u.overAMQP(ctx, func(c *amqpwire.Client) error {
		return c.Do(ctx, amqpwire.Method(frame.QueueDelete).Uint16(0).Short(u.q.gatewayName()).Bits(false, u.call.ifEmpty))
	})
}

var errReturned = errors.New("basic.return")

func (u *lifeUser) publishByAMQP(ctx context.Context) lifeAnswer {
	return u.overAMQP(ctx, func(c *amqpwire.Client) error {
		c.Send(amqpwire.Confirms())
		mandatory := amqpwire.Method(frame.BasicPublish).Uint16(0).Short("").Short(u.q.gatewayName()).Bits(true).End()
		if _, err := c.Write(frame.AppendContent(mandatory, 1, &frame.Properties{}, []byte(u.newJob()), amqpwire.FrameMax)); err != nil {
			return err
		}
		r, err := c.Await(ctx, frame.BasicAck, frame.BasicNack, frame.BasicReturn)
		if err != nil {
			return err
		}
		return map[frame.Method]error{frame.BasicNack: errors.New("basic.nack"), frame.BasicReturn: errReturned}[r.Method]
	})
}

// workFor is how long a consumer stays.
const workFor = 150 * time.Millisecond

func (u *lifeUser) takeByAMQP(ctx context.Context) lifeAnswer {
	return u.overAMQP(ctx, func(c *amqpwire.Client) error {
		if err := c.Do(ctx, amqpwire.Consume(u.q.gatewayName(), false)); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, workFor)
		defer cancel()
		for r, err := c.Await(ctx, frame.BasicDeliver); err == nil; r, err = c.Await(ctx, frame.BasicDeliver) {
			u.took(string(r.Body), "", false)
			tag, _ := r.Delivery()
			c.Send(amqpwire.Ack(tag))
		}
		return nil
	})
}

func (u *lifeUser) takeAsMember(ctx context.Context) lifeAnswer {
	c, _, err := u.w.newKafka(kgo.ShareGroup(u.q.Group), kgo.ConsumeTopics(u.q.Topic), kgo.FetchMaxWait(workFor/2))
	if err != nil {
		return u.wrong(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*workFor)
	defer cancel()
	for _, r := range c.PollRecords(ctx, 0).Records() {
		u.took(string(r.Value), fmt.Sprint(r.Partition, r.Offset), false)
		r.Ack(kgo.AckAccept)
	}
	return saidOK
}

// answerOf translates the code of one of Kafka's admin requests. As in Kafka, "not found" may be outdated.
func (u *lifeUser) answerOf(code int16) lifeAnswer {
	switch code {
	case 0:
		return saidOK
	case kerr.GroupIDNotFound.Code, kerr.NonEmptyGroup.Code, kerr.NotCoordinator.Code, kerr.UnknownTopicOrPartition.Code:
		return saidRefused
	}
	return u.failed(kerr.ErrorForCode(code))
}

func (u *lifeUser) configureGroup(ctx context.Context) lifeAnswer {
	req := kmsg.IncrementalAlterConfigsRequest{Version: alterConfigsVersion, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: u.q.Group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: setting.TTL, Value: new(strconv.Itoa(1000 * u.newTTL()))}},
	}}}
	resp, err := req.RequestWith(ctx, u)
	if err != nil {
		return u.failed(err)
	}
	return u.answerOf(resp.Resources[0].ErrorCode)
}

func (u *lifeUser) deleteGroup(ctx context.Context) lifeAnswer {
	req := kmsg.DeleteGroupsRequest{Version: deleteGroupsVersion, Groups: []string{u.q.Group}}
	for range u.cluster.nodes {
		resp, err := req.RequestWith(ctx, u)
		if err != nil {
			return u.failed(err)
		}
		if code := resp.Groups[0].ErrorCode; code != kerr.NotCoordinator.Code {
			return u.answerOf(code)
		}
		u.node = u.node%int32(len(u.cluster.nodes)) + 1
	}
	return saidRefused
}

func (u *lifeUser) deleteTopic(ctx context.Context) lifeAnswer {
	req := kmsg.DeleteTopicsRequest{Version: deleteTopicsVersion, TimeoutMillis: 5000, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &u.q.Topic}}}
	resp, err := req.RequestWith(ctx, u)
	if err != nil {
		return u.failed(err)
	}
	return u.answerOf(resp.Topics[0].ErrorCode)
}
