package chart

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/kedacore/keda/v2/pkg/scalers/externalscaler"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func TestOnKubernetes(t *testing.T) {
	if os.Getenv("FANFOLD_TIER") != "long" {
		t.Skip("it takes minutes: bash .ci/run long deploy")
	}
	p := startPlane(t)
	t.Run("development", p.testDevelopment)
	t.Run("production", p.testProduction)
	t.Run("updates", p.testUpdates)
	t.Run("gateway", p.testNewGateway)
	t.Run("scaling", p.testScaling)
	t.Run("full-restart", p.testFullRestart)
	t.Run("going-back", p.testGoingBack)
}

// One node without logins becomes three.
func (p *plane) testDevelopment(t *testing.T) {
	r := p.newRelease(t, "development", example("development"))
	r.upgrade()
	l := r.startLoad()
	r.upgrade("--set=replicas=3")
	r.await("cluster reassign jobs __consumer_offsets --replicas 3 --execute --wait", "")
	if _, err := output(tool(t.Context(), "helm", "rollback", "fanfold", "--namespace="+r.namespace)); err == nil {
		t.Error("a rollback has dropped two nodes")
	}
	r.awaitLog("fanfold-check", "replicas=1 would stop nodes")
	l.check()
}

func (p *plane) testProduction(t *testing.T) {
	r := p.newRelease(t, "production", example("production"), "--set=backup.url=,backup.existingClaim=backups", "--set-json=envFrom=[]")
	r.kubectl("create", "-f", "testdata/backups.yaml")
	r.upgrade()
	r.await("queue list", "emails")
	l := r.startLoad()
	r.withoutRestart(func() {
		r.awaitMonitoring("fanfold.production.svc.cluster.local")
		r.refused("max_delivries", "--set=declared.queues[0].name=a,declared.queues[0].max_delivries=1")
		r.upgrade("--set=tls.hosts={new.example.com},declared.topics[0].name=orders")
		r.await("topic list", "orders")
		r.awaitMonitoring("new.example.com")

		r.kubectl("patch", "secret", "fanfold-monitoring", `--patch={"data":{"tls.crt":""}}`)
		r.runCronJob("fanfold-renew")
		r.awaitMonitoring("new.example.com")

		// The status is well only if each node answers at its advertised name.
		r.await("cluster status -o json --brokers fanfold.queues.example.com:9095", "fanfold-2.queues.example.com:9095")
		r.runCronJob("fanfold-backup")
	})

	l.stop()
	secrets := func() string {
		return r.kubectl("get", "secrets", "fanfold-admin", "fanfold-tls", "-o=jsonpath={..data}")
	}
	before := secrets()
	r.broken.Store("fanfold-0", true) // the other two need each other, and must still end
	r.await("cluster nodes", "down")
	succeed(t, "helm", "uninstall", "fanfold", "--namespace="+r.namespace)
	r.kubectl("wait", "pods", "--selector=app.kubernetes.io/name=fanfold", "--for=delete", "--timeout="+patience.String())
	r.broken.Clear()
	r.upgrade()
	if secrets() != before {
		t.Error("reinstalling has changed the Secrets")
	}
	l.check()
}

// awaitMonitoring asks each node as KEDA and Prometheus do, with the Secrets that the chart gives them.
func (r *release) awaitMonitoring(host string) {
	t := r.t
	nodes, err := r.secret(t.Context(), "fanfold-tls")
	must(t, err)
	own, err := r.secret(t.Context(), "fanfold-monitoring")
	must(t, err)
	certificate, err := tls.X509KeyPair(own["tls.crt"], own["tls.key"])
	must(t, err)
	config := trusting(nodes["ca.crt"])
	config.ServerName, config.Certificates = host, []tls.Certificate{certificate}
	var ref externalscaler.ScaledObjectRef
	must(t, json.Unmarshal([]byte(r.kubectl("get", "scaledobject/email-workers", "-o=jsonpath={.spec.triggers[0].metadata}")), &ref.ScalerMetadata))
	for node := range 3 {
		address := r.address(node) + ":9094"
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithNoProxy())
		must(t, err)
		eventually(t, func() error {
			_, err := externalscaler.NewExternalScalerClient(conn).IsActive(t.Context(), &ref)
			return err
		})
		must(t, conn.Close())
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+address+"/metrics", nil)
		must(t, err)
		resp, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
		must(t, err)
		must(t, resp.Body.Close())
		contains(t, resp.Status, "200")
	}
}

