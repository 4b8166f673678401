package chart

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// kubelet runs the pods of one namespace: their containers, readiness probes and preStop hooks. It
// enforces no limits, no liveness probe and no grace period.
type kubelet struct {
	*plane
	namespace, dir, subnet string

	hosts  atomic.Value // the lines of /etc/hosts that all pods share
	claims sync.Map     // the directory of each claim, by its UID
	broken sync.Map     // has the names of pods whose processes must not run
}

// dirWithRoom returns a directory for the volumes. The chart refuses to upgrade a cluster whose disks are
// 95 % full. So if the machine's disk is close to that, the directory is a file system in memory.
func dirWithRoom(t *testing.T) string {
	dir := t.TempDir()
	var disk syscall.Statfs_t
	must(t, syscall.Statfs(dir, &disk))
	if disk.Bavail > disk.Blocks/10 {
		return dir
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4g"); err != nil {
		t.Skipf("the disk of %s is nearly full, and no other can be mounted: %v; set TMPDIR to a disk with room", dir, err)
	}
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

func (p *plane) startKubelet(t *testing.T, namespace string) *kubelet {
	k := &kubelet{plane: p, namespace: namespace, dir: dirWithRoom(t), subnet: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))}
	var running sync.WaitGroup
	running.Go(func() {
		seen := map[types.UID]bool{}
		for pause(t.Context()) {
			for _, pod := range k.observe(t.Context()) {
				if seen[pod.UID] {
					continue
				}
				seen[pod.UID] = true
				running.Go(func() {
					if err := k.runPod(t.Context(), &pod); err != nil && t.Context().Err() == nil {
						t.Logf("pod %s: %v", pod.Name, err)
					}
				})
			}
		}
	})
	t.Cleanup(func() {
		running.Wait()
		for _, name := range []string{"secrets", "check", "finish", "backup", "0", "1", "2", "3", "4"} {
			if t.Failed() {
				t.Logf("the log of fanfold-%s ends with:\n%s", name, tail(k.log("fanfold-"+name)))
			}
		}
	})
	return k
}

func (k *kubelet) api(ctx context.Context, method, path string, body, into any) error {
	return k.call(ctx, method, "/api/v1/namespaces/"+k.namespace+"/"+path, body, into)
}

func (k *kubelet) secret(ctx context.Context, name string) (files, error) {
	var secret corev1.Secret
	err := k.api(ctx, http.MethodGet, "secrets/"+name, nil, &secret)
	return secret.Data, err
}

func (k *kubelet) address(ordinal int) string { return fmt.Sprint(k.subnet, 10+ordinal) }

// log returns the output of all pods that had this name, or belonged to this Job.
func (k *kubelet) log(name string) string {
	text, _ := os.ReadFile(filepath.Join(k.dir, name+".log")) // none has run yet
	return string(text)
}

// observe returns the pods, and updates the host names. It returns nil if the API server fails.
func (k *kubelet) observe(ctx context.Context) []corev1.Pod {
	var pods corev1.PodList
	var services corev1.ServiceList
	if errors.Join(k.api(ctx, http.MethodGet, "pods", nil, &pods), k.api(ctx, http.MethodGet, "services", nil, &services)) != nil {
		return nil
	}
	var hosts strings.Builder
	domain := k.namespace + ".svc.cluster.local"
	for _, service := range services.Items {
		external := service.Annotations["external-dns.alpha.kubernetes.io/hostname"]
		for _, pod := range pods.Items {
			if !isEndpoint(&service, &pod) {
				continue
			}
			name := service.Name
			if service.Spec.ClusterIP == corev1.ClusterIPNone {
				name = pod.Name + "." + name
			}
			fmt.Fprintln(&hosts, k.address(ordinal(&pod)), name, name+"."+domain, external)
		}
		fmt.Fprintln(&hosts, k.address(-1), service.Name+"."+domain) // it has an address even without pods
	}
	k.hosts.Store(hosts.String())
	return pods.Items
}

func isEndpoint(service *corev1.Service, pod *corev1.Pod) bool {
	for label, value := range service.Spec.Selector {
		if pod.Labels[label] != value {
			return false
		}
	}
	return service.Spec.PublishNotReadyAddresses || isReady(pod) && pod.DeletionTimestamp == nil
}

