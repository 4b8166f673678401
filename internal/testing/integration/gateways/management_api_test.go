//go:build ci || processes

package gateways_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
)

// manager is a user who calls RabbitMQ's management API of a node.
type manager struct {
	*testNode
	user, password string
}

func startManagement(t *testing.T, static map[string]string) manager {
	t.Helper()
	t.Parallel()
	all := with(nil, "amqp.listener", "127.0.0.1:0")
	maps.Copy(all, static)
	return manager{startNode(t, all, nil), "guest", "guest"}
}

func (n manager) as(user, password string) manager {
	n.user, n.password = user, password
	return n
}

// want sends a request, such as "GET queues" or "PUT vhosts/a {}". The answer must have the status, and
// all the texts. Those that begin with ! must be missing.
func (n manager) want(request string, status int, texts ...string) []byte {
	n.t.Helper()
	return n.wantWith(nil, request, status, texts...)
}

func (n manager) wantWith(change func(*http.Request), request string, status int, texts ...string) []byte {
	n.t.Helper()
	parts := append(strings.SplitN(request, " ", 3), "")
	req := newRequest(n.t, parts[0], n.url+"/api/"+parts[1], parts[2])
	if n.user != "" {
		req.SetBasicAuth(n.user, n.password)
	}
	if change != nil {
		change(req)
	}
	resp, body := sendRequest(n.t, req)
	if resp.StatusCode != status {
		n.t.Errorf("%.80s as %s: status %d, %s; want %d", request, n.user, resp.StatusCode, body, status)
	}
	for _, text := range texts {
		if text, missing := strings.CutPrefix(text, "!"); strings.Contains(body, text) == missing {
			n.t.Errorf("%.80s as %s: look for %s in %s", request, n.user, text, body)
		}
	}
	return []byte(body)
}

func (n manager) channel() *amqp091.Channel {
	ch, _ := openChannel(n.t, fmt.Sprint("amqp://guest:guest@", n.AMQP.Addr()))
	return ch
}

func TestWhatKEDAAndFlowerAsk(t *testing.T) {
	n := startManagement(t, nil)
	ch := n.channel()
	for _, name := range []string{"mail/1", "mail/2", ".."} {
		_, err := ch.QueueDeclare(name, true, false, false, false, amqp091.Table{"odd": []any{math.NaN()}})
		must(t, err)
	}
	_, err := ch.QueueDeclare("mine", false, false, true, false, nil)
	must(t, err)
	n.want("GET queues/%2F/mail%2F1", 200, `"messages":0`, `"publish_details":{"rate":0}`, `"odd":["NaN"]`)
	for _, queue := range []string{"mail/1", "mail/1", "mail/1", "mine"} {
		must(t, ch.Publish("", queue, false, false, amqp091.Publishing{}))
	}
	_, _, err = ch.Get("mail/1", false)
	must(t, err)
	_, err = ch.Consume("mail/2", "", false, false, false, false, nil)
	must(t, err)

	var q struct {
		Stats struct {
			Publish struct{ Rate float64 } `json:"publish_details"`
			Deliver struct{ Rate float64 } `json:"deliver_get_details"`
		} `json:"message_stats"`
	}
	must(t, json.Unmarshal(n.want("GET queues/%2F/mail%2F1", 200, `"messages":3,"messages_ready":2,"messages_unacknowledged":1`, `"publish":3`), &q))
	if s := q.Stats; s.Deliver.Rate <= 0 || s.Publish.Rate <= 2*s.Deliver.Rate || s.Publish.Rate > 6 { // three within half a second or more
		t.Errorf("the rates are %+v", s)
	}
	keda := func(pattern string, size int) string {
		return fmt.Sprintf("GET queues/%%2F?disable_stats=true&page=1&use_regex=true&pagination=false&name=%s&page_size=%d", url.QueryEscape(pattern), size)
	}
	n.want(keda(`^MAIL/\d$`, 100), 200, `"item_count":2`, `"page_count":1`, `"total_count":4`, `"consumers":1`, "!mine")
	n.want(keda("mail", 1), 200, `"page_count":2`, "mail/1", "!mail/2")
	n.want(keda("none", 100), 200, `"items":[]`, `"page_count":0`)
	n.want(keda("(?!a)", 100), 400, "Go's syntax")
	n.want(keda("a", 501), 400, "page_size is from 1 to 500")
	n.want("GET queues?disable_stats=true&page=2&page_size=1&name=l/&sort=name&sort_reverse=true", 200, "mail/1", "!mail/2")
	n.want("GET queues?page=2", 400, "page is from 1 to 1")
	for _, flower := range []string{"queues/%2F", "queues/", "queues//"} {
		n.want("GET "+flower+"?disable_stats=true", 200, `[{"name":".."`, `"exclusive":true`)
	}
	n.want("GET queues/%2F/..?disable_stats=true", 200, `"name":".."`)
	n.want("GET queues/%2F/mine", 200, `"messages_ready":1`, "!message_stats")
	n.want("GET queues/%2F/none", 404, `"error":"Object Not Found","reason":"Not Found"`, "no queue 'none'")
	n.want("GET queues/none", 404, "fanfold amqp vhost create")
	n.want("GET overview?disable_stats=true", 200, `"rabbitmq_version":"3.13`, `"queues":4`, `"connections":1`, `"queue_totals":{"messages":4`)
	n.want("GET queues?colour=red", 400, "colour")
	for _, call := range []string{
		"GET traces", "DELETE topic-permissions/%2F/ada", "DELETE permissions/%2F/ada", "DELETE parameters/shovel/%2F/s", "DELETE global-parameters/p",
		"PUT cluster-name", "POST users/bulk-delete", "GET users/without-permissions", "POST queues/%2F/mine/actions",
	} {
		n.want(call, 501, `"error":"not_implemented"`, "does not have this call")
	}
	n.want("DELETE overview", 405)
}

