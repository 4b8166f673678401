//go:build ci

package broker

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// dialAs connects as a user, as if it had logged in.
func dialAs(t testing.TB, s *Server, user string) *testClient {
	t.Helper()
	client := dial(t, s)
	eventually(t, "the connection of "+user, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		for c := range s.mu.conns {
			if c.nc.RemoteAddr().String() == client.nc.LocalAddr().String() {
				c.principal = principal.User(user)
				return true
			}
		}
		return false
	})
	return client
}

// aclBroker has an authorizer, the super user admin, and the topic "sample".
func aclBroker(t *testing.T, change func(*acl.Policy)) (*Server, *testNode) {
	node := newTestNode(t)
	node.topic("sample", 2, nil)
	node.topic("orders", 2, nil)
	node.static["group.initial.rebalance.delay.ms"] = "0"
	policy := &acl.Policy{SuperUsers: map[principal.Principal]bool{principal.User("admin"): true}}
	if change != nil {
		change(policy)
	}
	s := testServer(t, node, Config{Authorizer: policy})
	findGroup(t, dialAs(t, s, "admin"), "sample")
	findTransaction(t, dialAs(t, s, "admin"), "sample")
	return s, node
}

// allow adds a rule, such as allow(node, "alice", acl.Read, acl.Topic, "t"). A name that ends
// with * is a prefix.
func allow(node *testNode, user string, op acl.Operation, kind acl.ResourceType, name string) acl.Rule {
	return addRule(node, acl.Allow, user, op, kind, name)
}

func deny(node *testNode, user string, op acl.Operation, kind acl.ResourceType, name string) {
	addRule(node, acl.Deny, user, op, kind, name)
}

func addRule(node *testNode, permission acl.Permission, user string, op acl.Operation, kind acl.ResourceType, name string) acl.Rule {
	r := acl.Rule{Type: kind, Pattern: acl.Literal, Name: name, Principal: principal.User(user), Host: acl.Any, Operation: op, Permission: permission}
	if prefix, ok := strings.CutSuffix(name, "*"); ok && prefix != "" {
		r.Name, r.Pattern = prefix, acl.Prefixed
	}
	node.mustPropose(&cluster.CreateACLs{Rules: []acl.Rule{r}})
	return r
}

// refusedWith is what a client without rights gets for the sample of a key. It is nil if the
// key needs no right, or leaves out what the client may not know of.
func refusedWith(key, version int16) *kerr.Error {
	switch key {
	case 0, 1, 2, 3, 19, 20, 21, 23, 32, 33, 37, 44, 61:
		return kerr.TopicAuthorizationFailed
	case 8, 9, 10, 11, 12, 13, 14, 15, 42, 47, 68, 69, 76, 77, 78, 79, 90, 91, 92:
		return kerr.GroupAuthorizationFailed
	case 25, 26, 28, 65:
		return kerr.TransactionalIDAuthorizationFailed
	case 16, 18, 60, 66, 71, 72, 75:
		return nil
	case 24:
		if version < 4 { // later ones are from brokers
			return kerr.TransactionalIDAuthorizationFailed
		}
	case saslHandshakeKey, saslAuthenticateKey:
		return kerr.IllegalSaslState // as for everybody: this listener has no login
	case 35:
		if version < 3 {
			return nil // there is no field for it; no directory is shown
		}
	}
	return kerr.ClusterAuthorizationFailed
}

