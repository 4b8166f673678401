package libraries

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

// writeExample writes the program of docs/guides/python-web.md whose first line names a file, below dir.
func writeExample(t *testing.T, dir, name string) {
	for _, block := range codeBlock.FindAllStringSubmatch(readSource(t, "docs/guides/python-web.md"), -1) {
		if strings.HasPrefix(block[2], "# "+name+"\n") {
			must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(block[2]), 0o600))
			return
		}
	}
	t.Fatal("the page has no program", name)
}

// webServers has the start of each server's command line.
var webServers = map[string]string{
	"gunicorn-sync":            "gunicorn",
	"gunicorn-sync-preload":    "gunicorn --preload",
	"gunicorn-gthread":         "gunicorn -k gthread --threads 4",
	"gunicorn-gthread-preload": "gunicorn -k gthread --threads 4 --preload",
	"gunicorn-gevent":          "gunicorn -k gevent",
	"gunicorn-gevent-preload":  "gunicorn -k gevent --preload",
	"uwsgi":                    "uwsgi",
	"uwsgi-threads":            "uwsgi --threads 4",
}

// webCommand completes the command line of a server with two processes.
func webCommand(t *testing.T, line, dir, address string) []string {
	argv := strings.Fields(line)
	if argv[0] == "gunicorn" {
		argv = append([]string{python, "-m"}, argv...)
		return append(argv, "--workers", "2", "--timeout", "120", "--no-control-socket", "--chdir", dir, "--bind", address, "app:application")
	}
	uwsgi, err := exec.LookPath("uwsgi")
	if err != nil {
		t.Skip("uwsgi is not in PATH; `bash .ci/run full libraries` installs it, with a Python that has aiohttp")
	}
	// uWSGI takes the standard library of the first Python in PATH, which must be the one that it was built with.
	argv = append([]string{"env", "PATH=" + filepath.Dir(uwsgi)}, argv...)
	return append(argv, "--master", "--die-on-term", "--need-app", "--processes", "2", "--chdir", dir, "--http-socket", address, "--module", "app")
}

// TestWebServers runs the page's application, which uses its client before the server forks, on a secured cluster.
// The servers run one at a time, because each is three interpreters.
func TestWebServers(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.call(t, "PUT /queues/visits", `{"partitions":1}`)
	dir := t.TempDir()
	writeExample(t, dir, "app.py")
	for name, line := range webServers {
		t.Run(name, func(t *testing.T) {
			address := freeAddress(t)
			server := start(t, webCommand(t, line, dir, address),
				"QUEUE_URLS="+strings.Join(c.urls, ","), "QUEUE_PASSWORD_FILE="+c.file("password"), "QUEUE_CA_FILE="+c.ca())
			defer func() { // only the server knows its own processes
				must(t, server.Terminate())
				awaitExit(t, server, 0)
			}()
			await(t, "the server", func() bool {
				if !server.Running() {
					t.Fatal("the server has ended")
				}
				status, _ := visit(address)
				return status != 0
			})
			var jobs sync.Map
			var visitors sync.WaitGroup
			for range 8 {
				visitors.Go(func() {
					for range 3 {
						status, job := visit(address)
						if _, repeated := jobs.LoadOrStore(job, true); status != http.StatusAccepted || repeated || !strings.HasPrefix(job, "visits:0:") {
							t.Errorf("the response is %d, %q; want 202 and the name of a new job", status, job)
						}
					}
				})
			}
			visitors.Wait()
		})
	}
}

// visit makes a request on a connection of its own. It returns the status 0 and the error's text if there is no response.
func visit(address string) (status int, body string) {
	browser := &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := browser.Get("http://" + address + "/cart")
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

// djangoSettings keep connections open, so that a restart of the database breaks them.
const djangoSettings = `
SECRET_KEY = "for a test"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": None,
    "NAME": "postgres", "USER": "postgres", "PASSWORD": %q, "HOST": %q, "PORT": %q,
}}
QUEUE_URLS = [%q]
`

// TestDjangoWorkers restarts PostgreSQL under the page's workers. Without the middleware, all later jobs would be dead letters.
func TestDjangoWorkers(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"work", "work_async"} {
		t.Run(command, func(t *testing.T) { restartDatabaseUnder(t, command) })
	}
}

func restartDatabaseUnder(t *testing.T, workCommand string) {
	broker := startPlainNode(t)
	pg := pgtest.Start(t)
	database, err := url.Parse(pg.URL("postgres"))
	must(t, err)
	dir := t.TempDir()
	writeExample(t, dir, "shop/management/commands/"+workCommand+".py")
	settings := fmt.Appendf(nil, djangoSettings, pgtest.Password, database.Hostname(), database.Port(), broker)
	must(t, os.WriteFile(filepath.Join(dir, "settings.py"), settings, 0o600))
	django := func(command string) []string {
		return []string{python, "-m", "django", command, "--pythonpath", dir, "--settings", "settings"}
	}
	awaitExit(t, start(t, django("migrate")), 0)
	send := func(method, path, body string) {
		req, err := http.NewRequestWithContext(t.Context(), method, broker+path, strings.NewReader(body))
		must(t, err)
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		must(t, resp.Body.Close())
		if resp.StatusCode >= http.StatusMultipleChoices {
			t.Fatalf("%s %s: %s", method, path, resp.Status)
		}
	}
	send(http.MethodPut, "/v1/queues/signups", `{"partitions":1,"backoff":"10ms","max_deliveries":10}`)
	worker := start(t, django(workCommand))

	const each = 20
	signUp := func(prefix string) {
		for i := range each {
			send(http.MethodPost, "/v1/topics/signups/messages", fmt.Sprintf(`{"username":"%s%d"}`, prefix, i))
		}
		await(t, "an empty queue", func() bool { return get(t, broker+"/v1/queues/signups").has(depth{}) })
	}
	signUp("before")
	pg.Kill()
	pg.Restart()
	signUp("after")

	var users int
	must(t, pg.Connect(t).QueryRow(t.Context(), "SELECT count(*) FROM auth_user").Scan(&users))
	if users != 2*each {
		t.Errorf("there are %d users, want %d", users, 2*each)
	}
	must(t, worker.Terminate())
	awaitExit(t, worker, 0)
}
