package interop

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
)

// awsBroker is a Fanfold with the port for SQS and SNS.
type awsBroker struct {
	*broker.Broker
	binary, endpoint string
}

func startAWSBroker(t *testing.T, dir string, flags ...string) awsBroker {
	t.Helper()
	kind, ok := suite.kind.(broker.Fanfold)
	if !ok {
		t.Skip("only Fanfold speaks SQS and SNS")
	}
	address, err := broker.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	kind.Flags = append([]string{"--sqs=" + address, "--set", "offsets.topic.num.partitions=2", "--set", "sqs.waits.ms=60000"}, flags...)
	b, err := broker.Start(t.Context(), kind, dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Kill() }) // it may have been stopped
	return awsBroker{b, kind.Binary, "http://" + address}
}

// inCache is a folder that setup.sh fills for the long run.
func inCache(t *testing.T, parts ...string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(append([]string{cache, "fanfold"}, parts...)...)
}

// run runs a program that prints "ok NAME" or "FAIL NAME: why". It inherits no variable and no home, so
// it has no credentials, profile or proxy of the user, and calls only this broker.
func (b awsBroker) run(t *testing.T, credentials []string, argv ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*programTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.WaitDelay = t.TempDir(), 3*time.Second
	cmd.Env = append([]string{
		"HOME=" + cmd.Dir, "PATH=" + inCache(t, "aws-tools", "bin") + ":" + os.Getenv("PATH"), "LANG=C.UTF-8", "AWS_PAGER=",
		"AWS_ENDPOINT_URL=" + b.endpoint, "AWS_EC2_METADATA_DISABLED=true", "AWS_REGION=us-east-1", "AWS_DEFAULT_REGION=us-east-1",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT=" + b.endpoint,
	}, credentials...)
	out, err := cmd.CombinedOutput()
	passed := 0
	for line := range strings.Lines(string(out)) {
		if strings.HasPrefix(line, "ok ") {
			passed++
		} else if strings.HasPrefix(line, "FAIL ") {
			t.Error(line)
		}
	}
	if t.Logf("%d checks passed", passed); err != nil || passed == 0 || t.Failed() {
		t.Errorf("%v\n%s\nthe broker's log ends:\n%s", err, out, b.LogTail())
	}
}

// key makes a user with an access key, and returns the variables for it.
func (b awsBroker) key(t *testing.T) []string {
	t.Helper()
	var out []byte
	for _, verb := range []string{"user create alice --generate", "user key create alice"} {
		var err error
		if out, err = exec.CommandContext(t.Context(), b.binary, append(strings.Fields(verb), "--brokers", b.Addr)...).Output(); err != nil {
			t.Fatalf("%s: %v", verb, err)
		}
	}
	return strings.Fields(string(out))
}

var dummyKey = []string{"AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy"}

func boto3(t *testing.T, args ...string) []string {
	t.Helper()
	return append([]string{filepath.Join(suite.work, "venv", "bin", "python"), abs(t, "clients/aws/python/jobs.py")}, args...)
}

// TestBoto3 runs the cases in which emulators of SQS and SNS often differ from AWS.
func TestBoto3(t *testing.T) { startAWSBroker(t, t.TempDir()).run(t, dummyKey, boto3(t)...) }

// TestBoto3Signed makes a key, and then starts the broker so that it serves nobody without a login.
func TestBoto3Signed(t *testing.T) {
	dir := t.TempDir()
	b := startAWSBroker(t, dir)
	key, address := b.key(t), strings.TrimPrefix(b.endpoint, "http://")
	if err := b.Stop(); err != nil {
		t.Fatal(err)
	}
	closed := startProcess(t, "fanfold", []string{
		b.binary, "serve", "--data-dir", filepath.Join(dir, "data"), "--listen", "SASL_PLAINTEXT://" + b.Addr, "--http-listen", "127.0.0.1:0", "--sqs=" + address,
	})
	for end := time.Now().Add(programTime); ; <-time.After(20 * time.Millisecond) {
		if conn, err := net.Dial("tcp", address); err == nil {
			_ = conn.Close()
			break
		} else if closed.hasEnded() || time.Now().After(end) {
			t.Fatal(closed.wait())
		}
	}
	b.run(t, key, boto3(t, "signed")...)
	closed.end(t, syscall.SIGTERM)
}

// TestAWSPrograms runs the other SDKs and tools. All but Celery, whose URL has a dummy key, sign with a real one.
func TestAWSPrograms(t *testing.T) {
	if !suite.full {
		t.Skip("in long runs only (run.sh --long)")
	}
	home, err := jdk()
	if err != nil {
		t.Fatal(err)
	}
	java := []string{
		filepath.Join(home, "bin", "java"), "-Xmx256m", "-XX:+UseSerialGC", noPerfFile, "-XX:TieredStopAtLevel=1",
		"-cp", filepath.Join(suite.work, "aws-classes") + ":" + inCache(t, "aws-java", "lib", "*"),
	}
	node, err := exec.LookPath("node")
	if err != nil {
		t.Fatal(err)
	}
	for name, argv := range map[string][]string{
		"cli":      {"bash", abs(t, "clients/aws/cli.sh")},
		"go":       {filepath.Join(suite.work, "bin", "aws-go")},
		"java":     append(java[:len(java):len(java)], "SdkJobs"),
		"spring":   append(java[:len(java):len(java)], "spring.SpringJobs"),
		"js":       {node, filepath.Join(suite.work, "aws-js", "jobs.mjs")},
		"celery":   {filepath.Join(suite.work, "celery", "bin", "python"), abs(t, "clients/aws/python/tasks.py")},
		"opentofu": {"bash", abs(t, "clients/aws/tofu/apply.sh"), inCache(t, "aws-tools", "plugins")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // OpenTofu's provider mostly waits
			b := startAWSBroker(t, t.TempDir())
			b.run(t, b.key(t), argv...)
		})
	}
}