// Each key is asked by a client without rights, by one with all rights, and by a super user.
// The last two get what they get without an authorizer.
func TestEveryKeyForEveryPrincipal(t *testing.T) {
	for _, user := range []string{"nobody", "alice", "admin"} {
		s, node := aclBroker(t, nil)
		for _, kind := range []acl.ResourceType{acl.Topic, acl.Group, acl.TransactionalID} {
			allow(node, "alice", acl.All, kind, "*")
		}
		allow(node, "alice", acl.All, acl.Cluster, acl.ClusterName)
		for _, a := range apis {
			for version := a.min; version <= a.max; version++ {
				t.Run(fmt.Sprintf("%s/%s/%d", user, a.name, version), func(t *testing.T) {
					req := sampleRequest(t, a.key, version, node)
					req.SetVersion(version)
					c := dialAs(t, s, user)
					resp := c.receive(req, c.send(req))
					codes := append(errorsOf(resp), clusterErrors(resp)...)
					refused := refusedWith(a.key, version)
					if user == "nobody" && refused != nil {
						if len(codes) > 1 && codes[0] == 0 {
							codes = codes[1:] // of the whole answer
						}
						for _, code := range codes {
							if code != refused.Code && !(code == kerr.ClusterAuthorizationFailed.Code && a.key == 32) {
								t.Errorf("answered %v; want %v", kerr.ErrorForCode(code), refused)
							}
						}
						if len(codes) == 0 {
							t.Errorf("the answer %+v has no error", resp)
						}
						return
					}
					for _, code := range codes {
						if code != groupSampleError(a.key, version) && code != clusterSampleError(a.key) {
							t.Errorf("answered %v", kerr.ErrorForCode(code))
						}
						if code == kerr.SecurityDisabled.Code {
							t.Error("there is an authorizer")
						}
					}
				})
			}
		}
	}
}

// Who has no rights gets the same bytes for a topic and a group that exist, and for others
// with names of the same length. This holds for valid requests and for others.
func TestHiddenLooksLikeMissing(t *testing.T) {
	s, node := aclBroker(t, nil)
	id := node.Image().Topic("sample").ID
	admin := dialAs(t, s, "admin")
	wantCode(t, "commit", commit(admin, "sample", 1), nil)
	for _, a := range apis {
		for version := a.min; version <= a.max; version++ {
			req := sampleRequest(t, a.key, version, node)
			req.SetVersion(version)
			ask := func(missing bool) []byte {
				c := dialAs(t, s, "nobody")
				defer c.nc.Close() // all of them together would be above a limit of 1,024 open files
				frame, _ := c.encode(req)
				if missing {
					frame = bytes.ReplaceAll(frame, []byte("sample"), []byte("absent"))
				}
				c.write(frame)
				return bytes.ReplaceAll(c.frame(), []byte("absent"), []byte("sample"))
			}
			frame, _ := admin.encode(req)
			if bytes.Contains(frame, id[:]) || a.key == 71 || a.key == 72 {
				continue // ids cannot be guessed; and answers that always differ
			}
			if hidden, missing := ask(false), ask(true); !bytes.Equal(hidden, missing) {
				t.Errorf("%s version %d tells what exists:\n%q\n%q", a.name, version, hidden, missing)
			}
		}
	}
}

func metadataCode(t *testing.T, c *testClient, topic string) int16 {
	t.Helper()
	return c.ask(metadataOf(9, false, topic)).(*kmsg.MetadataResponse).Topics[0].ErrorCode
}

