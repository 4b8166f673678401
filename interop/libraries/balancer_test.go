package libraries

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// nginxMain runs nginx as one process, so that nothing is left when the test kills it.
const nginxMain = `
daemon off;
master_process off;
user root root; # ignored unless the test runs as root; the default group does not exist on Debian
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    %s
}`

// defaultSite leaves all proxy settings at their defaults. It has the same placeholders as the manual.
const defaultSite = `
upstream fanfold {
    server 10.0.0.1:9094;
    server 10.0.0.2:9094;
    server 10.0.0.3:9094;
}
server {
    listen 443 ssl;
    ssl_certificate     /etc/nginx/tls/tls.crt;
    ssl_certificate_key /etc/nginx/tls/tls.key;
    location / {
        proxy_pass https://fanfold;
    }
}`

// documentedSite returns the configuration that the manual recommends.
func documentedSite(t *testing.T) string {
	match := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindStringSubmatch(readSource(t, "docs/operation/load-balancers.md"))
	if match == nil {
		t.Fatal("the page has no nginx configuration")
	}
	return match[1]
}

// startNginx puts nginx in front of the cluster, and returns its URL as the only address for a client.
func (c *cluster) startNginx(t *testing.T, site string) []string {
	program, err := exec.LookPath("nginx")
	if err != nil {
		t.Fatal("nginx must be on PATH; install_nginx in .ci/install.sh installs it:", err)
	}
	secrets := c.file("tls/node-1")
	address := freeAddress(t)
	replacements := []string{
		"listen 443", "listen " + address,
		"/etc/nginx/tls/ca.crt", c.ca(),
		"/etc/nginx/tls", secrets,
	}
	for i, url := range c.urls {
		replacements = append(replacements, fmt.Sprintf("10.0.0.%d:9094", i+1), strings.TrimPrefix(url, "https://"))
	}
	site = strings.NewReplacer(replacements...).Replace(site)
	for _, line := range regexp.MustCompile(`(?m)^\s*(listen|server) [^{]*?;`).FindAllString(site, -1) {
		if !strings.Contains(line, " 127.0.0.1:") {
			t.Fatalf("the configuration has an address that the test has not replaced: %s", line)
		}
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	must(t, os.WriteFile(config, fmt.Appendf(nil, nginxMain, site), 0o600))
	nginx := start(t, []string{program, "-p", dir, "-c", config, "-e", "stderr"})
	url := "https://" + address
	await(t, "nginx", func() bool {
		if !nginx.Running() {
			t.Fatal("nginx has ended")
		}
		status, _ := c.send(t, admin, http.MethodGet, url+"/healthz", "")
		return status == http.StatusOK
	})
	return []string{url}
}

// TestFrozenNodeBehindNginx needs no stopwatch: a library that waited for each hanging request would spend
// 20 seconds on every third one, and so exceed the test's patience.
func TestFrozenNodeBehindNginx(t *testing.T) {
	t.Parallel()
	const (
		visibility = 20 * time.Second
		jobs       = 30
	)
	c := startCluster(t)
	var services []service
	addresses := map[*stage][]string{}
	for name, site := range map[string]string{"default": defaultSite, "documented": documentedSite(t)} {
		urls := c.startNginx(t, site)
		for _, l := range overHTTP {
			s := &stage{t, c, l, name + "-" + l.name}
			s.create(settings{"partitions": 3, "visibility": visibility.String()})
			s.put(s.held("long", 6)...)
			addresses[s] = urls
			services = append(services, service{stage: s, worker: s.drive(Plan{URLs: urls, Verb: Work, Concurrency: 8})})
		}
	}
	for _, s := range services {
		s.awaitLines(s.worker, "start long", 6)
	}

	must(t, syscall.Kill(c.nodes[0].PID(), syscall.SIGSTOP))
	expiry := time.Now().Add(visibility + 2*time.Second)
	var messages []Message
	for i := range jobs {
		name := fmt.Sprint("id-", i)
		messages = append(messages, Message{Task: &Task{Name: name}, Key: name, ID: name})
	}
	for i, s := range services {
		s.put(Task{Name: "after-failover"})
		services[i].publisher = s.drive(Plan{URLs: addresses[s.stage], Verb: Publish, Messages: messages})
	}
	for _, s := range services {
		awaitExit(t, s.publisher, 0)
		for _, message := range messages {
			s.awaitLines(s.worker, "start "+message.ID+" ", 1)
		}
		s.staysRunning(s.worker, time.Until(expiry))
		s.open("long")
	}
	for _, s := range services {
		s.awaitDepth(depth{})
		must(t, s.worker.Terminate())
	}
	for _, s := range services {
		awaitExit(t, s.worker, 0)
		s.checkJobs()
	}
}

// TestRollingRestart publishes without ids, directly and through nginx, while each node restarts in turn.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	var services []service
	for name, urls := range map[string][]string{"direct": c.urls, "nginx": c.startNginx(t, documentedSite(t))} {
		for _, l := range overHTTP {
			s := &stage{t, c, l, name + "-" + l.name}
			s.create(settings{"partitions": 3})
			services = append(services, service{stage: s, publisher: s.drive(Plan{URLs: urls, Verb: Stream, Gate: s.gate("end")})})
		}
	}
	awaitPublishes := func() {
		for _, s := range services {
			s.awaitLines(s.publisher, "stored plain-", len(lines(s.publisher, "stored plain-"))+3)
		}
	}
	awaitPublishes()
	for i := range c.nodes {
		c.restart(t, i)
		awaitPublishes()
	}
	for _, s := range services {
		s.open("end")
		awaitExit(t, s.publisher, 0)
		s.equal("uncertain publishes to "+s.queue, lines(s.publisher, "uncertain "), "[]")
	}
}