func TestDeclarationsOfManagement(t *testing.T) {
	n := startManagement(t, nil)
	for _, request := range []string{
		"PUT vhosts/a%2Fb? ",
		`PUT exchanges/a%2Fb/x? {"type":"headers"}`,
		`PUT queues/a%2Fb/q? {"durable":true,"arguments":{"x-max-length":5}}`,
		`POST bindings/a%2Fb/e/x/q/q? {"arguments":{"size":1,"list":[0.5,{"a":null}]}}`,
		`POST bindings/a%2Fb/e/x/e/amq.topic? {"routing_key":"k"}`,
	} {
		dry := strings.Replace(request, "?", "?dry_run=true", 1)
		n.want(dry, 201)
		n.want(request, 201)
		n.want(request, 204)
		n.want(dry, 204)
	}
	n.want("GET vhosts", 200, `[{"name":"/",`, `{"name":"a/b",`)
	n.want("GET exchanges/a%2Fb", 200, `"name":"x","vhost":"a/b","type":"headers","durable":true`)
	n.want("GET bindings", 200, `"arguments":{"list":[0.5,{"a":null}],"size":1}`, `"destination_type":"exchange"`)
	n.want("PUT queues/a%2Fb/q {}", 400, "inequivalent arg 'x-max-length'")
	n.want(`PUT queues/a%2Fb/r {"policy_arguments":{"x-max-length":"many"}}`, 400, "x-max-length")
	n.want(`PUT queues/a%2Fb/r {"exclusive":true}`, 400, "belongs to a connection")
	n.want(`PUT queues/a%2Fb/r {"durable":1}`, 400, "durable")
	n.want(`PUT queues/a%2Fb/r {} {}`, 400, "more than one")
	n.want(`PUT queues/a%2Fb/r?dry_run=yes {}`, 400, "true or false")
	n.want("PUT queues/a%2Fb/r "+strings.Repeat(" ", 70_000), 413)
	n.want("PUT queues/a%2Fb/"+strings.Repeat("r", 256), 400)
	n.want("PUT queues/none/q", 404)
	n.want("DELETE vhosts/a%2Fb", 400, "queues")
	n.want("PUT vhosts/empty", 201)
	n.want("DELETE vhosts/empty", 204)
	n.want("GET vhosts/empty", 404)
}

