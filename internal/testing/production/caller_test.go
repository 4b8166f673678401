//go:build processes

package production

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

// caller is one run of a row: who calls, where, and what the earlier steps have left.
type caller struct {
	*cluster
	t    *testing.T
	ctx  context.Context
	name string // stands for @
	at   ports

	client         string // the program that command and library run
	user, password string
	key            accesskey.Key
	cookies        []*http.Cookie
	channel        *amqp.Channel

	answer       string            // of the last call
	values       map[string]string // stand for {NAME}
	mayBeRefused bool
}

// newCaller returns the administrator. The name depends only on the test, so a row that runs
// alone has its group in the same partition of the coordinators' topic.
func (cl *cluster) newCaller(t *testing.T, n *node) *caller {
	name := fmt.Sprintf("q%08x", crc32.ChecksumIEEE([]byte(t.Name())))
	c := &caller{cluster: cl, t: t, ctx: t.Context(), name: name, at: n.ports}
	c.values = map[string]string{"node": strconv.Itoa(n.id), "http": n.http}
	return c.administrator()
}

func (c *caller) administrator() *caller {
	a := *c
	a.client, a.user, a.password, a.key, a.cookies = c.program, "admin", adminPassword, c.adminKey, nil
	return &a
}

func (c *caller) connect(opts ...kgo.Opt) (*admin.Client, error) {
	login := admin.Security{TLS: c.tls, User: c.user, Password: c.password}
	return admin.Connect(c.ctx, admin.Options{Brokers: []string{c.at.kafka}, Timeout: patience, Version: "test", Security: login}, opts...)
}

// becomeUser creates a user with these rights and no others.
func (c *caller) becomeUser(rights string) error {
	user, password := "user"+c.name[1:], rand.Text() // without the row's name, which steps look for in answers
	if err := admin.CreateUser(c.ctx, c.admin, user, password); err != nil {
		return err
	}
	err := poll(func() (err error) { // the node that is asked may not know the user yet
		c.key, err = admin.CreateAccessKey(c.ctx, c.admin, user)
		return err
	})
	if err != nil {
		return err
	}
	c.user, c.password, c.values["user"] = user, password, user
	if strings.HasPrefix(rights, "--") { // what a role grants is part of the program under test
		return asAdmin(spread, command("acl add "+user+" "+rights))(c)
	}
	return c.grant(user, rights)
}

func (c *caller) grant(user, rights string) error {
	if rights == "" {
		return nil
	}
	var list []admin.ACLWords
	for right := range strings.SplitSeq(c.expand(rights), ";") {
		w := append(strings.Fields(right), "")
		list = append(list, admin.ACLWords{User: user, Operations: w[0], Type: w[1], Name: w[2]})
	}
	rules, err := admin.RulesOf(list)
	if err != nil {
		return err
	}
	return admin.CreateACLs(c.ctx, c.admin, rules)
}

// spread waits until all nodes know the metadata of this moment. Nodes apply it in order, so
// it adds a rule that affects nobody, and waits for that.
func spread(c *caller) error {
	marker := rand.Text()
	if err := c.grant("marker"+c.name[1:], "describe group "+marker); err != nil {
		return err
	}
	return poll(func() error {
		for _, n := range c.nodes {
			req := kmsg.NewPtrDescribeACLsRequest()
			req.ResourceType, req.ResourceName = kmsg.ACLResourceTypeGroup, &marker
			req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
			resp, err := req.RequestWith(c.ctx, c.admin.Broker(n.id))
			if err != nil {
				return err
			}
			if len(resp.Resources) == 0 {
				return fmt.Errorf("node %d does not have the newest ACL (error code %d)", n.id, resp.ErrorCode)
			}
		}
		return nil
	})
}

// removeAll keeps the cluster small. What it cannot remove disturbs no other row.
func (c *caller) removeAll() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	note := func(_ any, err error) {
		if err != nil {
			c.t.Logf("clean up: %v", err)
		}
	}
	groups, err := c.admin.Admin.ListGroups(ctx)
	note(nil, err)
	own := slices.DeleteFunc(groups.Groups(), func(name string) bool { return !strings.Contains(name, c.name) })
	note(c.admin.Admin.DeleteGroups(ctx, own...))
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.admin)
	if err != nil {
		note(nil, err)
		return
	}
	var topics []string
	for _, t := range metadata.Topics {
		if strings.Contains(*t.Topic, c.name) {
			topics = append(topics, *t.Topic)
		}
	}
	note(c.admin.Admin.DeleteTopics(ctx, topics...))
	ofUser, ofMarker := admin.EveryACL(), admin.EveryACL()
	ofUser.Principal, ofMarker.Principal = new("User:user"+c.name[1:]), new("User:marker"+c.name[1:])
	note(admin.DeleteACLs(ctx, c.admin, []acl.Filter{ofUser, ofMarker}))
}

func (c *caller) expand(text string) string {
	pairs := []string{"@", c.name}
	for name, value := range c.values {
		pairs = append(pairs, "{"+name+"}", value)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// form reads NAME=VALUE pairs that are separated by spaces.
func (c *caller) form(fields string) url.Values {
	form := url.Values{}
	for field := range strings.FieldsSeq(fields) {
		name, value, _ := strings.Cut(c.expand(field), "=")
		form.Add(name, value)
	}
	return form
}

// answered keeps the answer of a call, and compares it with the patterns that the package's comment describes.
func (c *caller) answered(call, answer string, err error, want []string) error {
	c.answer = answer
	if _, main, isPage := strings.Cut(answer, "<main"); isPage {
		answer = main
	}
	if err != nil {
		return fmt.Errorf("%s: %w\n%.1500s", c.expand(call), err, answer)
	}
	for _, w := range want {
		pattern, absent := strings.CutPrefix(c.expand(w), "!")
		re := regexp.MustCompile(pattern)
		match := re.FindStringSubmatch(answer)
		if (match == nil) != absent {
			return fmt.Errorf("%s: the answer does not fit %#q\n%.1500s", c.expand(call), c.expand(w), cmp.Or(re.FindString(answer), answer))
		}
		for i, value := range match {
			if name := re.SubexpNames()[i]; name != "" {
				c.values[name] = value
			}
		}
	}
	return nil
}
