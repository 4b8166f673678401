package interop

import (
	"fmt"
	"maps"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// aclTool is the class of Kafka's kafka-acls.sh.
const aclTool = "org.apache.kafka.tools.AclCommand"

// withACLs turns on the authorizer. Until there are rules, everybody may make some.
var withACLs = map[string]string{
	"group.initial.rebalance.delay.ms": "0",
	"authorizer.class.name":            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	"allow.everyone.if.no.acl.found":   "true",
	"super.users":                      "User:nobody",
}

// aclsArea asks for and about ACLs where there is no authorizer.
func aclsArea(p *pair) {
	p.each("describe", 1, 3, func(*side, int16) kmsg.Request { return describeACLs() })
	p.each("create", 1, 3, func(*side, int16) kmsg.Request {
		return createACLs(rule{kmsg.ACLResourceTypeTopic, "t", kmsg.ACLOperationRead, false}.from("*"))
	})
	p.each("delete", 1, 3, func(*side, int16) kmsg.Request { return deleteACLs() })
}

// quotasArea sets quotas and asks for them.
func quotasArea(p *pair) {
	alter := func(key string, value float64, names ...string) func(*side, int16) kmsg.Request {
		return func(*side, int16) kmsg.Request {
			req := kmsg.NewPtrAlterClientQuotasRequest()
			entry := kmsg.AlterClientQuotasRequestEntry{Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value, Remove: value == 0}}}
			for i := 0; i < len(names); i += 2 {
				part := kmsg.AlterClientQuotasRequestEntryEntity{Type: names[i], Name: &names[i+1]}
				if names[i+1] == "" {
					part.Name = nil
				}
				entry.Entity = append(entry.Entity, part)
			}
			req.Entries = append(req.Entries, entry)
			return req
		}
	}
	p.each("set", 0, 1, alter("producer_byte_rate", 1e9, "user", "alice"))
	p.each("set for a client", 0, 1, alter("consumer_byte_rate", 1e9, "user", "alice", "client-id", ""))
	p.each("set for an address", 0, 1, alter("connection_creation_rate", 1000, "ip", "10.0.0.1"))
	p.each("below zero", 0, 1, alter("producer_byte_rate", -1, "user", "alice"))
	p.each("of no kind", 0, 1, alter("no_such_rate", 1, "user", "alice"))
	p.each("of an unknown type", 0, 1, alter("producer_byte_rate", 1, "planet", "mars"))
	p.each("user and address", 0, 1, alter("producer_byte_rate", 1, "user", "alice", "ip", "10.0.0.1"))
	for kind := range kmsg.QuotasMatchType(3) {
		p.each(fmt.Sprintf("match %d", kind), 0, 1, func(*side, int16) kmsg.Request {
			req := kmsg.NewPtrDescribeClientQuotasRequest()
			req.Components = []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", MatchType: kind}}
			if kind == 0 {
				req.Components[0].Match = kmsg.StringPtr("alice")
			}
			req.Strict = kind == 0
			return req
		})
	}
	p.each("remove", 0, 1, alter("producer_byte_rate", 0, "user", "alice"))
}

func describeACLs() *kmsg.DescribeACLsRequest {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	return req
}

func createACLs(creations ...kmsg.CreateACLsRequestCreation) *kmsg.CreateACLsRequest {
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = creations
	return req
}

// deleteACLs selects no rule.
func deleteACLs() *kmsg.DeleteACLsRequest {
	req := kmsg.NewPtrDeleteACLsRequest()
	f := kmsg.NewDeleteACLsRequestFilter()
	f.ResourceType, f.ResourceName, f.Operation, f.PermissionType = kmsg.ACLResourceTypeTopic, kmsg.StringPtr("none"), kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	req.Filters = append(req.Filters, f)
	return req
}

// rule is an ACL. A name that ends with * is a prefix.
type rule struct {
	kind kmsg.ACLResourceType
	name string
	op   kmsg.ACLOperation
	deny bool
}

// from makes the rule count for clients from one address.
func (r rule) from(host string) kmsg.CreateACLsRequestCreation {
	c := kmsg.NewCreateACLsRequestCreation()
	c.ResourceType, c.ResourceName, c.Operation, c.PermissionType = r.kind, r.name, r.op, kmsg.ACLPermissionTypeAllow
	if prefix, ok := strings.CutSuffix(r.name, "*"); ok && prefix != "" {
		c.ResourceName, c.ResourcePatternType = prefix, kmsg.ACLResourcePatternTypePrefixed
	}
	if r.deny {
		c.PermissionType = kmsg.ACLPermissionTypeDeny
	}
	c.Principal, c.Host = "User:*", host
	return c
}