func TestWhatToolsForMonitoringAsk(t *testing.T) {
	n := startManagement(t, nil)
	properties := amqp091.Table{"connection_name": "billing", "release": "4.7", "odd": math.NaN(), "huge": strings.Repeat("x", 3000)}
	conn, err := amqp091.DialConfig(fmt.Sprint("amqp://guest:guest@", n.AMQP.Addr()), amqp091.Config{Properties: properties, ChannelMax: 9})
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	must(t, err)
	must(t, ch.Qos(7, 0, false))
	must(t, ch.Confirm(false))
	n.want("PUT queues/%2F/q", 201)
	n.want("PUT vhosts/other", 201)

	name := url.PathEscape(fmt.Sprint(conn.LocalAddr(), " -> ", conn.RemoteAddr()))
	for _, path := range []string{"connections", "vhosts/%2F/connections", "connections/" + name} {
		n.want("GET "+path, 200, `"connection_name":"billing"`, `"release":"4.7"`, `"odd":"NaN"`, "!huge", `"channel_max":9`, `"ssl":false`, `"auth_mechanism":"PLAIN"`)
	}
	ofConsumer := "channels/" + conn.LocalAddr().String() + "%20(1)"
	for _, path := range []string{"channels", "vhosts/%2F/channels", "connections/" + name + "/channels", "channels/" + name + "%20(1)", ofConsumer} {
		n.want("GET "+path, 200, `"prefetch_count":7`, `"confirm":true`, `"transactional":false`)
	}
	for _, path := range []string{"vhosts/other/connections", "vhosts/other/channels", "federation-links", "shovels", "parameters/shovel"} {
		n.want("GET "+path, 200, "[]", "!name")
	}
	for _, path := range []string{"connections/none", "channels/" + name + "%20(2)", "channels/" + name, "nodes/9", "vhosts/none/connections", "bindings/%2F/e/amq.topic/q/q/~"} {
		n.want("GET "+path, 404, `"reason":"Not Found"`)
	}
	if used := n.Queues.Memory.Answers.Used(); used > 0 { // a list gives its room back before it sends an error
		t.Errorf("lists that have failed keep %d bytes", used)
	}
	node := fmt.Sprint(n.Node.NodeID())
	n.want("GET nodes/"+node+"?memory=true", 200, `"running":true`, `"sockets_used":1`, "mem_used")
	n.want("GET nodes/"+node+"/memory", 200, `{"memory":{"total":{"allocated":`)
	n.want("GET queues/%2F/q?disable_stats=true", 200, `"node":"`+node+`"`)
	n.want("GET overview?disable_stats=true", 200, `"connections":1,"channels":1`, `"protocol":"http"`,
		fmt.Sprintf(`"protocol":"amqp","ip_address":"127.0.0.1","port":%d`, n.AMQP.Addr().(*net.TCPAddr).Port))
	for _, path := range []string{"bindings", "queues/%2F/q/bindings", "exchanges/%2F/amq.default/bindings/source", "bindings/%2F/e/amq.default/q/q/q"} {
		n.want("GET "+path, 200, `"source":"","destination":"q","destination_type":"queue","routing_key":"q"`)
	}
	n.want("DELETE bindings/%2F/e/amq.default/q/q/q", 403)
	n.want("GET definitions", 200, `"bindings":[]`)
}

func TestAVirtualHostKeepsItsDescription(t *testing.T) {
	n := startManagement(t, nil)
	const about = `"description":"the shop","tags":["eu","prod"]`
	n.want(`PUT vhosts/a?dry_run=true {"description":"the shop"}`, 201)
	n.want(`PUT vhosts/a {"description":"`+strings.Repeat("x", 5000)+`"}`, 400, "the limit is 4096")
	n.want(`PUT vhosts/a {"description":"the shop","tags":"eu, prod","tracing":false}`, 201)
	n.want(`PUT vhosts/a {"default_queue_type":"quorum"}`, 204)
	n.want("GET vhosts/a", 200, about)
	if stored, _ := n.Node.Image().Definition("amqp/about/a"); stored.Value != "{"+about+"}" { // later releases must read this
		t.Errorf("it is stored as %s", stored.Value)
	}
	exported := string(n.want("GET definitions/a", 200))
	n.want("POST definitions "+strings.ReplaceAll(exported, `"name":"a"`, `"name":"b"`), 200, `"result":"created"`)
	n.want("GET vhosts/b", 200, about)
	n.want(`PUT vhosts/b {"tags":[]}`, 204)
	n.want("GET vhosts/b", 200, `"description":"the shop","tags":[]`)
	n.want("DELETE vhosts/a", 204)
	n.want("PUT vhosts/a", 201)
	n.want("GET vhosts/a", 200, `"description":"","tags":[]`)
}

