//go:build ci || processes

package gateways_test

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/wait"
)

// Codes that many tests expect.
const (
	ipv     = "InvalidParameterValue"
	sqsCode = "AWS.SimpleQueueService."
	noQueue = sqsCode + "NonExistentQueue"
)

// sqsClient speaks one of the two protocols. Tests write parameters as JSON, and read answers as paths.
type sqsClient struct {
	t         *testing.T
	transport http.RoundTripper
	base      string
	query     bool
	header    map[string]string
	queue     string // the name in QueueUrl, unless a call has its own

	key, secret string // empty: it does not sign

	cluster *simrig.Rig // nil outside of simulations
	queues  *queueapi.Service
}

var anonymous = queueapi.Caller{Principal: principal.Anonymous}

// withSQS runs a test on a cluster in virtual time, with a client of AWS JSON at node 1.
func withSQS(t *testing.T, nodes int, test func(*sqsClient)) {
	t.Helper()
	withSQSFrom(t, nodes, "", test)
}

// withSQSFrom is withSQS for a cluster that starts on the disks in an archive.
func withSQSFrom(t *testing.T, nodes int, archive string, test func(*sqsClient)) {
	t.Helper()
	simrig.RunFrom(t, simtest.Config{Seed: 1, Nodes: nodes, SQS: true}, archive, func(r *simrig.Rig) {
		transport := &http.Transport{DialContext: r.ClientHost(1).Dialer()}
		defer transport.CloseIdleConnections()
		test(sqsClient{t: r.T, transport: transport, cluster: r}.at(1))
	})
}

// overJSONAndQuery runs a test over each protocol.
func overJSONAndQuery(t *testing.T, test func(*sqsClient)) {
	t.Helper()
	t.Parallel()
	for name, query := range map[string]bool{"JSON": false, "Query": true} {
		t.Run(name, func(t *testing.T) {
			withSQS(t, 1, func(c *sqsClient) {
				c.query = query
				test(c)
			})
		})
	}
}

func (c sqsClient) at(node int32) *sqsClient {
	c.base, c.queues = c.cluster.SQSURL(node), c.cluster.Node(node).Queues()
	return &c
}

func (c sqsClient) on(queue string) *sqsClient {
	c.queue = queue
	return &c
}

func (c sqsClient) with(header, value string) *sqsClient {
	c.header = maps.Collect(maps.All(c.header))
	c.header[header] = value
	return &c
}

func (c *sqsClient) pass(d time.Duration) { wait.For(c.t.Context(), d) }
func (c *sqsClient) url() string          { return c.base + "/000000000000/" + c.queue }
func (c *sqsClient) arn() string          { return "arn:aws:sqs:us-east-1:000000000000:" + c.queue }

// sqsAnswer has the values of an answer by their paths, such as Messages.0.Body. A list's length is at its path and ".#".
type sqsAnswer struct {
	t      *testing.T
	call   string
	status int
	header http.Header
	raw    string
	values map[string]string
}

// call sends an action. params is the inside of a JSON object, with the verbs of fmt.
func (c *sqsClient) call(action, params string, args ...any) *sqsAnswer {
	c.t.Helper()
	var all map[string]any
	d := json.NewDecoder(strings.NewReader("{" + fmt.Sprintf(params, args...) + "}"))
	d.UseNumber()
	must(c.t, d.Decode(&all))
	if _, given := all["QueueUrl"]; !given && c.queue != "" {
		all["QueueUrl"] = c.url()
	}
	if !c.query {
		body, err := json.Marshal(all)
		must(c.t, err)
		return c.with("X-Amz-Target", "AmazonSQS."+action).post("/", action, string(body))
	}
	form := url.Values{"Action": {action}, "Version": {"2012-11-05"}}
	addQuery(form, action, "", all)
	return c.post("/", action, form.Encode())
}

// The names of lists and maps in Query requests and in XML. A map also has those of its key.
var (
	lists = map[string]string{
		"AttributeNames": "AttributeName", "MessageAttributeNames": "MessageAttributeName", "MessageSystemAttributeNames": "MessageSystemAttributeName",
		"TagKeys": "TagKey", "Actions": "ActionName", "AWSAccountIds": "AWSAccountId", "StringListValues": "StringListValue",
	}
	queryMaps = map[string][2]string{
		"Attributes": {"Attribute", "Name"}, "Tags": {"Tag", "Key"}, "tags": {"Tag", "Key"},
		"MessageAttributes": {"MessageAttribute", "Name"}, "MessageSystemAttributes": {"MessageSystemAttribute", "Name"},
	}
)