func fetchCode(t *testing.T, c *testClient, node *testNode, topic string) int16 {
	t.Helper()
	req := fetchRequest(12, node, topic, 0)
	req.MaxWaitMillis = 0
	return c.ask(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
}

func TestReadDeniedAllAllowed(t *testing.T) {
	s, node := aclBroker(t, nil)
	allow(node, "alice", acl.All, acl.Topic, "sample")
	deny(node, "alice", acl.Read, acl.Topic, "sample")
	c := dialAs(t, s, "alice")
	wantCode(t, "fetch", fetchCode(t, c, node, "sample"), kerr.TopicAuthorizationFailed)
	wantCode(t, "metadata", metadataCode(t, c, "sample"), nil)
}

func TestAllowEveryoneIfNoACLFound(t *testing.T) {
	s, node := aclBroker(t, func(p *acl.Policy) { p.AllowUncovered = true })
	node.topic("t", 1, nil)
	allow(node, "alice", acl.Read, acl.Topic, "t")
	c := dialAs(t, s, "bob")
	wantCode(t, "fetch of t", fetchCode(t, c, node, "t"), kerr.TopicAuthorizationFailed)
	wantCode(t, "fetch of another topic", fetchCode(t, c, node, "sample"), nil)
	wantCode(t, "fetch by alice", fetchCode(t, dialAs(t, s, "alice"), node, "t"), nil)
}

func TestReadRevokedWithinSession(t *testing.T) {
	s, node := aclBroker(t, nil)
	rule := allow(node, "alice", acl.Read, acl.Topic, "sam*")
	c := dialAs(t, s, "alice")
	req := fetchRequest(12, node, "sample", 0)
	req.SessionEpoch, req.MaxWaitMillis = epochInitial, 0
	first := c.ask(req).(*kmsg.FetchResponse)
	wantCode(t, "first fetch", first.Topics[0].Partitions[0].ErrorCode, nil)
	node.mustPropose(&cluster.DeleteACLs{Rules: []acl.Rule{rule}})
	next := fetchRequest(12, node, "sample")
	next.Topics, next.SessionID, next.SessionEpoch, next.MaxWaitMillis = nil, first.SessionID, 1, 0
	second := c.ask(next).(*kmsg.FetchResponse)
	if len(second.Topics) != 1 {
		t.Fatalf("answered %+v", second)
	}
	wantCode(t, "fetch after the right is gone", second.Topics[0].Partitions[0].ErrorCode, kerr.TopicAuthorizationFailed)
}

// A fetch that waits is not answered with records that came after its right was gone.
func TestReadRevokedWhileWaiting(t *testing.T) {
	s, node := aclBroker(t, nil)
	rule := allow(node, "alice", acl.Read, acl.Topic, "sample")
	c := dialAs(t, s, "alice")
	req := fetchRequest(12, node, "sample", 0)
	req.MaxWaitMillis = 10_000
	id := c.send(req)
	eventually(t, "waiting fetch", func() bool { return s.watched.Load() > 0 })
	node.mustPropose(&cluster.DeleteACLs{Rules: []acl.Rule{rule}})
	wantCode(t, "produce", producedPartition(t, dialAs(t, s, "admin").ask(produceRequest("sample", 0, -1, testBatch(t, "secret")))).ErrorCode, nil)
	p := c.receive(req, id).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if wantCode(t, "waiting fetch", p.ErrorCode, kerr.TopicAuthorizationFailed); len(p.RecordBatches) > 0 {
		t.Errorf("it got %d bytes", len(p.RecordBatches))
	}
}

// The default producers of Java and franz-go ask for a producer id first.
func TestWriteOnOneTopicIsEnoughToProduce(t *testing.T) {
	s, node := aclBroker(t, nil)
	node.topic("t", 1, nil)
	init := kmsg.NewPtrInitProducerIDRequest()
	wantCode(t, "producer id without rights", dialAs(t, s, "alice").ask(init).(*kmsg.InitProducerIDResponse).ErrorCode, kerr.ClusterAuthorizationFailed)
	allow(node, "alice", acl.Write, acl.Topic, "t")
	c := dialAs(t, s, "alice")
	wantCode(t, "producer id", c.ask(init).(*kmsg.InitProducerIDResponse).ErrorCode, nil)
	wantCode(t, "metadata", metadataCode(t, c, "t"), nil)
	wantCode(t, "produce", producedPartition(t, c.ask(produceRequest("t", 0, -1, testBatch(t, "a")))).ErrorCode, nil)
	wantCode(t, "produce elsewhere", producedPartition(t, c.ask(produceRequest("sample", 0, -1, testBatch(t, "a")))).ErrorCode, kerr.TopicAuthorizationFailed)
	bad := produceRequest("sample", 0, 7, testBatch(t, "a"))
	wantCode(t, "produce elsewhere with acks=7", producedPartition(t, c.ask(bad)).ErrorCode, kerr.TopicAuthorizationFailed)
}

func TestCreateExistingTopicWithoutRights(t *testing.T) {
	s, node := aclBroker(t, nil)
	create := func(user, topic string) kmsg.CreateTopicsResponseTopic {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version, req.TimeoutMillis = 7, 1000
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}}
		return dialAs(t, s, user).ask(req).(*kmsg.CreateTopicsResponse).Topics[0]
	}
	wantCode(t, "existing topic", create("alice", "sample").ErrorCode, kerr.TopicAuthorizationFailed)
	allow(node, "alice", acl.Create, acl.Topic, "my-*")
	wantCode(t, "another's name", create("alice", "new").ErrorCode, kerr.TopicAuthorizationFailed)
	made := create("alice", "my-own")
	wantCode(t, "a name with the prefix", made.ErrorCode, nil)
	if made.ConfigErrorCode != kerr.TopicAuthorizationFailed.Code || made.Configs != nil || made.NumPartitions != -1 {
		t.Errorf("the configs are shown: %+v", made)
	}
	allow(node, "alice", acl.DescribeConfigs, acl.Topic, "my-*")
	if made := create("alice", "my-other"); made.ConfigErrorCode != 0 || len(made.Configs) == 0 || made.NumPartitions != 1 {
		t.Errorf("the configs are hidden: %+v", made)
	}
}