const (
	onTopic   = kmsg.ACLResourceTypeTopic
	onGroup   = kmsg.ACLResourceTypeGroup
	onID      = kmsg.ACLResourceTypeTransactionalId
	onCluster = kmsg.ACLResourceTypeCluster
	ofCluster = "kafka-cluster"
)

// people are clients with different rights. There is no login, so each has a loopback address
// of its own, and the rules are for that.
var people = map[string][]rule{
	"nobody":            nil,
	"reader":            {{onTopic, "seen", kmsg.ACLOperationRead, false}, {onGroup, "g", kmsg.ACLOperationRead, false}},
	"writer":            {{onTopic, "see*", kmsg.ACLOperationWrite, false}},
	"describer":         {{onTopic, "*", kmsg.ACLOperationDescribe, false}, {onGroup, "*", kmsg.ACLOperationDescribe, false}},
	"all but read":      {{onTopic, "seen", kmsg.ACLOperationAll, false}, {onTopic, "se*", kmsg.ACLOperationRead, true}},
	"describe denied":   {{onTopic, "seen", kmsg.ACLOperationRead, false}, {onTopic, "seen", kmsg.ACLOperationDescribe, true}},
	"deleter":           {{onTopic, "*", kmsg.ACLOperationDelete, false}, {onGroup, "*", kmsg.ACLOperationDelete, false}},
	"alterer":           {{onTopic, "*", kmsg.ACLOperationAlter, false}, {onTopic, "*", kmsg.ACLOperationAlterConfigs, false}},
	"creator":           {{onTopic, "seen", kmsg.ACLOperationCreate, false}},
	"cluster describer": {{onCluster, ofCluster, kmsg.ACLOperationDescribe, false}, {onCluster, ofCluster, kmsg.ACLOperationDescribeConfigs, false}},
	"cluster alterer":   {{onCluster, ofCluster, kmsg.ACLOperationAlter, false}, {onCluster, ofCluster, kmsg.ACLOperationAlterConfigs, false}},
	"cluster creator":   {{onCluster, ofCluster, kmsg.ACLOperationCreate, false}},
	"a broker":          {{onCluster, ofCluster, kmsg.ACLOperationClusterAction, false}},
	"transactor": {
		{onID, "g", kmsg.ACLOperationWrite, false}, {onTopic, "seen", kmsg.ACLOperationWrite, false}, {onGroup, "g", kmsg.ACLOperationRead, false},
	},
	"transaction reader":     {{onID, "g", kmsg.ACLOperationDescribe, false}, {onTopic, "seen", kmsg.ACLOperationDescribe, false}},
	"transactions, no topic": {{onID, "*", kmsg.ACLOperationAll, false}},
	"idempotent":             {{onCluster, ofCluster, kmsg.ACLOperationIdempotentWrite, false}},
	"owner":                  {{onTopic, "*", kmsg.ACLOperationAll, false}, {onGroup, "*", kmsg.ACLOperationAll, false}, {onID, "*", kmsg.ACLOperationAll, false}, {onCluster, ofCluster, kmsg.ACLOperationAll, false}},
}

// TestAccess sends each request as people with different rights, for a topic that exists and
// for one that does not, to Fanfold and to Apache Kafka with the same rules. Both must refuse
// and show the same. Like TestDifferential it needs Apache Kafka, and runs in long runs only. What
// Kafka answers is stored, so that the tests of package broker can do without it: see accessTable.
func TestAccess(t *testing.T) {
	if !suite.full {
		t.Skip("compares with Apache Kafka: in long runs only (run.sh --long)")
	}
	p := startPairWith(t, withACLs)
	p.area = "Access"
	p.topic("seen", 1)
	p.awaitTransactions()
	var creations []kmsg.CreateACLsRequestCreation
	hosts := map[string]string{}
	for i, name := range slices.Sorted(maps.Keys(people)) {
		hosts[name] = fmt.Sprintf("127.0.0.%d", 10+i)
		for _, r := range people[name] {
			creations = append(creations, r.from(hosts[name]))
		}
	}
	for _, kind := range []kmsg.ACLResourceType{onTopic, onGroup, onID} {
		creations = append([]kmsg.CreateACLsRequestCreation{rule{kind, "*", kmsg.ACLOperationAll, false}.from("127.0.0.1")}, creations...)
	}
	creations = append([]kmsg.CreateACLsRequestCreation{rule{onCluster, ofCluster, kmsg.ACLOperationAll, false}.from("127.0.0.1")}, creations...)
	for _, s := range []*side{p.kafka, p.fanfold} {
		s.wire.mustCommit(t, "g", "seen")
		if _, err := s.begin("g", "seen", 600_000); err != nil { // a transaction to look at
			t.Fatalf("%s: %v", s.name, err)
		}
		s.wire.mustCreate(t, creations)
	}
	table := newAccessTable()
	for _, name := range slices.Sorted(maps.Keys(people)) {
		t.Run(name, func(t *testing.T) {
			for _, topic := range []string{"seen", "absent"} {
				comparePerson(t, p, hosts[name], topic, func(at int, req kmsg.Request, answer []string) { table.add(at, req, topic, name, answer) })
			}
		})
	}
	if !t.Failed() {
		table.hold(t)
	}
}