func addQuery(form url.Values, action, path string, value any) {
	fields, ok := value.(map[string]any)
	if !ok {
		form.Set(path[1:], fmt.Sprint(value))
		return
	}
	for name, field := range fields {
		if names, isMap := queryMaps[name]; isMap {
			entries := field.(map[string]any)
			for i, key := range slices.Sorted(maps.Keys(entries)) {
				addQuery(form, action, fmt.Sprint(path, ".", names[0], ".", i+1), map[string]any{names[1]: key, "Value": entries[key]})
			}
		} else if members, isList := field.([]any); isList {
			for i, member := range members {
				addQuery(form, action, fmt.Sprint(path, ".", cmp.Or(lists[name], action+"RequestEntry"), ".", i+1), member)
			}
		} else {
			addQuery(form, action, path+"."+name, field)
		}
	}
}

// post sends a body as it is.
func (c *sqsClient) post(path, action, body string) *sqsAnswer {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, c.base+path, strings.NewReader(body))
	must(c.t, err)
	for name, value := range c.header {
		req.Header.Set(name, value)
	}
	if req.Host = cmp.Or(c.header["Host"], req.Host); c.key != "" {
		sigv4.Sign(req, []byte(body), c.key, c.secret, "us-east-1", "sqs", time.Now())
	}
	resp, err := c.transport.RoundTrip(req)
	must(c.t, err)
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	must(c.t, err)
	a := &sqsAnswer{c.t, fmt.Sprintf("%s %.300s", action, body), resp.StatusCode, resp.Header, string(raw), map[string]string{}}
	if len(resp.Header.Get("X-Amzn-Requestid")) != 36 {
		c.t.Errorf("%s: the answer has no id", a.call)
	}
	if resp.Header.Get("Content-Type") == "application/x-amz-json-1.0" {
		var all any
		d := json.NewDecoder(strings.NewReader(a.raw))
		d.UseNumber()
		must(c.t, d.Decode(&all))
		a.addJSON("", all)
		a.values["Code"], _, _ = strings.Cut(resp.Header.Get("X-Amzn-Query-Error"), ";")
		a.values["Message"] = a.values["message"]
		return a
	}
	var root element
	must(c.t, xml.Unmarshal(raw, &root))
	for _, e := range root.Children {
		if e.XMLName.Local == "Error" || e.XMLName.Local == action+"Result" && root.XMLName.Local == action+"Response" {
			a.addXML(action, "", e)
		}
	}
	return a
}

func (a *sqsAnswer) addJSON(path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			a.addJSON(path+"."+name, field)
		}
	case []any:
		a.values[path[1:]+".#"] = strconv.Itoa(len(v))
		for i, member := range v {
			a.addJSON(fmt.Sprint(path, ".", i), member)
		}
	default:
		a.values[path[1:]] = fmt.Sprint(v)
	}
}

type element struct {
	XMLName  xml.Name
	Text     string    `xml:",chardata"`
	Children []element `xml:",any"`
}

func (a *sqsAnswer) addXML(action, path string, e element) {
	if len(e.Children) == 0 && path != "" {
		a.values[path[1:]] = e.Text
	}
	listOf := map[string]string{action + "ResultEntry": "Successful", "BatchResultErrorEntry": "Failed"}
	maps.Copy(listOf, map[string]map[string]string{
		"ListMessageMoveTasks": {"ListMessageMoveTasksResultEntry": "Results"},
		"ReceiveMessage":       {"Message": "Messages"}, "ListQueues": {"QueueUrl": "QueueUrls"}, "ListDeadLetterSourceQueues": {"QueueUrl": "queueUrls"},
	}[action])
	for _, child := range e.Children {
		switch name := child.XMLName.Local; {
		case name == "Attribute" || name == "MessageAttribute" || name == "Tag":
			a.addXML(action, path+"."+name+"s."+child.Children[0].Text, child.Children[1])
		case listOf[name] != "" && e.XMLName.Local != "Error":
			n := a.count(listOf[name])
			a.values[listOf[name]+".#"] = strconv.Itoa(n + 1)
			a.addXML(action, fmt.Sprint(".", listOf[name], ".", n), child)
		default:
			a.addXML(action, path+"."+name, child)
		}
	}
}

func (a *sqsAnswer) count(list string) int {
	n, _ := strconv.Atoi(a.values[list+".#"])
	return n
}

// has checks that the call has succeeded, and has values at paths. An empty value must be left out.
func (a *sqsAnswer) has(pathsAndValues ...string) *sqsAnswer {
	a.t.Helper()
	if a.status != http.StatusOK {
		a.t.Fatalf("%s: status %d: %s", a.call, a.status, a.raw)
	}
	for pair := range slices.Chunk(pathsAndValues, 2) {
		if got, there := a.values[pair[0]]; got != pair[1] || there && pair[1] == "" {
			a.t.Errorf("%s: %s is %.200q; want %.200q", a.call, pair[0], got, pair[1])
		}
	}
	return a
}

var statuses = map[string]int{
	"OverLimit": 403, sqsCode + "PurgeQueueInProgress": 403, "AccessDenied": 403, "MissingAuthenticationToken": 403, "InvalidClientTokenId": 403,
	"ResourceNotFoundException": 404, "RequestEntityTooLarge": 413,
}