func isReady(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// runPod follows a pod until its containers have ended, and reports that.
func (k *kubelet) runPod(ctx context.Context, pod *corev1.Pod) error {
	path := "pods/" + pod.Name
	binding := corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Target: corev1.ObjectReference{Name: "localhost"}}
	s, err := k.newSandbox(pod)
	if err != nil {
		return err
	}
	for s.attach(ctx) != nil { // the pod is pending
		if !pause(ctx) {
			return ctx.Err()
		}
	}
	if err := errors.Join(k.api(ctx, http.MethodPost, path+"/binding", binding, nil), s.refresh(ctx, pod)); err != nil {
		return err
	}
	containers := &containers{sandbox: s}
	defer containers.kill()
	for pause(ctx) {
		var current corev1.Pod
		if err := k.api(ctx, http.MethodGet, path, nil, &current); err != nil {
			return err
		}
		_ = s.refresh(ctx, &current) // as in Kubernetes, the files stay if their source is deleted
		phase, ready := containers.step(ctx, &current)
		if phase != current.Status.Phase || ready != isReady(&current) {
			condition := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: metav1.Now()}
			if ready {
				condition.Status = corev1.ConditionTrue
			}
			current.Status.Phase, current.Status.Conditions = phase, []corev1.PodCondition{condition}
			if k.api(ctx, http.MethodPut, path+"/status", current, nil) != nil {
				continue // the pod has changed meanwhile
			}
		}
		if phase == corev1.PodRunning {
			continue
		}
		if current.DeletionTimestamp != nil {
			now := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &pod.UID}}
			_ = k.api(ctx, http.MethodDelete, path, now, nil) // its controller may have been faster
		}
		break
	}
	return nil
}

// containers is the state of a pod's processes.
type containers struct {
	*sandbox
	main, preStop *process
	started       int // containers of a Job
	terminated    bool
}

// step does what is due, and returns the pod's status.
func (c *containers) step(ctx context.Context, pod *corev1.Pod) (phase corev1.PodPhase, ready bool) {
	if pod.Spec.RestartPolicy == corev1.RestartPolicyNever {
		return c.stepJob(ctx), false
	}
	node := pod.Spec.Containers[0]
	_, broken := c.broken.Load(pod.Name)
	switch deleted := pod.DeletionTimestamp != nil; {
	case deleted && !c.main.runs():
		return corev1.PodSucceeded, false
	case broken:
		c.kill()
	case !c.main.runs():
		c.main = c.start(ctx, pod.Name, node, node.Args)
	case !deleted:
		ready = isReady(pod) || c.command(ctx, node, node.ReadinessProbe.Exec.Command[1:]...).Run() == nil
	case c.preStop == nil && node.Lifecycle != nil:
		c.preStop = c.start(ctx, pod.Name+"-pre-stop", node, node.Lifecycle.PreStop.Exec.Command[1:])
	case !c.preStop.runs() && !c.terminated:
		c.terminated = c.main.cmd.Process.Signal(syscall.SIGTERM) == nil
	}
	return corev1.PodRunning, ready
}

// stepJob runs the containers of a Job one after the other.
func (c *containers) stepJob(ctx context.Context) corev1.PodPhase {
	all := slices.Concat(c.pod.Spec.InitContainers, c.pod.Spec.Containers)
	switch {
	case c.main.runs():
	case c.main != nil && c.main.err != nil:
		return corev1.PodFailed
	case c.started == len(all):
		return corev1.PodSucceeded
	default:
		c.main = c.start(ctx, c.pod.Labels["job-name"], all[c.started], all[c.started].Args)
		c.started++
	}
	return corev1.PodRunning
}

func (c *containers) kill() {
	for _, p := range []*process{c.main, c.preStop} {
		if p.runs() {
			_ = p.cmd.Process.Kill() // it may just have ended
			<-p.alive.Done()
		}
	}
}

type process struct {
	cmd   *exec.Cmd
	alive context.Context
	err   error // valid when alive has ended
}

func (p *process) runs() bool { return p != nil && p.alive.Err() == nil }

func (s *sandbox) start(ctx context.Context, logName string, c corev1.Container, args []string) *process {
	alive, ended := context.WithCancel(context.WithoutCancel(ctx))
	p := &process{cmd: s.command(ctx, c, args...), alive: alive}
	log, err := os.OpenFile(filepath.Join(s.dir, logName+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err == nil {
		defer log.Close()
		p.cmd.Stdout, p.cmd.Stderr = log, log
		err = p.cmd.Start()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "start a container:", err)
		p.err = err
		ended()
		return p
	}
	go func() {
		defer ended()
		p.err = p.cmd.Wait()
	}()
	return p
}
