//go:build ci || processes

package gateways_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

func TestPoliciesOfManagement(t *testing.T) {
	n := startManagement(t, nil)
	const queue = "GET queues/%2F/q?disable_stats=true"
	n.want(`PUT vhosts/%2F {"default_queue_type":"quorum"}`, 204)
	n.want(`PUT queues/%2F/q {"durable":"true"}`, 201)
	n.want(queue, 200, `"type":"quorum"`, `"effective_policy_definition":{}`, `"delivery_limit":"unlimited"`, `!"policy"`)
	n.want(`PUT policies/%2F/p?dry_run=true {"pattern":"q","definition":{"expires":1}}`, 201)
	n.want(`PUT policies/%2F/p {"pattern":"q","apply-to":"quorum_queues","definition":{"delivery-limit":100000}}`, 201)
	n.want(queue, 200, `"delivery_limit":"unlimited"`)
	n.want(`PUT policies/%2F/p {"pattern":"q","definition":{"delivery-limit":5000,"max-length":1,"ha-mode":"all"}}`, 204)
	n.want(`PUT operator-policies/%2F/o {"pattern":"","definition":{"delivery-limit":7,"max-length":2}}`, 201)
	n.want(queue, 200, `"policy":"p"`, `"operator_policy":"o"`, `"max-length":1`, `"delivery_limit":7`)
	n.want(`PUT queues/%2F/q`, 204)
	n.want("GET policies", 200, `"name":"p"`, `!"name":"o"`)
	n.want("DELETE operator-policies/%2F/o", 204)
	n.want("DELETE operator-policies/%2F/o", 404)
	n.want(queue, 200, `"delivery_limit":5000`)
	for body, reason := range map[string]string{
		`{"definition":{"expires":1}}`:                              "needs a pattern",
		`{"pattern":"(","definition":{}}`:                           "Go's syntax",
		`{"pattern":"","apply-to":"queue","definition":{}}`:         "apply-to is",
		`{"pattern":"","definition":{"max_length":1}}`:              "nothing for max_length",
		`{"pattern":"","definition":{"x-expires":1}}`:               "delivery-limit, expires",
		`{"pattern":"","definition":{"max-length":"1"}}`:            "max-length",
		`{"pattern":"","definition":{"expires":null}}`:              "expires",
		`{"pattern":"","definition":{"alternate-exchange":1}}`:      "alternate-exchange",
		`{"pattern":"","definition":{"dead-letter-routing-key":1}}`: "dead-letter-routing-key",
	} {
		n.want("PUT policies/%2F/wrong "+body, 400, reason)
	}
	n.want(`PUT operator-policies/%2F/o {"pattern":"","definition":{"dead-letter-exchange":"x"}}`, 400)
	n.want(`PUT policies/none/p {"pattern":"","definition":{}}`, 404)
}

func TestPublishAndGet(t *testing.T) {
	n := startManagement(t, nil)
	publish := func(more string) string {
		return `POST exchanges/%2F/amq.default/publish {"routing_key":"q","payload":"hi","payload_encoding":"string"` + more + "}"
	}
	get := func(mode string) string { return `POST queues/%2F/q/get {"count":"5","ackmode":"` + mode + `"}` }
	n.want(publish(""), 200, `"routed":false`)
	n.want(get("ack_requeue_true"), 404)
	n.want(`PUT queues/%2F/q {"arguments":{"x-max-length":2,"x-overflow":"reject-publish"}}`, 201)
	n.want(`PUT queues/%2F/z`, 201)
	const properties = `"properties":{"delivery_mode":2,"headers":{"a":[1]},"timestamp":1700000000,"type":"","user_id":"guest"}`
	n.want(publish(","+properties), 200, `"routed":true`)
	n.want(publish(`,"payload":"/w==","payload_encoding":"base64"`), 200)
	n.want(publish(""), 400, "full")
	n.want(publish(`,"properties":{"priority":256}`), 400, "priority")
	n.want(publish(`,"properties":{"colour":"red"}`), 400, "colour")
	n.want(publish(`,"properties":{"user_id":"ada"}`), 400, "user_id")
	n.want("GET queues?sort=messages&disable_stats=true", 200, `[{"name":"z"`)
	n.want(get("keep"), 400, "ackmode")
	n.want(get("ack_requeue_true"), 200, properties, `"payload":"hi"`, `"payload":"/w=="`, `!"redelivered":true`)
	n.want("DELETE queues/%2F/q?if-empty=true", 400, "not empty")
	n.want("DELETE queues/%2F/q?if-empty=yes", 400, "true or false")
	n.want(get("ack_requeue_false"), 200, `"redelivered":true`)
	n.want(get("ack_requeue_false"), 200, "[]")
	n.want("DELETE queues/%2F/q?if-empty=true", 204)
	n.want("DELETE queues/%2F/q", 404)
}