// fails checks the code and the status of an error, and parts of its text. An empty code means success.
func (a *sqsAnswer) fails(code string, texts ...string) *sqsAnswer {
	a.t.Helper()
	if code == "" {
		return a.has()
	}
	if a.values["Code"] != code || a.status != cmp.Or(statuses[code], http.StatusBadRequest) {
		a.t.Errorf("%s: status %d, %.400s; want %s", a.call, a.status, a.raw, code)
	}
	for _, text := range texts {
		if !strings.Contains(a.values["Message"], text) {
			a.t.Errorf("%s: the message is %q; want %q in it", a.call, a.values["Message"], text)
		}
	}
	return a
}

func quoted(pairs ...string) string {
	all := map[string]string{}
	for pair := range slices.Chunk(pairs, 2) {
		all[pair[0]] = pair[1]
	}
	b, _ := json.Marshal(all)
	return string(b)
}

// create makes a queue with attributes. One whose name ends in .fifo deduplicates by content.
func (c *sqsClient) create(name string, attributes ...string) *sqsClient {
	c.t.Helper()
	if strings.HasSuffix(name, ".fifo") {
		attributes = append([]string{"FifoQueue", "true", "ContentBasedDeduplication", "true"}, attributes...)
	}
	c.on("").call("CreateQueue", `"QueueName":%q,"Attributes":%s`, name, quoted(attributes...)).has("QueueUrl", c.on(name).url())
	return c.on(name)
}

func (c *sqsClient) set(attributes ...string) *sqsAnswer {
	c.t.Helper()
	return c.call("SetQueueAttributes", `"Attributes":%s`, quoted(attributes...))
}

// shows checks attributes of the queue.
func (c *sqsClient) shows(namesAndValues ...string) *sqsAnswer {
	c.t.Helper()
	want := slices.Clone(namesAndValues)
	for i := 0; i < len(want); i += 2 {
		want[i] = "Attributes." + want[i]
	}
	return c.call("GetQueueAttributes", `"AttributeNames":["All"]`).has(want...)
}

func (c *sqsClient) counts(visible, notVisible, delayed int) {
	c.t.Helper()
	const name = "ApproximateNumberOfMessages"
	c.shows(name, strconv.Itoa(visible), name+"NotVisible", strconv.Itoa(notVisible), name+"Delayed", strconv.Itoa(delayed))
}

// send sends messages one by one. In a FIFO queue, the first letter of each is its group.
func (c *sqsClient) send(bodies ...string) (last *sqsAnswer) {
	c.t.Helper()
	for _, body := range bodies {
		group := ""
		if strings.HasSuffix(c.queue, ".fifo") {
			group = fmt.Sprintf(`,"MessageGroupId":%q`, body[:1])
		}
		last = c.call("SendMessage", `"MessageBody":%q%s`, body, group).has()
	}
	return last
}

// receive checks the bodies that a receive of ten with all attributes gets. more is further parameters.
func (c *sqsClient) receive(more string, bodies ...string) *sqsAnswer {
	c.t.Helper()
	if more != "" {
		more = "," + more
	}
	a := c.call("ReceiveMessage", `"MaxNumberOfMessages":10,"MessageSystemAttributeNames":["All"],"MessageAttributeNames":["All"]%s`, more).has()
	if got := a.bodies(); !slices.Equal(got, bodies) {
		c.t.Fatalf("%s: the bodies are %.100q; want %.100q", a.call, got, bodies)
	}
	return a
}

func (a *sqsAnswer) bodies() (all []string) {
	for i := range a.count("Messages") {
		all = append(all, a.values[fmt.Sprint("Messages.", i, ".Body")])
	}
	return all
}

func (a *sqsAnswer) handle(i int) string {
	return a.values[fmt.Sprint("Messages.", i, ".ReceiptHandle")]
}

func (c *sqsClient) delete(handle string) *sqsAnswer {
	c.t.Helper()
	return c.call("DeleteMessage", `"ReceiptHandle":%q`, handle)
}

func (c *sqsClient) hide(handle string, seconds int) *sqsAnswer {
	c.t.Helper()
	return c.call("ChangeMessageVisibility", `"ReceiptHandle":%q,"VisibilityTimeout":%d`, handle, seconds)
}

func redrive(target *sqsClient, receives int) string {
	return fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":%d}`, target.arn(), receives)
}

// entries returns the parameter of a batch. Each text is the inside of an entry, whose id is its index.
func entries(all ...string) string {
	for i := range all {
		all[i] = fmt.Sprintf(`{"Id":"%d",%s}`, i, all[i])
	}
	return `"Entries":[` + strings.Join(all, ",") + "]"
}

func body(bytes int) string { return `"MessageBody":"` + strings.Repeat("x", bytes) + `"` }