func TestMetadataHidesTopics(t *testing.T) {
	s, node := aclBroker(t, nil)
	node.topic("seen", 1, nil)
	allow(node, "alice", acl.Describe, acl.Topic, "seen")
	allow(node, "alice", acl.Describe, acl.Topic, "may-be-seen")
	c := dialAs(t, s, "alice")
	all := kmsg.NewPtrMetadataRequest()
	all.Version, all.IncludeTopicAuthorizedOperations = 9, true
	resp := c.ask(all).(*kmsg.MetadataResponse)
	if len(resp.Topics) != 1 || *resp.Topics[0].Topic != "seen" || resp.Topics[0].AuthorizedOperations != 1<<acl.Describe {
		t.Errorf("all topics are %+v", resp.Topics)
	}
	for _, name := range []string{"sample", "absent"} {
		got := c.ask(metadataOf(9, true, name)).(*kmsg.MetadataResponse).Topics[0]
		if wantCode(t, name, got.ErrorCode, kerr.TopicAuthorizationFailed); got.TopicID != [16]byte{} || len(got.Partitions) > 0 {
			t.Errorf("%s: answered %+v", name, got)
		}
	}
	wantCode(t, "a topic that would be created", c.ask(metadataOf(9, true, "may-be-seen")).(*kmsg.MetadataResponse).Topics[0].ErrorCode, kerr.TopicAuthorizationFailed)
	if node.Image().Topic("may-be-seen") != nil {
		t.Error("the topic was created")
	}
	byID := kmsg.NewPtrMetadataRequest()
	byID.Version, byID.Topics = 12, []kmsg.MetadataRequestTopic{{TopicID: node.Image().Topic("sample").ID}}
	if got := c.ask(byID).(*kmsg.MetadataResponse).Topics[0]; got.ErrorCode != kerr.TopicAuthorizationFailed.Code || got.Topic != nil {
		t.Errorf("by id: answered %+v", got)
	}
}

// The rules of Kafka for broker configs were once checked after the request was: its errors
// told what a config was.
func TestBadConfigWithoutRights(t *testing.T) {
	s, _ := aclBroker(t, nil)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "77",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "log.cleaner.threads", Value: kmsg.StringPtr("many")}}}}
	got := dialAs(t, s, "alice").ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	wantCode(t, "alter a broker's config", got.ErrorCode, kerr.ClusterAuthorizationFailed)
	if got.ErrorMessage == nil || strings.Contains(*got.ErrorMessage, "cleaner") || strings.Contains(*got.ErrorMessage, "77") {
		t.Errorf("the message says more: %v", got.ErrorMessage)
	}
}

