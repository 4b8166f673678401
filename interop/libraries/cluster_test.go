package libraries

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/interop/broker"
)

// The users. The publisher may only write topics, and the worker may only read topics and groups.
const (
	admin     = "admin"
	publisher = "shop"
	worker    = "mailer"
)

// cluster is three nodes with TLS, logins and ACLs.
type cluster struct {
	nodes         []*proctest.Process
	commands      [][]string // that start the nodes
	urls, brokers []string
	dir           string
	password      string          // of all users
	signer        *rsa.PrivateKey // of tokens
	http          *http.Client
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := broker.FreeAddress()
	must(t, err)
	return address
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{dir: t.TempDir(), password: rand.Text()}
	c.writeSecrets(t)
	peers := []string{freeAddress(t), freeAddress(t), freeAddress(t)}
	for i := range peers {
		c.startNode(t, i+1, peers)
	}
	c.awaitUser(t, admin)
	c.command(t, "acl", "add", publisher, "write", "topic", "*")
	c.command(t, "acl", "add", worker, "read", "topic", "*")
	c.command(t, "acl", "add", worker, "read", "group", "*")
	for _, user := range []string{publisher, worker} {
		c.command(t, "user", "create", user)
	}
	c.awaitUser(t, worker) // the last change, so each node has the others too
	return c
}

func (c *cluster) file(name string) string { return filepath.Join(c.dir, name) }
func (c *cluster) ca() string              { return c.file("tls/ca.crt") }

var base64URL = base64.RawURLEncoding.EncodeToString

func (c *cluster) writeSecrets(t *testing.T) {
	must(t, os.WriteFile(c.file("password"), []byte(c.password), 0o600))
	c.command(t, "cluster", "init-tls", c.file("tls"), "--nodes", "1,2,3", "--hosts", "127.0.0.1,fanfold.internal") // nginx verifies the name
	ca, err := os.ReadFile(c.ca())
	must(t, err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	c.http = &http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trusted}, MaxIdleConnsPerHost: 16}}

	c.signer, err = rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	keys := fmt.Appendf(nil, `{"keys":[{"kty":"RSA","kid":"1","e":"AQAB","n":%q}]}`, base64URL(c.signer.N.Bytes()))
	must(t, os.WriteFile(c.file("keys.json"), keys, 0o600))
}

// token returns a JWT for a user.
func (c *cluster) token(t *testing.T, user string) string {
	now := time.Now().Unix()
	claims := fmt.Appendf(nil, `{"iss":"test","aud":"fanfold","sub":%q,"iat":%d,"exp":%d}`, user, now, now+3600)
	signed := base64URL([]byte(`{"alg":"RS256","kid":"1"}`)) + "." + base64URL(claims)
	sum := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(nil, c.signer, crypto.SHA256, sum[:])
	must(t, err)
	return signed + "." + base64URL(signature)
}

func (c *cluster) startNode(t *testing.T, id int, peers []string) {
	kafka := freeAddress(t)
	web := freeAddress(t)
	secrets := c.file(fmt.Sprint("tls/node-", id))
	c.brokers = append(c.brokers, kafka)
	c.urls = append(c.urls, "https://"+web)
	c.commands = append(c.commands, []string{
		fanfold, "serve", "--secure", "--admin-password-file", c.file("password"), "--data-dir", c.file(fmt.Sprint("data-", id)),
		"--node-id", fmt.Sprint(id), "--listen", kafka, "--http-listen", web,
		"--peer-listen", peers[id-1], "--peer-tls", secrets, "--seeds", strings.Join(peers, ","),
		"--set", "offsets.topic.num.partitions=3",
		"--set", "http.ssl.keystore.location=" + secrets + "/tls.crt",
		"--set", "http.ssl.key.location=" + secrets + "/tls.key",
		"--set", "sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER",
		"--set", "sasl.oauthbearer.jwks.endpoint.url=file://" + c.file("keys.json"),
		"--set", "sasl.oauthbearer.expected.issuer=test",
		"--set", "sasl.oauthbearer.expected.audience=fanfold",
	})
	c.nodes = append(c.nodes, start(t, c.commands[id-1]))
}

// restart stops a node in an orderly way, starts it again, and waits until it is ready.
func (c *cluster) restart(t *testing.T, index int) {
	must(t, c.nodes[index].Terminate())
	awaitExit(t, c.nodes[index], 0)
	c.nodes[index] = start(t, c.commands[index])
	await(t, "the restarted node", func() bool {
		status, _ := c.send(t, admin, http.MethodGet, c.urls[index]+"/readyz", "")
		return status == http.StatusOK
	})
}

// command runs the command line as the administrator.
func (c *cluster) command(t *testing.T, args ...string) {
	t.Helper()
	c.commandWithInput(t, c.password+"\n", args...) // the password of a new user
}

func (c *cluster) commandWithInput(t *testing.T, input string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), fanfold, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Env = []string{
		"HOME=" + c.dir, "FANFOLD_BROKERS=" + strings.Join(c.brokers, ","), "FANFOLD_TLS_CA=" + c.ca(),
		"FANFOLD_USER=" + admin, "FANFOLD_PASSWORD=" + c.password,
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("fanfold %s: %v\n%s", args, err, out)
	}
}

// awaitUser waits until a user can log in at each node.
func (c *cluster) awaitUser(t *testing.T, user string) {
	for i, url := range c.urls {
		await(t, "the login of "+user, func() bool {
			if !c.nodes[i].Running() {
				t.Fatalf("node %d has ended", i+1)
			}
			status, _ := c.send(t, user, http.MethodGet, url+"/v1/queues", "")
			return status == http.StatusOK
		})
	}
}

// send returns the status 0 and the error's text if there is no answer.
func (c *cluster) send(t *testing.T, user, method, url, body string) (status int, answer []byte) {
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	req.SetBasicAuth(user, c.password)
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer resp.Body.Close()
	answer, err = io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, answer
}

// answer has the fields of the HTTP API's answers that scenarios look at.
type answer struct {
	Ready, Locked, Delayed *int // nil: not known now
	Messages               []record
	Configs                []struct{ Name, Value string }
	State                  string // of a job
	History                queuewire.History
	Until                  int64 // the end of a running job's lock, in Unix milliseconds
}

type record struct {
	Key, Value, Reason string
	Receipt            string
	Headers            []header
	Until              int64
}

// call sends a request, such as "GET /queues", to the last node, which no scenario disturbs. It is repeated after a 503.
func (c *cluster) call(t *testing.T, request, body string) (a answer) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	await(t, "an answer to "+request, func() bool {
		status, text := c.send(t, admin, method, c.urls[2]+"/v1"+path, body)
		switch status {
		case http.StatusOK, http.StatusCreated:
			must(t, json.Unmarshal(text, &a))
			return true
		case http.StatusServiceUnavailable, http.StatusTooManyRequests, http.StatusMultiStatus:
			t.Logf("%s: %s", request, text)
		default:
			t.Fatalf("%s: status %d: %s", request, status, text)
		}
		return false
	})
	return a
}