func TestExportAndImport(t *testing.T) {
	n := startManagement(t, nil)
	file := func(length int) string {
		return fmt.Sprintf(`{"users":[{"name":"ada","password":"pw%d"},{"name":"guest","password":"guest"}],
			"policies":[{"vhost":"a","name":"p","pattern":"^q","definition":{"max-length":%[1]d}}],
			"parameters":[{"vhost":"a","name":"o","component":"operator_policy","value":{"pattern":"","definition":{"expires":3600000}}}],
			"queues":[{"vhost":"a","name":"q"}],"exchanges":[{"vhost":"a","name":"x"}],
			"bindings":[{"vhost":"a","source":"x","destination":"q","routing_key":"k.#"}]}`, length)
	}
	n.want("POST definitions "+file(1), 200, `"name":"ada","result":"created"`, `"name":"guest","result":"skipped"`, "!pw1")
	n.want("POST definitions "+file(2), 200, `"name":"p","result":"changed"`, `"name":"o","result":"exists"`, "!created")
	n.as("ada", "pw1").want("GET whoami", 200, "ada")
	n.want("POST definitions "+string(n.want("GET definitions", 200)), 200, "!created", "!changed", "!skipped")
	n.want("PUT vhosts/b", 201)
	n.want("POST definitions/b "+string(n.want("GET definitions/a", 200)), 200)
	n.want("GET queues/b/q?disable_stats=true", 200, `"effective_policy_definition":{"expires":3600000,"max-length":2}`, "!policy_arguments")
	n.want("GET queues/b/q/bindings", 200, `"properties_key":"k.%23"`)
	n.want("DELETE bindings/b/e/x/q/q/k.%2523", 204)
	n.want("DELETE bindings/b/e/x/q/q/k.%2523", 404)
	n.want(`POST definitions/b {"queues":[{"name":"q","durable":false}]}`, 400, "failed: 1 of 2 entries", "inequivalent")
	n.want("POST definitions {", 400, "line 1")
}

func TestUserOfADefaultBroker(t *testing.T) {
	n := startManagement(t, nil)
	n.want(`PUT users/ada {"password_hash":"x"}`, 400, "in clear")
	n.want(`PUT users/ada {"password":"pw"}`, 201)
	n.want(`PUT permissions/%2F/ada {"configure":".*","write":".*","read":".*"}`, 204)
	for _, path := range []string{"permissions/%2F/ada", "users/ada/permissions", "vhosts/%2F/permissions"} {
		n.want("GET "+path, 200, `"configure":".*"`, `"user":"ada"`)
	}
	n.want("GET permissions/%2F/bob", 404)
	n.want(`PUT permissions/%2F/ada {"configure":"","write":".*","read":".*"}`, 400, "ACLs")
	n.as("ada", "pw").wantWith(func(r *http.Request) { r.Host = "rebound.example" }, "GET vhosts", 401)
	if _, err := amqp091.Dial(fmt.Sprint("amqp://ada:wrong@", n.AMQP.Addr())); err == nil {
		t.Fatal("a wrong password is accepted")
	}
	conn, err := amqp091.Dial(fmt.Sprint("amqp://ada:pw@", n.AMQP.Addr()))
	must(t, err)
	must(t, conn.UpdateSecret("no token", "a library does that by itself"))

	closed := conn.NotifyClose(make(chan *amqp091.Error, 1))
	var listed []struct{ Name string }
	must(t, json.Unmarshal(n.want("GET connections", 200, `"user":"ada"`), &listed))
	n.want("DELETE connections/"+url.PathEscape(listed[0].Name), 204)
	if e := <-closed; e.Code != 320 {
		t.Errorf("it is closed with %v", e)
	}

	conn, err = amqp091.Dial(fmt.Sprint("amqp://ada:pw@", n.AMQP.Addr()))
	must(t, err)
	closed = conn.NotifyClose(make(chan *amqp091.Error, 1))
	n.want("DELETE connections/"+conn.LocalAddr().String(), 204) // the name that the list of consumers has
	if e := <-closed; e.Code != 320 {
		t.Errorf("it is closed with %v", e)
	}
}

// With ACLs, a password would give rights that no listener of Kafka gives.
func TestPasswordOpensNothing(t *testing.T) {
	n := startManagement(t, map[string]string{"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"})
	n.want(`PUT users/ada {"password":"pw"}`, 201)
	n.as("ada", "pw").want("GET whoami", 401, "takes passwords")
}

func TestHealthChecksOfManagement(t *testing.T) {
	n := startManagement(t, nil)
	port := n.AMQP.Addr().(*net.TCPAddr).Port
	for _, check := range []string{"alarms", "virtual-hosts", "node-is-quorum-critical", "protocol-listener/amqp091", fmt.Sprint("port-listener/", port)} {
		n.want("GET health/checks/"+check, 200, `{"status":"ok"}`)
	}
	n.want("GET health/checks/protocol-listener/amqp,mqtt", 503, `"status":"failed"`)
	n.want("GET health/checks/port-listener/1", 503)
	n.want("GET aliveness-test/none", 404)
	// NServiceBus asks for these.
	n.want("GET feature-flags", 200, `{"name":"stream_queue","state":"enabled"}`)
	n.want("GET overview", 200, `"disable_stats":false`)
}
