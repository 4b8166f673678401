package s3test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/fanfold/fanfold/internal/wait"
)

// Bucket exists in each store.
const Bucket = "fanfold"

const key = "test"

// Start runs a store until the test ends, and sets the variables of AWS's tools for it.
func Start(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("weed"); err != nil {
		t.Skip("it needs SeaweedFS's program weed in PATH; bash .ci/run installs it")
	}
	dir := t.TempDir()
	ports, address := freePorts(t)
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": key, "AWS_SESSION_TOKEN": "", "AWS_REGION": "us-east-1",
		"AWS_ENDPOINT_URL_S3": "http://" + address, "AWS_EC2_METADATA_DISABLED": "true",
	} {
		t.Setenv(name, value)
	}
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd := exec.CommandContext(t.Context(), "weed", append([]string{
		"-logdir=" + dir, "server", "-s3", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=64MiB", "-s3.port.iceberg=0",
	}, ports...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output, output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	if err := awaitBucket(t.Context(), address); err != nil {
		text, _ := os.ReadFile(output.Name())
		t.Fatalf("SeaweedFS does not serve: %v\n%s", err, text)
	}
}

// freePorts returns the flags for all ports, and the address for S3. The ports are below those that the system
// hands out, so that no connection takes one before the store does.
func freePorts(t *testing.T) (flags []string, address string) {
	names := []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc", "s3.port"}
	for port := 2000 + os.Getpid()%300*20; len(flags) < len(names); port++ {
		if port > 9000 {
			t.Fatal("no free ports for SeaweedFS")
		}
		address = fmt.Sprint("127.0.0.1:", port)
		if l, err := net.Listen("tcp", address); err == nil && l.Close() == nil {
			flags = append(flags, fmt.Sprintf("-%s=%d", names[len(flags)], port))
		}
	}
	return flags, address
}

// awaitBucket returns when an object can be written.
func awaitBucket(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	transport, err := minio.DefaultTransport(false)
	if err != nil {
		return err
	}
	defer transport.CloseIdleConnections()
	c, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(key, key, ""), Region: "us-east-1", MaxRetries: 1, Transport: transport})
	if err != nil {
		return err
	}
	for {
		_ = c.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{}) // an earlier round may have made it
		_, err := c.PutObject(ctx, Bucket, "ready", strings.NewReader("yes"), 3, minio.PutObjectOptions{})
		if err == nil || !wait.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}
