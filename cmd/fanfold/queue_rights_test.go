//go:build processes

package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/client"
)

// securedServer is a broker that was started with --secure.
type securedServer struct {
	*server
	test     *testing.T
	password string // the file with the password that all users have
}

func newSecuredServer(t *testing.T, users []string, args ...string) *securedServer {
	t.Helper()
	s := &securedServer{test: t, password: password(t, "secret")}
	s.server = newServer(t, append([]string{"--secure", "--admin-password-file", s.password}, args...)...)
	s.start()
	for _, user := range users {
		succeed(t, "secret", s.as("admin", "user create "+user)...)
	}
	return s
}

// as returns the arguments of a command that logs in as a user.
func (s *securedServer) as(user, command string) []string {
	return append(strings.Fields(command), "--brokers", s.address, "--login", user, "--password-file", s.password, "--tls-ca", s.authority())
}

func (s *securedServer) authority() string { return filepath.Join(s.dataDir, "security", "ca.crt") }

func (s *securedServer) may(user, command string) string {
	s.test.Helper()
	return succeed(s.test, "job", s.as(user, command)...)
}

func (s *securedServer) lacks(user, command, right string) {
	s.test.Helper()
	if r := fanfold(s.test, "job", s.as(user, command)...); r.status != exitFailed || !strings.Contains(r.stderr, "needs permission to "+right) {
		s.test.Errorf("%s as %s: status %d, stderr %q; want permission to %s", command, user, r.status, r.stderr, right)
	}
}

func (s *securedServer) auditLog() string {
	s.test.Helper()
	text, err := os.ReadFile(filepath.Join(s.dataDir, "security", "audit.log"))
	if err != nil {
		s.test.Fatal(err)
	}
	return string(text)
}

// Each role may do its work and no more, and each refusal names the right that is missing.
func TestRolesOfQueues(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, []string{"shop", "mailer", "ops", "guest"})
	s.may("admin", "acl add shop --producer jobs")
	s.may("admin", "acl add mailer --worker jobs")
	s.may("admin", "acl add ops --operator jobs")
	s.may("ops", "queue create jobs")
	s.may("ops", "queue create jobs --max-deliveries 3")
	s.may("shop", "produce jobs")
	s.may("mailer", "queue work jobs --exec false --on-failure reject --count 1")
	if log := s.auditLog(); strings.Contains(log, `"refused","principal":"User:mailer"`) {
		t.Errorf("a worker was refused something:\n%s", log)
	}
	await(t, "the dead letter", func() bool { return strings.Contains(s.may("ops", "queue describe jobs"), "1 in dlq.jobs") })
	for _, verb := range []string{"list", "peek jobs", "advise jobs", "pause jobs", "resume jobs", "redrive jobs", "purge jobs", "rewind jobs --to beginning"} {
		s.may("ops", "queue "+verb)
	}

	s.lacks("mailer", "produce jobs", "write topic jobs")
	s.lacks("mailer", "queue purge jobs", "delete group jobs")
	s.lacks("mailer", "queue rewind jobs --to end", "delete group jobs")
	s.lacks("mailer", "queue peek jobs", "describe-configs group jobs")
	s.lacks("guest", "queue work jobs --exec true", "describe group jobs")
	s.may("admin", "acl add guest read group jobs")
	s.lacks("guest", "queue work jobs --exec true", "describe topic jobs")
	s.may("admin", "acl add guest describe topic jobs")
	s.lacks("guest", "queue work jobs --exec true", "read topic jobs")
	s.may("admin", "acl add mailer describe-configs group jobs")
	s.lacks("mailer", "queue redrive jobs", "describe group dlq.jobs")

	s.may("admin", "config alter -c group.share.purge.requires.delete=false")
	s.may("mailer", "queue purge jobs")
	s.may("admin", "acl remove mailer --worker jobs")
	s.lacks("mailer", "queue work jobs --exec true", "describe group jobs")
	s.may("ops", "queue delete jobs")
	want(t, s.auditLog(), "topic jobs: purge partition 0 from offset 0", "topic jobs: redrive partition 0 from offset 0 to 0",
		"topic jobs: rewind partition 0 to offset 0", `"request":"DeleteGroups","resource":"group jobs"`)

	// These verbs have a --user of their own.
	if rules := s.may("admin", "acl list --user shop"); !strings.Contains(rules, "User:shop") || strings.Contains(rules, "User:ops") {
		t.Errorf("the rules of shop:\n%s", rules)
	}
	s.may("admin", "quota set --user shop produce=1MiB")
	s.may("admin", "quota remove --user shop")
	r := fanfold(t, "", "acl", "list", "--user", "admin", "--brokers", s.address, "--password-file", s.password, "--tls-ca", s.authority())
	if r.status != exitOK || !strings.Contains(r.stderr, "--login") {
		t.Errorf("without --login: %+v", r)
	}
}

