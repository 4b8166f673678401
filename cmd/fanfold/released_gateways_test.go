//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	amqp "github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
)

// A served list has names that a broker does not list itself. So it is asked for each of them.
type servedList struct {
	name   string
	serves func(t *testing.T, at gatewayPorts, name string) bool
	absent []string // names that no broker serves; they show that serves can say no

	// A release looks for new names in these files below internal. Each match of the pattern fills the template.
	files, pattern, template string
}

var servedLists = []servedList{
	{"sqs", servesAction("2012-11-05"), []string{"Absent"}, "gateway/sqs/gateway.go", `"([A-Z]\w+)"`, "$1"},
	{"sns", servesAction("2010-03-31"), []string{"Absent", "CreatePlatformEndpoint"}, "gateway/sns/gateway.go", `"([A-Z]\w+)"`, "$1"},
	{"amqp", servesMethod, []string{"10.99 Absent", "60.99 Absent"}, "formats/amqp/frame/method.go", `(\w+) +Method = (\d+)<<16 \| (\d+)`, "$2.$3 $1"},
	{"routes", servesRoute, []string{"GET /absent", "POST /metrics"}, "web/routes.go", `"([A-Z]+ /\S*)"`, "$1"},
	{"console", servesRoute, []string{"GET /queue/absent", "POST /queue/absent"}, "web/console/*.go", `[{(]"([A-Z]+ /[a-z/]*)(\{\$\})?",`, "$1"},
	{"http", servesRoute, []string{"GET /v1/absent", "PUT /v1/queues"}, "gateway/httpapi/routes.go", `\{"([A-Z]+)", "(\S+)"`, "$1 $2"},
	{"management", servesRoute, []string{"GET /api/absent", "PUT /api/overview"}, "gateway/amqp/management/routes.go", `\{"([A-Z]+)", "(\S+)"`, "$1 /api/$2"},
}

func (l servedList) hold(t *testing.T, at gatewayPorts) {
	for _, name := range l.absent {
		if l.serves(t, at, name) {
			t.Fatalf("%s seems to be served, so this test would not miss a name", name)
		}
	}
	asked, have := releasedNames(t, l.name), names{}
	if rewriting() {
		l.addFromSource(t, asked)
	}
	for _, name := range slices.Sorted(maps.Keys(asked)) {
		if l.serves(t, at, name) {
			have[name] = true
		}
	}
	holdReleased(t, l.name, have)
}

func (l servedList) addFromSource(t *testing.T, to names) {
	files, err := filepath.Glob(filepath.Join("..", "..", "internal", l.files))
	if err != nil {
		t.Fatal(err)
	}
	pattern, found := regexp.MustCompile(l.pattern), 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range pattern.FindAllString(string(text), -1) {
			to[pattern.ReplaceAllString(match, l.template)] = true
			found++
		}
	}
	if found == 0 {
		t.Fatalf("nothing in %s matches %s: say in servedLists where the names are now", l.files, l.pattern)
	}
}

// servesAction asks SQS or SNS, which the version tells apart. An action that misses its parameters is served.
func servesAction(version string) func(*testing.T, gatewayPorts, string) bool {
	refusal := regexp.MustCompile(`InvalidAction|Action Reason`)
	return func(t *testing.T, at gatewayPorts, action string) bool {
		_, body := fetchPage(t, "http://"+at.sqs+"/?Version="+version+"&Action="+action)
		return !refusal.Match(body)
	}
}

// servesMethod sends a method of AMQP without its arguments, and then one that gets an answer. The methods of
// the handshake are in no list, because each call here needs them.
func servesMethod(t *testing.T, at gatewayPorts, name string) bool {
	var class, number amqp.Method
	if _, err := fmt.Sscanf(name, "%d.%d", &class, &number); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", at.amqp)
	if err != nil {
		t.Fatal(err)
	}
	c := amqpwire.New(conn)
	defer c.Close()
	if err := c.Open(ctx, 0); err != nil {
		t.Fatal(err)
	}
	c.Send(amqpwire.Method(class<<16 | number))
	c.Send(amqpwire.Prefetch(1))
	_, err = c.Await(ctx, amqp.BasicQosOk, amqp.ConnectionCloseOk)
	const commandInvalid = 503
	if closed, ok := errors.AsType[*amqpwire.Closed](err); ok {
		return closed.Code != commandInvalid
	}
	return err == nil
}

var (
	wildcard = regexp.MustCompile(`\*|\{\w+\}`)
	noRoute  = regexp.MustCompile(`(?i)no such page|no such path|404 page not found`)
)

// servesRoute calls a route without parameters. A route that misses them, or the thing that they name, is served.
func servesRoute(t *testing.T, at gatewayPorts, route string) bool {
	method, target, _ := strings.Cut(wildcard.ReplaceAllString(route, "x"), " ")
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+at.http+target, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound { // the body may be a stream without an end
		return resp.StatusCode != http.StatusMethodNotAllowed && resp.StatusCode != http.StatusNotImplemented
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return !noRoute.Match(body)
}

// addOpenAPI adds the parameters, statuses, fields and values of enums that a part of the HTTP API's
// document names. The tests of package httpapi hold that document to the code.
func addOpenAPI(have names, at string, part any) {
	switch part := part.(type) {
	case []any:
		for _, one := range part {
			addOpenAPI(have, at, one)
		}
	case map[string]any:
		for key, value := range part {
			if strings.HasSuffix(at, " properties") || strings.HasSuffix(at, " responses") {
				have.add("%s %s", at, key)
			}
			addOpenAPI(have, strings.TrimSpace(at+" "+key), value)
		}
	case string:
		if strings.HasSuffix(at, " enum") {
			have.add("%s %q", at, part)
		} else if strings.HasSuffix(at, " parameters name") || strings.HasSuffix(at, " parameters $ref") {
			have.add("%s %s", at[:strings.LastIndex(at, " ")], path.Base(part))
		}
	}
}
