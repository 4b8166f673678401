package chart

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// release is the release fanfold in a namespace of its own, under the restricted Pod Security level.
type release struct {
	*kubelet
	t      *testing.T
	values []string
	client *sandbox   // has the environment and the Secrets of a node, and is no node
	mu     sync.Mutex // guards the client's files
}

func (p *plane) newRelease(t *testing.T, namespace string, values ...string) *release {
	succeed(t, "kubectl", "create", "namespace", namespace)
	succeed(t, "kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
	r := &release{kubelet: p.startKubelet(t, namespace), t: t, values: values}
	eventually(t, func() error { return r.api(t.Context(), http.MethodGet, "serviceaccounts/default", nil, nil) })
	pod := &corev1.Pod{Spec: nodePod(t, values...).Spec}
	pod.UID, pod.Spec.Volumes = "client", append(pod.Spec.Volumes, corev1.Volume{Name: "data"})
	var err error
	r.client, err = r.newSandbox(pod)
	must(t, err)
	return r
}

func (r *release) kubectl(args ...string) string {
	r.t.Helper()
	return succeed(r.t, "kubectl", append(args, "--namespace="+r.namespace)...)
}

func (r *release) helm(args ...string) error {
	always := []string{"upgrade", "--install", "fanfold", chartDir, "--namespace=" + r.namespace, "--wait", "--timeout=" + patience.String()}
	_, err := output(tool(r.t.Context(), "helm", slices.Concat(always, r.values, args)...))
	return err
}

// upgrade installs or upgrades, and waits until the cluster is well.
func (r *release) upgrade(args ...string) {
	r.t.Helper()
	must(r.t, r.helm(args...))
	r.settle()
}

func (r *release) settle() {
	r.t.Helper()
	r.kubectl("rollout", "status", "statefulset/fanfold", "--timeout="+patience.String())
	r.await("cluster status", "moving      nothing")
}

// refused tries an upgrade that the hook must refuse before the StatefulSet changes.
func (r *release) refused(reason string, args ...string) {
	r.t.Helper()
	generation := func() string { return r.kubectl("get", "statefulset/fanfold", "-o=jsonpath={.metadata.generation}") }
	before, logged := generation(), len(r.log("fanfold-check"))
	if r.helm(args...) == nil || generation() != before {
		r.t.Fatalf("%v was not refused", args)
	}
	contains(r.t, r.log("fanfold-check")[logged:], reason)
}

// withoutRestart checks that the processes of the first three nodes outlive do.
func (r *release) withoutRestart(do func()) {
	r.t.Helper()
	events := func() int {
		logs := r.log("fanfold-0") + r.log("fanfold-1") + r.log("fanfold-2")
		contains(r.t, logs, "is ready after")
		return strings.Count(logs, "is ready after") + strings.Count(logs, `"msg":"stopping"`)
	}
	before := events()
	do()
	if events() != before {
		r.t.Fatal("a node was stopped or restarted")
	}
}

// fanfold runs a command as a client in the namespace.
func (r *release) fanfold(ctx context.Context, line, input string) (string, error) {
	r.mu.Lock()
	err := r.client.refresh(ctx, r.client.pod)
	r.mu.Unlock()
	if err != nil {
		return "", err
	}
	cmd := r.client.command(ctx, r.client.pod.Spec.Containers[0], strings.Fields(line)...)
	cmd.Env = append(cmd.Env, "FANFOLD_BROKERS=fanfold."+r.namespace+".svc.cluster.local:9092")
	cmd.Stdin = strings.NewReader(input)
	return output(cmd)
}

// await repeats a command until it succeeds and prints want.
func (r *release) await(line, want string) (out string) {
	r.t.Helper()
	eventually(r.t, func() (err error) {
		if out, err = r.fanfold(r.t.Context(), line, ""); err != nil {
			return err
		}
		return lacks(out, want)
	})
	return out
}

func (r *release) awaitLog(name, want string) {
	r.t.Helper()
	eventually(r.t, func() error { return lacks(r.log(name), want) })
}

func (r *release) runCronJob(name string) {
	r.t.Helper()
	r.kubectl("create", "job", name, "--from=cronjob/"+name)
	r.kubectl("wait", "job/"+name, "--for=condition=Complete", "--timeout="+patience.String())
}

// load adds jobs to the queue "jobs", a few each second.
type load struct {
	*release
	stop              func()
	confirmed         []string // valid after stop
	succeeded, failed atomic.Int64
}

func (r *release) startLoad() *load {
	r.await("queue create jobs --partitions 6", "")
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	l := &load{release: r, stop: func() {
		cancel()
		running.Wait()
	}}
	r.t.Cleanup(l.stop)
	running.Go(func() {
		for i := 0; pause(ctx); i++ {
			job := fmt.Sprintf("job-%d\n", i)
			if _, err := r.fanfold(r.t.Context(), "produce jobs", job); err != nil {
				r.t.Log(err)
				l.failed.Add(1)
				continue
			}
			l.confirmed = append(l.confirmed, job)
			l.succeeded.Add(1)
		}
	})
	l.awaitJobs(5)
	return l
}

// awaitJobs waits until that many more jobs are confirmed.
func (l *load) awaitJobs(more int64) {
	l.t.Helper()
	goal := l.succeeded.Load() + more
	eventually(l.t, func() error {
		if missing := goal - l.succeeded.Load(); missing > 0 {
			return fmt.Errorf("%d jobs were not confirmed", missing)
		}
		return nil
	})
}

// check ends the load, and takes each confirmed job from the queue.
func (l *load) check() {
	l.t.Helper()
	l.stop()
	stored := strings.Count(l.await("consume jobs --exit", ""), "\n")
	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	defer cancel()
	taken, err := l.fanfold(ctx, fmt.Sprint("consume jobs --share-group jobs --count ", stored), "")
	must(l.t, err)
	for _, job := range l.confirmed {
		contains(l.t, taken, job)
	}
	l.t.Logf("all %d confirmed jobs were delivered; %d writes failed", len(l.confirmed), l.failed.Load())
}