// A group's members are hidden from those who may not know their topics.
func TestGroupsOfHiddenTopics(t *testing.T) {
	s, node := aclBroker(t, nil)
	allow(node, "alice", acl.Describe, acl.Group, "sample")
	allow(node, "bob", acl.Read, acl.Group, "*")
	c := dialAs(t, s, "alice")
	wantCode(t, "commit", commit(dialAs(t, s, "admin"), "sample", 1), nil)
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Version, fetch.Groups = 9, []kmsg.OffsetFetchRequestGroup{{Group: "sample", MemberEpoch: -1}, {Group: "other", MemberEpoch: -1}}
	resp := c.ask(fetch).(*kmsg.OffsetFetchResponse)
	if len(resp.Groups) != 2 || len(resp.Groups[0].Topics) != 0 || resp.Groups[0].ErrorCode != 0 || resp.Groups[1].ErrorCode != kerr.GroupAuthorizationFailed.Code {
		t.Errorf("offsets: %+v", resp.Groups)
	}
	list := c.ask(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse)
	if len(list.Groups) != 1 || list.Groups[0].Group != "sample" {
		t.Errorf("groups: %+v", list.Groups)
	}
	beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	beat.Version, beat.Group, beat.MemberID, beat.RebalanceTimeoutMillis = 1, "new", "m", 30_000
	beat.SubscribedTopicNames, beat.Topics = []string{"sample"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	wantCode(t, "join with a hidden topic", dialAs(t, s, "bob").ask(beat).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode, kerr.TopicAuthorizationFailed)
}

// ACLs are created, found and deleted by clients, and count at once.
func TestACLRequests(t *testing.T) {
	s, node := aclBroker(t, nil)
	admin := dialAs(t, s, "admin")
	creation := func(name, host string) kmsg.CreateACLsRequestCreation {
		c := kmsg.NewCreateACLsRequestCreation()
		c.ResourceType, c.ResourceName, c.Principal, c.Host, c.Operation, c.PermissionType = acl.Topic, name, "User:alice", host, acl.Read, acl.Allow
		return c
	}
	create := kmsg.NewPtrCreateACLsRequest()
	create.Version = 3
	create.Creations = []kmsg.CreateACLsRequestCreation{creation("sample", "*"), creation("sample", "0:0:0:0:0:0:0:1"), creation("", "*"), creation("sample", "*"), creation("sample", "example.com")}
	var codes []int16
	for _, r := range admin.ask(create).(*kmsg.CreateACLsResponse).Results {
		codes = append(codes, r.ErrorCode)
	}
	if want := []int16{0, 0, kerr.InvalidRequest.Code, 0, kerr.InvalidRequest.Code}; !slices.Equal(codes, want) {
		t.Errorf("created with %v; want %v", codes, want)
	}
	wantCode(t, "fetch", fetchCode(t, dialAs(t, s, "alice"), node, "sample"), nil)
	find := kmsg.NewPtrDescribeACLsRequest()
	find.Version, find.ResourceType, find.ResourcePatternType = 3, acl.Topic, acl.Match
	find.ResourceName, find.Operation, find.PermissionType = kmsg.StringPtr("sample"), kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	if found := admin.ask(find).(*kmsg.DescribeACLsResponse).Resources; len(found) != 1 || len(found[0].ACLs) != 2 || found[0].ACLs[0].Principal != "User:alice" {
		t.Errorf("found %+v", found)
	}
	remove := kmsg.NewPtrDeleteACLsRequest()
	remove.Version = 3
	filter := kmsg.NewDeleteACLsRequestFilter()
	filter.ResourceType, filter.ResourcePatternType, filter.Operation, filter.PermissionType = acl.Topic, acl.AnyPattern, acl.Read, acl.Allow
	remove.Filters = []kmsg.DeleteACLsRequestFilter{filter, {}}
	deleted := admin.ask(remove).(*kmsg.DeleteACLsResponse).Results
	if len(deleted) != 2 || len(deleted[0].MatchingACLs) != 2 || deleted[1].ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("deleted %+v", deleted)
	}
	wantCode(t, "fetch afterwards", fetchCode(t, dialAs(t, s, "alice"), node, "sample"), kerr.TopicAuthorizationFailed)
}

