package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/fanfold/fanfold/interop/amqpdiff"
	"github.com/fanfold/fanfold/interop/broker"
)

// amqpBroker is a broker of a test's own, which lets guest in.
type amqpBroker struct{ address, management string }

func (b amqpBroker) url() string { return "amqp://guest:guest@" + b.address }

// startAMQP starts Fanfold. With INTEROP_AMQP=rabbitmq it starts RabbitMQ, to check the tests themselves.
func startAMQP(t *testing.T) amqpBroker {
	t.Helper()
	if os.Getenv("INTEROP_AMQP") == "rabbitmq" {
		return startRabbitMQ(t)
	}
	address, err := broker.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return amqpBroker{address, httpBroker(t, "--set", "amqp.listener="+address)}
}

func startRabbitMQ(t *testing.T) amqpBroker {
	t.Helper()
	kind, err := broker.NewRabbitMQ(inCache(t, "rabbitmq-4.2.5"))
	if err != nil {
		t.Fatal(err)
	}
	mapper := kind.Mapper(t.Context())
	if err := mapper.Start(); err != nil {
		t.Fatalf("%v; run.sh --long installs RabbitMQ", err)
	}
	t.Cleanup(func() { _ = mapper.Wait() }) // it says that it was killed
	return amqpBroker{startOwn(t, kind).Addr, fmt.Sprint("127.0.0.1:", kind.Management)}
}

// TestAMQPJobs runs programs that are written for RabbitMQ. Each uses names of its own.
func TestAMQPJobs(t *testing.T) {
	b := startAMQP(t)
	jdk, err := jdk()
	if err != nil {
		t.Fatal(err)
	}
	python := func(venv, file string, more ...string) []string {
		return append([]string{filepath.Join(suite.work, venv, "bin", "python"), "-B", abs(t, "clients/amqp/python/"+file), b.url()}, more...)
	}
	jobs := map[string][]string{
		"tutorials": python("venv", "tutorials.py"),
		"dramatiq":  python("venv", "dramatiq_jobs.py"),
		"amqplib":   {"node", filepath.Join(suite.work, "js", "amqplib.mjs"), b.url()},
	}
	if suite.full {
		jobs["oslo"] = python("oslo", "oslo_jobs.py")
		jobs["symfony"] = []string{"php", abs(t, "clients/amqp/php/messenger.php"), b.url()}
		jobs["spring"] = []string{
			filepath.Join(jdk, "bin", "java"), "-Xmx256m", "-XX:+UseSerialGC", noPerfFile, "-XX:TieredStopAtLevel=1",
			"-cp", filepath.Join(suite.work, "spring-amqp-classes") + ":" + inCache(t, "spring-amqp", "lib", "*"), "SpringJobs", b.url(),
		}
	}
	for name, argv := range jobs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			startProcess(t, name, argv).checks(t)
		})
	}
	t.Run("amqp091-go", func(t *testing.T) {
		t.Parallel()
		goJobs(t, b)
	})
	if suite.full {
		t.Run("celery", func(t *testing.T) {
			t.Parallel()
			for _, queues := range []string{"classic", "quorum"} { // in turn: control commands reach all workers
				argv := python("celery-amqp", "celery_jobs.py", "http://guest:guest@"+b.management+"/api/", queues)
				t.Run(queues, func(t *testing.T) { startProcess(t, "celery", argv).checks(t) })
			}
		})
	}
}

// TestAMQPDifferential sends random sequences of methods to RabbitMQ and to Fanfold.
func TestAMQPDifferential(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	brokers := amqpdiff.Brokers{RabbitMQ: startRabbitMQ(t).address, Fanfold: startAMQP(t).address}
	result, err := brokers.Search(suite.seed, 500)
	if err != nil {
		t.Error(err)
	}
	for _, d := range result.Differences {
		t.Errorf("FANFOLD_SEED=%d, %s", suite.seed, d)
	}
	t.Logf("%d sequences agree, and %d more when they are run slowly", result.Agreed, len(result.Chance))
	for why, count := range result.Known {
		t.Logf("%d end at a known difference: %s", count, why)
	}
}
