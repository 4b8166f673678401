//go:build processes

package production

import (
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

var virtualHost = all(api("PUT /api/vhosts/@", ""), soon(api("GET /api/vhosts/@", "", `"name":"(?P<vhost>@)"`)))

const (
	deadLetterPolicy = `{"pattern":"^@$","definition":{"dead-letter-exchange":"","dead-letter-routing-key":"@-dead"}}`
	exported         = `{"queues":[{"vhost":"@","name":"q"}],"policies":[{"vhost":"@","name":"p","pattern":"q","definition":{"max-length":5}}]}`
)

// closeOwnConnection closes the connection of the step connected by its name, at the first node.
func closeOwnConnection(c *caller) error {
	closed := c.channel.NotifyClose(make(chan *amqp.Error, 1))
	if err := everywhere(api("GET /api/connections", "", ownConnection(c)))(c); err != nil {
		return err
	}
	if err := c.via(c.nodes[0].ports, api("DELETE /api/connections/{from}%20-%3E%20{to}", "")); err != nil {
		return err
	}
	return c.answered("connection.close", fmt.Sprint(<-closed), nil, []string{"320"})
}

// closeConnectionsOfUser closes the connection of the step connected by its user, at the first node.
func closeConnectionsOfUser(c *caller) error {
	closed := c.channel.NotifyClose(make(chan *amqp.Error, 1))
	path := "/api/connections/username/" + c.user
	if err := everywhere(api("GET "+path, "", ownConnection(c)))(c); err != nil {
		return err
	}
	if err := c.via(c.nodes[0].ports, api("DELETE "+path, "")); err != nil {
		return err
	}
	return c.answered("connection.close", fmt.Sprint(<-closed), nil, []string{"320"})
}

// readOwnConnection reads the connection of the step connected by its name, at all nodes.
func readOwnConnection(c *caller) error {
	const name = "{from}%20-%3E%20{to}"
	return all(
		everywhere(api("GET /api/vhosts/%2F/connections", "", ownConnection(c))),
		everywhere(api("GET /api/connections/"+name, "", `"ssl":true`)),
		everywhere(api("GET /api/connections/"+name+"/channels", "", `"number":1`)),
		everywhere(api("GET /api/channels/"+name+"%20(1)", "", `"number":1`)),
		everywhere(api("GET /api/vhosts/%2F/channels", "", c.user)),
	)(c)
}

// ownConnection matches the caller's connection in a list, and defines {from} and {to}.
func ownConnection(c *caller) string {
	return `"name":"(?P<from>[\d.:]+) -\S+ (?P<to>[\d.:]+)"[^{]*"user":"` + c.user + `"`
}

// passing returns the row for health checks, which need no right.
func passing(paths ...string) (r row) {
	for _, path := range paths {
		passes := api("GET /api/"+path, "", `"ok"`)
		r.steps = append(r.steps, func(c *caller) error { return poll(func() error { return passes(c) }) }) // a busy node may be unheard for a moment
	}
	r.name = "GET " + strings.Join(paths, ", GET ")
	return r
}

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
	{"GET exchanges/*/*, DELETE exchanges/*/*", "delete topic @-x", boundQueue, steps{
		api("GET /api/exchanges/%2F/@-x", "", "fanout"), api("DELETE /api/exchanges/%2F/@-x", ""), exchanges("!@-x"),
	}},
	{"DELETE queues/*/*", toDestroyBare, amqpQueue, steps{api("DELETE /api/queues/%2F/@", ""), topicGone("@")}},
	{"DELETE queues/*/*/contents", toPurge, all(amqpQueue, addJob), steps{api("DELETE /api/queues/%2F/@/contents", ""), ready("@", 0)}},
	{"POST exchanges/*/*/publish", "write topic @-x", boundQueue, steps{
		api("POST /api/exchanges/%2F/@-x/publish", `{"payload":"a","payload_encoding":"string"}`, `"routed":true`), ready("@", 1),
		fails(api("POST /api/exchanges/%2F/@-y/publish", `{"payload":"a","payload_encoding":"string"}`), "ACCESS_REFUSED"),
		fails(api("POST /api/queues/%2F/@/get", `{"count":1,"ackmode":"ack_requeue_true"}`), "ACCESS_REFUSED"),
	}},
	{"POST queues/*/*/get", toWork, all(amqpQueue, addJob), steps{api("POST /api/queues/%2F/@/get", `{"count":2,"ackmode":"ack_requeue_false"}`, job), ready("@", 0)}},
	{"GET queues/*/*/bindings, GET bindings/*/e/*/q/*, DELETE bindings/*/e/*/q/*/*", "read topic @-x; write topic @", boundQueue, steps{
		api("GET /api/queues/%2F/@/bindings", "", "@-x"), api("GET /api/bindings/%2F/e/@-x/q/@", "", "@-x"), api("DELETE /api/bindings/%2F/e/@-x/q/@/~", ""), routed("@-x", 0),
	}},
	{"GET exchanges/*/*/bindings/source, GET exchanges/*/*/bindings/destination, GET bindings/*/e/*/e/*, DELETE bindings/*/e/*/e/*/*",
		"read topic @-y; write topic @-x", all(boundQueue, connected(bindExchange)), steps{
			api("GET /api/exchanges/%2F/@-y/bindings/source", "", "@-x"), api("GET /api/exchanges/%2F/@-x/bindings/destination", "", "@-y"),
			api("GET /api/bindings/%2F/e/@-y/e/@-x", "", "@-x"), api("DELETE /api/bindings/%2F/e/@-y/e/@-x/~", ""), routed("@-y", 0),
		}},
	{"PUT policies/*/*, DELETE policies/*/*", "alter cluster; read topic @; write topic @-dead", all(connected(declare("@-dead", "")), amqpQueue), steps{
		api("PUT /api/policies/%2F/@", deadLetterPolicy), addJob, asAdmin(connected(get(basicReject))), ready("@-dead", 1),
		fails(api("PUT /api/policies/%2F/@", strings.Replace(deadLetterPolicy, "@-dead", "@-other", 1)), "ACCESS_REFUSED"),
		fails(api("PUT /api/policies/%2F/@", strings.Replace(deadLetterPolicy, "@$", "@-later", 1)), "ACCESS_REFUSED"),
		api("DELETE /api/policies/%2F/@", ""),
	}},
	{"PUT policies/*/* (removals of a hidden queue) (newer)", "alter cluster", all(amqpQueue, addJob), steps{
		api("PUT /api/policies/%2F/@?dry_run=true", `{"pattern":"^@$","definition":{"max-length":0}}`, `"jobs":1,.*"from":\[\],"unlisted":1`), ready("@", 1),
	}},
	{"PUT queues/*/* (under a policy)", toCreateBare, all(connected(declare("@-dead", "")), api("PUT /api/policies/%2F/@", deadLetterPolicy)), steps{
		api("PUT /api/queues/%2F/@", ""), spread, addJob, connected(get(basicReject)), ready("@-dead", 1),
		fails(api("DELETE /api/policies/%2F/@", ""), "ACCESS_REFUSED"), fails(api("PUT /api/policies/%2F/@", `{"pattern":"^@$","definition":{}}`), "ACCESS_REFUSED"),
	}},
	{"GET policies, GET policies/*, GET policies/*/*", "describe cluster", api("PUT /api/policies/%2F/@", deadLetterPolicy), steps{
		api("GET /api/policies", "", "@-dead"), api("GET /api/policies/%2F", "", "@-dead"), api("GET /api/policies/%2F/@", "", "@-dead"),
		fails(api("GET /api/definitions", ""), "permission to describe"),
	}},
	{"PUT operator-policies/*/*, GET operator-policies, GET operator-policies/*, GET operator-policies/*/*, DELETE operator-policies/*/*",
		"alter cluster", all(amqpQueue, addJob, publish), steps{
			api("PUT /api/operator-policies/%2F/@", `{"pattern":"^@$","definition":{"max-length":1}}`), ready("@", 1), api("GET /api/operator-policies", "", "@"),
			api("GET /api/operator-policies/%2F", "", "@"), api("GET /api/operator-policies/%2F/@", "", "@"), api("DELETE /api/operator-policies/%2F/@", ""),
		}},
	{"POST definitions, POST definitions/*, GET definitions/*", "alter cluster; all topic v.@--.*; all group v.@--.*", nil, steps{
		api("POST /api/definitions", exported, "created"), api("POST /api/definitions/@", exported, "!created"),
		api("GET /api/definitions/@", "", `"name":"q"`, `"max-length":5`), api("DELETE /api/queues/@/q", ""),
	}},
	{"GET definitions", "describe cluster; describe topic *; describe group *", boundQueue, steps{api("GET /api/definitions", "", `"source":"@-x"`)}},
	{"PUT users/*, GET users, GET users/*, DELETE users/*, GET permissions, PUT permissions/*/*", "alter cluster", nil, steps{
		api("PUT /api/users/@-new", `{"password":"only-for-this-row"}`), spread, api("GET /api/users", "", "@-new"), api("GET /api/users/@-new", "", "@-new"),
		fails(api("PUT /api/permissions/%2F/@-new", `{"configure":".*","write":".*","read":".*"}`), "ACLs"), fails(api("GET /api/permissions", ""), "ACLs"),
		api("DELETE /api/users/@-new", ""), missing("/api/users/@-new"),
	}},
	{"GET nodes, GET channels", "describe cluster", nil, steps{
		api("GET /api/nodes", "", `"name":"3"`), connected(everywhere(api("GET /api/channels", "", `"number":1`))),
	}},
	{"GET nodes/*, GET nodes/*/memory (newer)", "describe cluster", nil, steps{
		api("GET /api/nodes/3", "", `"name":"3"`), api("GET /api/nodes/3/memory", ""),
	}},
	{"GET connections/*, GET connections/*/channels, GET channels/*, GET vhosts/*/connections, GET vhosts/*/channels (newer)",
		"describe cluster", nil, steps{connected(readOwnConnection)}},
	{"GET bindings/*/e/*/q/*/*, GET bindings/*/e/*/e/*/* (newer)", "describe topic @; describe topic @-x; describe topic @-y", all(boundQueue, connected(bindExchange)), steps{
		soon(api("GET /api/bindings/%2F/e/@-y/e/@-x/~", "", "@-x")),
		api("GET /api/bindings/%2F/e/@-x/q/@/~", "", "@-x"), api("GET /api/bindings/%2F/e/@-y/e/@-x/~", "", "@-x"),
	}},
	{"GET permissions/*/*, GET users/*/permissions, GET vhosts/*/permissions (newer)", "", nil, steps{
		fails(api("GET /api/permissions/%2F/@", ""), "ACLs"), fails(api("GET /api/users/@/permissions", ""), "ACLs"), fails(api("GET /api/vhosts/%2F/permissions", ""), "ACLs"),
	}},
	{"GET cluster-name, GET vhost-limits/*, GET parameters/*, GET parameters/*/*, GET global-parameters, GET federation-links, GET shovels, GET federation-links/*, GET shovels/* (newer)", "", nil, steps{
		api("GET /api/cluster-name", "", "fanfold"), api("GET /api/vhost-limits/%2F", ""), api("GET /api/parameters/shovel", ""),
		api("GET /api/parameters/shovel/%2F", ""), api("GET /api/global-parameters", ""), api("GET /api/federation-links", ""), api("GET /api/shovels", ""),
		api("GET /api/federation-links/%2F", ""), api("GET /api/shovels/%2F", ""),
	}},
	{"GET connections, DELETE connections/*", "alter cluster", nil, steps{connected(closeOwnConnection)}},
	{"GET connections/username/*, DELETE connections/username/* (since 0.6)", "alter cluster", nil, steps{connected(closeConnectionsOfUser)}},
	{"GET whoami, GET feature-flags, GET parameters, GET vhost-limits", "", nil, steps{
		api("GET /api/whoami", "", "name"), api("GET /api/feature-flags", "", "stream_queue"), api("GET /api/parameters", ""), api("GET /api/vhost-limits", ""),
		fails(api("GET /api/connections", ""), "forbidden"), fails(api("GET /api/users", ""), "forbidden"), fails(api("GET /api/policies", ""), "forbidden"),
	}},
	passing("healthchecks/node", "health/checks/alarms", "health/checks/local-alarms", "health/checks/virtual-hosts"),
	passing("health/checks/is-in-service", "health/checks/ready-to-serve-clients", "health/checks/node-is-quorum-critical"),
	{"GET aliveness-test/*, GET health/checks/protocol-listener/*, GET health/checks/port-listener/*", "", nil, steps{
		api("GET /api/aliveness-test/%2F", "", `"ok"`), api("GET /api/health/checks/protocol-listener/amqps", "", `"ok"`),
		fails(api("GET /api/health/checks/port-listener/1", ""), "no active listener"),
	}},
}