// The released manifest becomes the chart. Then updates meet a node that is down.
func (p *plane) testUpdates(t *testing.T) {
	r := p.newRelease(t, "updates", example("manifest"))
	dir := t.TempDir()
	succeed(t, *binary, "cluster", "init-tls", dir, "--nodes=all", "--hosts=*.fanfold-nodes.updates.svc.cluster.local,fanfold.updates.svc.cluster.local")
	r.kubectl("create", "secret", "generic", "fanfold-tls", "--from-file="+dir+"/node-all")
	r.kubectl("create", "secret", "generic", "fanfold-admin", "--from-literal=password="+rand.Text())
	r.kubectl("apply", "-f", "testdata/released.yaml")
	r.settle()
	l := r.startLoad()
	r.upgrade("--take-ownership", "--force-conflicts")

	r.withoutRestart(func() {
		r.refused("num.partitons", `--set=settings.num\.partitons=3`)
		r.broken.Store("fanfold-0", true)
		r.await("cluster nodes", "down")
		r.refused("is down", "--set=logLevel=debug,upgrade.waitSeconds=20")

		r.kubectl("rollout", "restart", "statefulset/fanfold")
		r.awaitLog("fanfold-2-pre-stop", "the metadata would have no majority")
		l.awaitJobs(30)
	})
	r.broken.Clear()
	r.settle()
	l.check()

	r.broken.Store("fanfold-0", true)
	r.await("cluster nodes", "down")
	r.kubectl("annotate", "pod/fanfold-1", "fanfold/force-stop=true")
	r.kubectl("delete", "pod/fanfold-1", "--timeout="+patience.String())
}

// One upgrade turns on a gateway and declares its entries. Helm does not wait for the pods, as by default.
func (p *plane) testNewGateway(t *testing.T) {
	const exchange = "--set=declared.exchanges[0].name=events"
	r := p.newRelease(t, "gateway")
	r.upgrade()
	r.refused("--amqp", exchange)
	r.upgrade("--wait=hookOnly", "--set=amqp=true,sqs=true", exchange, `--set=settings.push\.allowed\.hosts=localhost`)
	r.await("export", "name: events")
	succeed(t, "helm", "rollback", "fanfold", "1", "--namespace="+r.namespace)
	r.settle()
}

// Three nodes become five, three and five. In between, one of three loses its volume.
func (p *plane) testScaling(t *testing.T) {
	r := p.newRelease(t, "scaling")
	r.upgrade()
	l := r.startLoad()
	r.withoutRestart(func() {
		r.growToFive()
		r.refused("fanfold cluster decommission 4 --execute --wait; fanfold cluster decommission 3", "--set=replicas=3")
		r.await("cluster decommission 4 --execute --wait", "has left")
		r.await("cluster decommission 3 --execute --wait", "has left")
		r.upgrade("--set=replicas=3")
		r.kubectl("delete", "pvc/data-fanfold-3", "pvc/data-fanfold-4")
	})

	r.kubectl("delete", "pvc/data-fanfold-0", "pod/fanfold-0")
	r.awaitLog("fanfold-0", "fanfold cluster replace 0 --execute")
	r.await("cluster replace 0 --execute --wait", "Node 0 is replaced")
	r.settle()

	r.withoutRestart(r.growToFive)
	l.check()
}

func (r *release) growToFive() {
	r.upgrade("--set=replicas=5")
	if nodes := r.await("cluster nodes -o json", `"id": 4`); strings.Contains(nodes, `"replicas": 0`) {
		r.t.Fatalf("a node has no replicas: %s", nodes)
	}
}
