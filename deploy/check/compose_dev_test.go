package check

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// startDevelopment runs the command of compose.dev.yaml with the image's environment, on free ports of loopback. It
// returns the addresses by the container's ports.
func startDevelopment(t *testing.T) map[uint32]string {
	t.Helper()
	p, dir := project(t, []string{"../compose.dev.yaml"}), t.TempDir()
	service, addresses := p.Services["fanfold"], map[uint32]string{}
	config := service.Configs[0].Source
	write(t, filepath.Join(dir, config), p.Configs[config].Content)
	moved := []string{"=/", "=" + dir + "/"}
	var reserved []net.Listener
	for _, port := range service.Ports {
		equal(t, "the host of a port", port.HostIP, "127.0.0.1")
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		reserved, addresses[port.Target] = append(reserved, ln), ln.Addr().String()
		moved = append(moved, fmt.Sprint("0.0.0.0:", port.Target), ln.Addr().String(), "localhost:"+port.Published, ln.Addr().String())
	}
	here := strings.NewReplacer(moved...)
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(stop)
	cmd := exec.CommandContext(ctx, binary, strings.Split(here.Replace(strings.Join(service.Command, "\n")), "\n")...)
	_, environment := image(t)
	for name, value := range service.Environment {
		environment[name] = *value
	}
	// Loopback needs none of these, but a container's address does.
	given := maps.Clone(environment)
	delete(given, "APP_PASSWORD")
	shown := settings(t, given)
	for _, name := range []string{"http.api.anonymous", "console.anonymous", "sqs.anonymous", "amqp.anonymous"} {
		equal(t, name, shown[name], "true")
	}
	for name, value := range environment {
		cmd.Env = append(cmd.Env, here.Replace(name+"="+value))
	}
	for _, ln := range reserved {
		_ = ln.Close()
	}
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed it
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("the node has not started: %v", err)
	}
	return addresses
}

func TestComposeForDevelopment(t *testing.T) {
	at := startDevelopment(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	post := func(url, body string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		check(err)
		resp, err := http.DefaultClient.Do(req)
		check(err)
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode/100 != 2 {
			t.Fatalf("%s: %s: %s", url, resp.Status, text)
		}
	}
	post("http://app:app@"+at[9094]+"/v1/topics/reports/messages", "with a login")
	post("http://"+at[9094]+"/v1/topics/emails/messages", "by-http")
	post("http://"+at[9324]+"/000000000000/emails", "Action=SendMessage&MessageBody=by-sqs")
	conn, err := amqp.Dial("amqp://app:app@" + at[5672])
	check(err)
	defer conn.Close()
	channel, err := conn.Channel()
	check(err)
	check(channel.PublishWithContext(t.Context(), "", "emails", false, false, amqp.Publishing{Body: []byte("by-amqp")}))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	jobs, err := tell(ctx, nil, "consume", "emails", "--share-group", "emails", "-n", "3", "--brokers", at[9092])
	check(err)
	contains(t, "the jobs", string(jobs), "by-http", "by-sqs", "by-amqp")
	password := filepath.Join(t.TempDir(), "password")
	write(t, password, "app")
	file, err := tell(ctx, nil, "export", "--brokers", at[9095], "--user", "app", "--password-file", password)
	check(err)
	contains(t, "the export", string(file), "max_deliveries: 7", "name: reports", "name: app")
}