func comparePerson(t *testing.T, p *pair, host, topic string, kafka func(at int, req kmsg.Request, answer []string)) {
	t.Helper()
	wires := map[*side]*wire{}
	for _, s := range []*side{p.kafka, p.fanfold} {
		wires[s] = newWire(s.broker.Addr)
		wires[s].from = host
		defer wires[s].close()
	}
	fanfolds := accessRequests(p.fanfold, topic)
	for i, kafkas := range accessRequests(p.kafka, topic) {
		k, kafkaErr := wires[p.kafka].ask(kafkas)
		f, fanfoldErr := wires[p.fanfold].ask(fanfolds[i])
		name := kmsg.NameForKey(kafkas.Key())
		if kafkaErr != nil || fanfoldErr != nil {
			t.Errorf("%s %s: Kafka %v, Fanfold %v", name, topic, kafkaErr, fanfoldErr)
			continue
		}
		kafka(i, fanfolds[i], verdicts(k))
		if a, b := verdicts(k), verdicts(f); !slices.Equal(a, b) {
			t.Errorf("%s, topic %s:\n Kafka   %v\n Fanfold %v", name, topic, a, b)
		}
	}
}

var authorizationCodes = map[int64]string{
	int64(kerr.TopicAuthorizationFailed.Code): "topic refused", int64(kerr.GroupAuthorizationFailed.Code): "group refused",
	int64(kerr.ClusterAuthorizationFailed.Code): "cluster refused", int64(kerr.TransactionalIDAuthorizationFailed.Code): "id refused",
}

// verdicts are what of an answer was refused, which operations are allowed, and which topics
// and groups it names. If something is refused, its parts say nothing. What clients may do with
// absent topics only Kafka tells, and the brokers make their own topics at different times.
func verdicts(resp kmsg.Response) []string {
	found := map[string]bool{}
	v := reflect.ValueOf(resp).Elem()
	if code := v.FieldByName("ErrorCode"); code.IsValid() && authorizationCodes[code.Int()] != "" {
		return []string{"all: " + authorizationCodes[code.Int()]}
	}
	verdictsIn(v, "", found)
	maps.DeleteFunc(found, func(text string, _ bool) bool {
		return strings.Contains(text, " __") || strings.HasPrefix(text, "AuthorizedOperations absent")
	})
	return slices.Sorted(maps.Keys(found))
}

func verdictsIn(v reflect.Value, at string, found map[string]bool) {
	for _, name := range []string{"Topic", "Group", "GroupID", "ResourceName", "Key", "TransactionalID"} {
		if f := reflect.Indirect(v.FieldByName(name)); f.IsValid() && f.String() != "" {
			at += " " + f.String()
		}
	}
	for _, name := range []string{"ErrorCode", "ConfigErrorCode"} {
		if f := v.FieldByName(name); f.IsValid() {
			if text := authorizationCodes[f.Int()]; text != "" {
				found[name+at+": "+text] = true
				if name == "ErrorCode" {
					return
				}
			} else if at != "" {
				found[name+at+": passed"] = true
			}
		}
	}
	for i := range v.NumField() {
		f, name := v.Field(i), v.Type().Field(i).Name
		switch {
		case strings.HasSuffix(name, "AuthorizedOperations"):
			found[fmt.Sprintf("%s%s: %d", name, at, f.Int())] = true
		case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct && name != "Configs" && name != "Brokers":
			for j := range f.Len() {
				verdictsIn(f.Index(j), at, found)
			}
		}
	}
}

