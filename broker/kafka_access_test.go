//go:build ci

package broker

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// kafkaAccess is what Apache Kafka answers to clients with different rights. TestAccess in interop
// compares Fanfold with Apache Kafka, and writes it with FANFOLD_REWRITE.
type kafkaAccess struct {
	People map[string][]struct {
		Kind kmsg.ACLResourceType
		Name string // with a * at its end it is a prefix
		Op   kmsg.ACLOperation
		Deny bool
	}
	Requests []struct {
		Key, Version int16
		Topic        string // that it is about
		Body         string // hexadecimal
		Answers      map[string][]string
	}
}

func readKafkaAccess(t *testing.T) (table kafkaAccess) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "access.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &table))
	return table
}

// Everybody is refused, shown and not shown the same as by Apache Kafka, for each key, about a topic
// that exists and about one that does not.
func TestAccessAsKafka(t *testing.T) {
	table := readKafkaAccess(t)
	node := newTestNode(t)
	node.topic("seen", 1, nil)
	node.static["group.initial.rebalance.delay.ms"] = "0"
	s := testServer(t, node, Config{Authorizer: &acl.Policy{SuperUsers: map[principal.Principal]bool{principal.User("admin"): true}}})
	admin := dialAs(t, s, "admin")
	findGroup(t, admin, "g")
	findTransaction(t, admin, "g")
	offset := commitOf("g", 0)
	offset.Topics[0].Topic, offset.Topics[0].Partitions[0].Partition = "seen", 0
	wantCode(t, "commit", admin.ask(offset).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, nil)
	clients := map[string]*testClient{}
	for name, rules := range table.People {
		for _, r := range rules {
			permission := acl.Allow
			if r.Deny {
				permission = acl.Deny
			}
			addRule(node, permission, name, acl.Operation(r.Op), acl.ResourceType(r.Kind), r.Name)
		}
		clients[name] = dialAs(t, s, name)
		must(t, clients[name].nc.SetDeadline(time.Now().Add(2*time.Minute)))
	}
	for _, r := range table.Requests {
		body, err := hex.DecodeString(r.Body)
		must(t, err)
		req := kmsg.RequestForKey(r.Key)
		req.SetVersion(r.Version)
		must(t, req.ReadFrom(body))
		for answer, names := range r.Answers {
			for _, name := range names {
				if got := strings.Join(accessVerdicts(clients[name].ask(req)), "; "); got != answer {
					t.Errorf("%s, topic %s, as %s:\n Kafka   %s\n Fanfold %s", kmsg.NameForKey(r.Key), r.Topic, name, answer, got)
				}
			}
		}
	}
}

// Every key that needs rights is in the table.
func TestAccessOfEveryKeyIsKnown(t *testing.T) {
	asked := map[int16]bool{}
	for _, r := range readKafkaAccess(t).Requests {
		asked[r.Key] = true
	}
	for _, a := range apis {
		if len(a.needs) > 0 && !asked[a.key] {
			t.Errorf("%s needs rights, and the table does not have it", a.name)
		}
	}
}

var accessCodes = map[int64]string{
	int64(kerr.TopicAuthorizationFailed.Code): "topic refused", int64(kerr.GroupAuthorizationFailed.Code): "group refused",
	int64(kerr.ClusterAuthorizationFailed.Code): "cluster refused", int64(kerr.TransactionalIDAuthorizationFailed.Code): "id refused",
}

// accessVerdicts are what of an answer was refused, which operations are allowed, and what it names:
// the same as verdicts in interop, which the table was made with.
func accessVerdicts(resp kmsg.Response) []string {
	found := map[string]bool{}
	v := reflect.ValueOf(resp).Elem()
	if code := v.FieldByName("ErrorCode"); code.IsValid() && accessCodes[code.Int()] != "" {
		return []string{"all: " + accessCodes[code.Int()]}
	}
	accessVerdictsIn(v, "", found)
	maps.DeleteFunc(found, func(text string, _ bool) bool {
		return strings.Contains(text, " __") || strings.HasPrefix(text, "AuthorizedOperations absent")
	})
	return slices.Sorted(maps.Keys(found))
}

func accessVerdictsIn(v reflect.Value, at string, found map[string]bool) {
	for _, name := range []string{"Topic", "Group", "GroupID", "ResourceName", "Key", "TransactionalID"} {
		if f := reflect.Indirect(v.FieldByName(name)); f.IsValid() && f.String() != "" {
			at += " " + f.String()
		}
	}
	for _, name := range []string{"ErrorCode", "ConfigErrorCode"} {
		f := v.FieldByName(name)
		if !f.IsValid() {
			continue
		}
		text := accessCodes[f.Int()]
		if text == "" && at != "" {
			text = "passed"
		}
		if text != "" {
			found[name+at+": "+text] = true
		}
		if text != "" && text != "passed" && name == "ErrorCode" {
			return
		}
	}
	for i := range v.NumField() {
		f, name := v.Field(i), v.Type().Field(i).Name
		switch {
		case strings.HasSuffix(name, "AuthorizedOperations"):
			found[fmt.Sprintf("%s%s: %d", name, at, f.Int())] = true
		case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct && name != "Configs" && name != "Brokers":
			for j := range f.Len() {
				accessVerdictsIn(f.Index(j), at, found)
			}
		}
	}
}