func TestAnImportReportsWhatItDoesToAVirtualHost(t *testing.T) {
	const about = `"description":"live orders","tags":["production"]`
	ways := map[string]func(n manager, file string) string{
		"API": func(n manager, file string) string { return string(n.want("POST definitions "+file, 200)) },
		"command": func(n manager, file string) string {
			plan, err := rabbitdefs.Read(strings.NewReader(file), "")
			must(n.t, err)
			c, err := admin.ConnectAMQP(n.t.Context(), n.url, admin.Security{}, time.Minute)
			must(n.t, err)
			defer c.Close()
			declare, err := apply.OverHTTP(n.t.Context(), c)
			must(n.t, err)
			var report []byte
			must(n.t, declare.Import(n.t.Context(), plan, false, func(e apply.ImportedEntry) {
				report, err = json.Marshal(e)
				must(n.t, err)
			}))
			return string(report)
		},
	}
	for name, run := range ways {
		t.Run(name, func(t *testing.T) {
			n := startManagement(t, nil)
			n.want("PUT vhosts/prod {"+about+"}", 201)
			for _, step := range []struct{ queueType, want string }{{"classic", "exists"}, {"quorum", "changed"}, {"quorum", "exists"}} {
				report := run(n, `{"vhosts":[{"name":"prod","metadata":{"description":"may be wiped","tags":["test"],"default_queue_type":"`+step.queueType+`"}}]}`)
				if !strings.Contains(report, `"result":"`+step.want+`"`) {
					t.Errorf("with %s the report is %s; want %s", step.queueType, report, step.want)
				}
				n.want("GET vhosts/prod", 200, about)
			}
			n.want("GET vhosts/prod", 200, `"default_queue_type":"quorum"`)
		})
	}
}

func TestGuestIsAnonymous(t *testing.T) {
	n := startManagement(t, nil)
	n.as("", "").want("GET vhosts", 200)
	n.as("guest", "wrong").want("GET vhosts", 401, "not_authorized")
	n.wantWith(func(r *http.Request) { r.Host = "rebound.example" }, "GET vhosts", 403)
	n.wantWith(func(r *http.Request) { r.Header.Set("Origin", "https://other.example") }, "PUT vhosts/a", 403)
}

func TestManagementIsOffWithoutAMQP(t *testing.T) {
	startManagement(t, map[string]string{"amqp.listener": ""}).want("GET overview", 501, "--amqp")
}

func TestManagementNeedsRights(t *testing.T) {
	n := startManagement(t, map[string]string{
		"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256", "amqp.anonymous": "true",
		"authorizer.class.name": "StandardAuthorizer", "super.users": "User:root",
	})
	n.SetPassword("root", "pw")
	n.SetPassword("keda", "pw")
	n.Allow("keda", acl.Describe, acl.Topic, "seen")
	n.Allow("keda", acl.Describe, acl.Group, "seen")
	root, keda := n.as("root", "pw"), n.as("keda", "pw")
	for _, path := range []string{"queues/%2F/seen", "queues/%2F/hidden", "exchanges/%2F/hidden", "vhosts/hidden"} {
		root.want("PUT "+path, 201)
		keda.want("PUT "+path+"2", 403)
		keda.want("PUT "+path+"2?dry_run=true", 403)
	}
	root.want("POST bindings/%2F/e/hidden/q/hidden", 201)
	keda.want("POST bindings/%2F/e/hidden/q/seen", 403)
	keda.want("GET queues/%2F/seen?disable_stats=true", 200)
	keda.want("GET queues/%2F/hidden", 403)
	keda.want("GET queues/%2F/missing", 403)
	keda.want("GET queues?disable_stats=true&page=1", 200, "seen", "!hidden", `"total_count":1`)
	keda.want("GET overview?disable_stats=true", 200, `"queues":1`)
	keda.want("DELETE vhosts/hidden", 404)
	keda.want(`PUT vhosts/%2F {"description":"mine"}`, 403)
	keda.want("DELETE connections/username/root", 403)
	for _, path := range []string{"connections/username/root", "connections/any", "connections/any/channels", "channels/any", "vhosts/none/channels", "nodes/9", "nodes/9/memory"} {
		keda.want("GET "+path, 403)
	}
	for _, list := range []string{"vhosts", "exchanges", "bindings"} {
		root.want("GET "+list, 200, "hidden")
		keda.want("GET "+list, 200, "!hidden")
		n.want("GET "+list, 401) // amqp.anonymous does not open the HTTP port
		n.as("", "").want("GET "+list, 401)
	}
}
