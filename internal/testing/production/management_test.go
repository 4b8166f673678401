//go:build processes

package production

var virtualHost = all(api("PUT /api/vhosts/@", ""), soon(api("GET /api/vhosts/@", "", `"name":"(?P<vhost>@)"`)))

// managementRows are those of RabbitMQ's management API.
var managementRows = []row{
	{"GET overview, GET queues, GET queues/*, GET queues/*/*", toCount, all(amqpQueue, addJob), steps{
		api("GET /api/queues/%2F/@", "", `"messages_ready":1,`, `"publish":1,`),
		api("GET /api/queues/%2F", "", `"name":"@"`, `"messages_ready":1,`),
		api("GET /api/queues", "", `"name":"@"`, `"messages_ready":1,`),
		api("GET /api/overview", "", `"messages_ready":1,`),
	}},
	{"GET consumers, GET consumers/*", toCount, all(amqpQueue, addJob, take), steps{
		api("GET /api/consumers", "", `"name":"@"`, `"held":1,`), api("GET /api/consumers/%2F", "", `"protocol":"HTTP"`),
	}},
	{"GET exchanges, GET exchanges/*, GET bindings, GET bindings/*", toCount + "; describe topic @-x", boundQueue, steps{
		api("GET /api/exchanges", "", "@-x", "!@-y"), api("GET /api/exchanges/%2F", "", "@-x"),
		api("GET /api/bindings", "", `"source":"@-x"`), api("GET /api/bindings/%2F", "", `"source":"@-x"`),
	}},
	{"GET vhosts, GET vhosts/*", "describe topic v.@--.*", virtualHost, steps{api("GET /api/vhosts", "", "@"), api("GET /api/vhosts/@", "", "@")}},
	{"PUT vhosts/*", "create topic v.@--.amq.default", nil, steps{virtualHost}},
	{"DELETE vhosts/*", "delete topic v.@--.amq.default", virtualHost, steps{api("DELETE /api/vhosts/@", ""), missing("/api/vhosts/@")}},
	{"PUT queues/*/*", toCreateBare, nil, steps{api("PUT /api/queues/%2F/@", `{"durable":true}`), ready("@", 0), partitions("@", 1, 3)}},
	{"PUT exchanges/*/*", "create topic @-x", nil, steps{api("PUT /api/exchanges/%2F/@-x", `{"type":"fanout","durable":true}`), exchanges("@-x")}},
	{"POST bindings/*/e/*/q/*", "read topic @-x; write topic @", unboundQueue, steps{api("POST /api/bindings/%2F/e/@-x/q/@", "{}"), routed("@-x", 1)}},
	{"POST bindings/*/e/*/e/*", "read topic @-y; write topic @-x", boundQueue, steps{api("POST /api/bindings/%2F/e/@-y/e/@-x", "{}"), routed("@-y", 1)}},
}