// A program that may read its topic and group gets the messages that wait for a new group, and can
// acknowledge them with their results.
func TestLibraryWithTheRightsOfAWorker(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, []string{"biller"})
	s.may("admin", "topic create orders invoices")
	s.may("admin", "produce orders")
	s.may("admin", "acl add biller --worker orders --group billing --producer invoices")
	a := &app{securityFlags: securityFlags{user: "biller", passwordFile: s.password, authorities: s.authority()}}
	security, err := a.clientSecurity()
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(client.Config{Brokers: []string{s.address}, Options: security.Options()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	if err := c.Publish(ctx, client.Message{Topic: "orders"}); err == nil || !strings.Contains(err.Error(), "permission to write topic orders") {
		t.Errorf("publish without the right: %v", err)
	}
	err = c.Subscribe(ctx, "orders", func(ctx context.Context, m *client.Message) error {
		defer cancel()
		if err := m.AckWith(ctx, client.Message{Topic: "invoices", Value: []byte("invoice")}); err != nil {
			t.Error(err)
		}
		return nil
	}, client.Options{Group: "billing"})
	if err != nil {
		t.Fatal(err)
	}
	want(t, s.may("admin", "consume invoices --count 1"), "invoice") // it waits: the marker follows the commit
	want(t, s.may("admin", "acl check biller write transactional-id fanfold-billing:x"), "workers of group billing")
	s.may("admin", "acl add biller write transactional-id fanfold-* --deny")
	for _, id := range []string{"fanfold-billing:x", "fanfold-other:x"} {
		want(t, fanfold(t, "", s.as("admin", "acl check biller write transactional-id "+id)...).stdout, "no: ")
	}
}

func TestDeletedAdminStaysDeleted(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, nil, "--set", "super.users=User:admin;User:ops")
	s.may("admin", "user delete admin")
	s.stop()
	s.start()
	if r := fanfold(t, "", s.as("admin", "user list")...); r.status == exitOK {
		t.Error("the deleted admin logs in")
	}
	s.stop()
	s.args = []string{"--secure", "--new-admin-password", "--set", "super.users=User:ops"}
	s.start()
	want(t, s.Stdout(), "The user admin is not in super.users")
	s.stop()
	s.args = nil
	s.start()
	want(t, s.Stderr(), "was secured with --secure, and this start is without it")
}

// Each row has the rights that the table in docs/reference/rights.md names.
func TestRightsOfTheManualAreEnough(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, []string{"bob"})
	const changes = "read,delete,alter-configs"
	for _, row := range [][5]string{
		{"create jobs", "create,read", changes, "create,read,write,describe-configs", changes},
		{"work jobs --exec false --on-failure reject --count 1", "read", "read"},
		{"advise jobs", "describe", "describe"},
		{"list", "describe", "describe"},
		{"describe jobs", "describe", "describe,describe-configs", "describe", "describe"},
		{"peek jobs", "read", "describe,describe-configs", "read", "describe"},
		{"pause jobs", "describe", "describe,alter-configs"},
		{"redrive jobs", "read", "read,delete,describe-configs", "read", "read,delete"},
		{"purge jobs", "read", "read,delete"},
		{"rewind jobs --to beginning", "read", "read,delete"},
		{"delete jobs", "describe", "delete,alter-configs"},
		{"create jobs", "create,read", changes, "create,read,write,describe-configs", changes},
		{"delete jobs --topics", "delete", "delete,alter-configs", "delete", "delete,alter-configs"},
	} {
		for i, resource := range []string{"topic jobs", "group jobs", "topic dlq.jobs", "group dlq.jobs"} {
			if row[1+i] != "" {
				s.may("admin", "acl add bob "+row[1+i]+" "+resource)
			}
		}
		s.may("bob", "queue "+row[0])
		if row[0] == "create jobs" {
			s.may("admin", "produce jobs")
		}
		s.may("admin", "acl remove bob")
	}
}