// The table has every key that Kafka's clients may send and that Fanfold serves.
func TestNeedsCoverEveryKey(t *testing.T) {
	for _, a := range apis {
		if a.needs == nil {
			t.Errorf("%s has no row", a.name)
		}
	}
	for key, all := range needs {
		if kmsg.RequestForKey(key) == nil {
			t.Errorf("there is no key %d", key)
		}
		for _, n := range all {
			if n.check == nil {
				t.Errorf("key %d has an empty need", key)
			}
		}
	}
}

// A user who may not describe a transactional id must not take its transaction for a hanging one,
// and cannot end it in one of its partitions.
func TestHiddenTransactionDoesNotHang(t *testing.T) {
	s, node := aclBroker(t, nil)
	node.topic("t", 2, nil)
	allow(node, "ops", acl.Alter, acl.Cluster, "kafka-cluster")
	admin, ops := dialAs(t, s, "admin"), dialAs(t, s, "ops")
	findTransaction(t, admin, "payments")
	eventually(t, "all coordinators take requests", func() bool { return !s.transactions.Loading() })
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = ptr("payments"), 60_000
	p := ask[*kmsg.InitProducerIDResponse](admin, 4, init)
	added := admin.ask(requestsIn(p.ProducerID, p.ProducerEpoch)["AddPartitionsToTxn"]).(*kmsg.AddPartitionsToTxnResponse)
	wantCode(t, "AddPartitionsToTxn", added.Topics[0].Partitions[0].ErrorCode, nil)

	for _, c := range []struct {
		what      string
		producers []int64
		pattern   *string
		want      *kerr.Error
	}{
		{"all", nil, nil, nil},
		{"its producer", []int64{p.ProducerID}, nil, kerr.TransactionalIDAuthorizationFailed},
		{"another producer", []int64{p.ProducerID + 1}, nil, nil},
		{"its producer and a guess of its name", []int64{p.ProducerID}, ptr("pay.*"), nil},
	} {
		list := kmsg.NewPtrListTransactionsRequest()
		list.ProducerIDFilters, list.TransactionalIDPattern = c.producers, c.pattern
		resp := ask[*kmsg.ListTransactionsResponse](ops, 2, list)
		if wantCode(t, "a list of "+c.what, resp.ErrorCode, c.want); len(resp.TransactionStates) > 0 {
			t.Errorf("a list of %s shows %+v", c.what, resp.TransactionStates)
		}
	}
	abort := func(producer int64, partition int32) int16 {
		req := &kmsg.WriteTxnMarkersRequest{Version: 2, Markers: []kmsg.WriteTxnMarkersRequestMarker{{
			ProducerID: producer, ProducerEpoch: p.ProducerEpoch,
			Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{partition}}},
		}}}
		return ops.ask(req).(*kmsg.WriteTxnMarkersResponse).Markers[0].Topics[0].Partitions[0].ErrorCode
	}
	wantCode(t, "a marker for the open transaction", abort(p.ProducerID, 0), kerr.InvalidTxnState)
	// These reach the test's replicas, which take no markers.
	wantCode(t, "a marker for another partition", abort(p.ProducerID, 1), kerr.UnsupportedVersion)
	wantCode(t, "a marker for another producer", abort(p.ProducerID+1, 0), kerr.UnsupportedVersion)
}
