package chart

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	patience  = 5 * time.Minute // for anything, on a busy machine
	pollEvery = 300 * time.Millisecond
)

// plane is a control plane of Kubernetes on loopback.
type plane struct {
	port, token string
	authority   []byte
	client      *http.Client
	programs    sync.Map // the programs of earlier releases, by image tag
}

const kubeconfig = `
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%s", certificate-authority: %q}}]
users: [{name: test, user: {token: %s}}]
`

func startPlane(t *testing.T) *plane {
	dir := t.TempDir()
	succeed(t, *binary, "cluster", "init-tls", dir, "--nodes=all", "--hosts=localhost")
	authority, err := os.ReadFile(dir + "/ca.crt")
	must(t, err)
	ports := freePorts(t, 3)
	p := &plane{port: ports[0], token: rand.Text(), authority: authority}
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: trusting(authority)}}
	config := filepath.Join(home, "kubeconfig")
	must(t, os.WriteFile(config, fmt.Appendf(nil, kubeconfig, p.port, dir+"/ca.crt", p.token), 0o600))
	must(t, os.WriteFile(dir+"/tokens", []byte(p.token+",test,1,system:masters\n"), 0o600))

	etcd, peer := "http://127.0.0.1:"+ports[1], "http://127.0.0.1:"+ports[2]
	daemon(t, "etcd", "--data-dir="+dir+"/etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
	certificate, key := dir+"/node-all/tls.crt", dir+"/node-all/tls.key"
	daemon(t, "kube-apiserver", "--etcd-servers="+etcd, "--secure-port="+p.port,
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
		"--tls-cert-file="+certificate, "--tls-private-key-file="+key, "--token-auth-file="+dir+"/tokens", "--authorization-mode=RBAC",
		"--service-account-issuer=test", "--service-account-key-file="+certificate, "--service-account-signing-key-file="+key)
	eventually(t, func() error { return p.call(t.Context(), http.MethodGet, "/readyz", nil, nil) })
	daemon(t, "kube-controller-manager", "--kubeconfig="+config, "--secure-port=0", "--leader-elect=false",
		"--controllers=statefulset,disruption,serviceaccount,job,garbagecollector,pvc-protection")

	keda := strings.TrimSpace(kedaModule(t)) + "/config/crd/bases/keda.sh_"
	crds := []string{"-f", keda + "scaledobjects.yaml", "-f", keda + "triggerauthentications.yaml"}
	succeed(t, "kubectl", append([]string{"create"}, crds...)...)
	succeed(t, "kubectl", append([]string{"wait", "--for=condition=Established", "--timeout=" + patience.String()}, crds...)...)
	return p
}

func kedaModule(t *testing.T) string {
	list := tool(t.Context(), "go", "list", "-m", "-f={{.Dir}}", "github.com/kedacore/keda/v2")
	list.Env = os.Environ()
	dir, err := output(list)
	must(t, err)
	return dir
}

func trusting(authority []byte) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	return config
}

func freePorts(t *testing.T, count int) (ports []string) {
	for range count {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		must(t, err)
		defer l.Close()
		ports = append(ports, strings.TrimPrefix(l.Addr().String(), "127.0.0.1:"))
	}
	return ports
}

// daemon runs a server until the test ends.
func daemon(t *testing.T, name string, args ...string) {
	var log strings.Builder
	cmd := tool(t.Context(), name, args...)
	cmd.Stderr, cmd.SysProcAttr = &log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		err := cmd.Wait()
		if cmd.ProcessState.Exited() {
			t.Errorf("%s has ended by itself: %v\n%s", name, err, tail(log.String()))
		}
	})
}

func tail(log string) string { return log[max(0, len(log)-1500):] }

// call sends one request to the API server. The bodies are JSON.
func (p *plane) call(ctx context.Context, method, path string, body, into any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://127.0.0.1:"+p.port+path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+p.token)
	resp, err := p.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err = io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: %s", method, path, data)
	}
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(data, into)
}

// pause waits for the next poll. It returns false when ctx has ended.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(pollEvery):
		return true
	}
}

func eventually(t *testing.T, try func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for err := try(); err != nil; err = try() {
		if !pause(ctx) {
			t.Fatal(err)
		}
	}
}