func (w *wire) mustCreate(t *testing.T, creations []kmsg.CreateACLsRequestCreation) {
	t.Helper()
	req := createACLs(creations...)
	req.Version = 3
	resp, err := w.ask(req)
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range resp.(*kmsg.CreateACLsResponse).Results {
		if r.ErrorCode != 0 {
			t.Fatalf("%+v: %s", creations[i], codeName(r.ErrorCode))
		}
	}
}

// mustCommit makes a group with an offset.
func (w *wire) mustCommit(t *testing.T, group, topic string) {
	t.Helper()
	commit := func() error {
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Version, req.Group, req.Generation = 8, group, -1
		part := kmsg.NewOffsetCommitRequestTopicPartition()
		req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{part}}}
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.Version, find.CoordinatorKeys = 4, []string{group}
		if _, err := w.ask(find); err != nil {
			return err
		}
		resp, err := w.ask(req)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
	}
	deadline := time.Now().Add(2 * time.Minute) // the broker has to make its topic of offsets first
	for err := commit(); err != nil; err = commit() {
		if time.Now().After(deadline) {
			t.Fatalf("commit an offset: %v", err)
		}
		<-time.After(50 * time.Millisecond)
	}
}

// testACLTool adds, lists and removes rules with Kafka's tool.
func testACLTool(t *testing.T) {
	k := toolsWith(t, map[string]string{"authorizer.class.name": withACLs["authorizer.class.name"], "super.users": "User:ANONYMOUS"})
	k.want(k.run("", aclTool, "--add", "--allow-principal", "User:alice", "--allow-host", "127.0.0.1", "--producer", "--topic", "of-acls"), `(?s)User:alice.*WRITE`)
	k.run("", aclTool, "--add", "--deny-principal", "User:bob", "--operation", "All", "--topic", "of-", "--resource-pattern-type", "prefixed")
	list := k.run("", aclTool, "--list", "--topic", "of-acls", "--resource-pattern-type", "match")
	k.want(list, `principal=User:alice, host=127\.0\.0\.1, operation=(WRITE|CREATE|DESCRIBE), permissionType=ALLOW`)
	k.want(list, `principal=User:bob, host=\*, operation=ALL, permissionType=DENY`)
	k.run("", aclTool, "--remove", "--force", "--topic", "of-acls", "--resource-pattern-type", "match")
	if left := k.run("", aclTool, "--list"); regexp.MustCompile(`User:(alice|bob)`).MatchString(left) {
		t.Errorf("these are left:\n%s", left)
	}
}

// configTool is the class of Kafka's kafka-configs.sh.
const configTool = "kafka.admin.ConfigCommand"

// testConfigTool changes and shows configs, users and quotas with Kafka's tool.
func testConfigTool(t *testing.T) {
	k := toolsOf(t)
	topic := newTopic(t, k.b, "of-configs", 1)
	change := func(kind, name, configs string) {
		t.Helper()
		k.want(k.run("", configTool, "--alter", "--entity-type", kind, "--entity-name", name, "--add-config", configs), "Completed updating")
	}
	show := func(kind, name string) string {
		t.Helper()
		return k.run("", configTool, "--describe", "--entity-type", kind, "--entity-name", name)
	}
	change("topics", topic, "retention.ms=3600000,cleanup.policy=[compact,delete]")
	k.want(show("topics", topic), `(?s)cleanup\.policy=compact,delete.*retention\.ms=3600000`)
	change("users", "alice", "SCRAM-SHA-256=[iterations=8192,password=secret]")
	change("users", "alice", "SCRAM-SHA-512=[password=secret]")
	change("users", "alice", "producer_byte_rate=1048576,request_percentage=50")
	k.want(show("users", "alice"), `(?s)producer_byte_rate=1048576.*SCRAM-SHA-256=iterations=8192.*SCRAM-SHA-512=iterations=4096`)
	k.run("", configTool, "--alter", "--entity-type", "users", "--entity-name", "alice", "--delete-config", "SCRAM-SHA-256")
	if left := show("users", "alice"); strings.Contains(left, "SHA-256") {
		t.Errorf("these are left:\n%s", left)
	}
	k.want(k.run("", configTool, "--describe", "--entity-type", "brokers", "--all", "--entity-name", "1"), "num.partitions=")
}

// localAddress returns the address that a connection comes from.
func localAddress(host string) net.Addr {
	if host == "" {
		return nil
	}
	return &net.TCPAddr{IP: net.ParseIP(host)}
}
