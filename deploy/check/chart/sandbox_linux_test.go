package chart

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"
)

// A sandbox is the root directory of a pod. Volumes are copied or moved into it, and its /etc/hosts
// stands in for DNS and Services. Each node's pod has its own loopback address.
type sandbox struct {
	*kubelet
	pod  *corev1.Pod
	root string
}

type files = map[string][]byte

func (k *kubelet) newSandbox(pod *corev1.Pod) (*sandbox, error) {
	s := &sandbox{k, pod, filepath.Join(k.dir, string(pod.UID))}
	if err := s.write("/etc", files{"nsswitch.conf": []byte("hosts: files\n")}); err != nil {
		return nil, err
	}
	return s, os.Link(k.program(pod.Spec.Containers[0].Image), s.root+"/fanfold")
}

// program returns the program in an image. It is the one under test, unless the tag is that of an earlier release.
func (p *plane) program(image string) string {
	_, tag, _ := strings.Cut(image, ":")
	if path, ok := p.programs.Load(tag); ok {
		return fmt.Sprint(path)
	}
	return *binary
}

// ordinal returns the number of a node's pod, or -1.
func ordinal(pod *corev1.Pod) int {
	n, err := strconv.Atoi(pod.Labels["apps.kubernetes.io/pod-index"])
	if err != nil {
		return -1
	}
	return n
}

// command prepares the program in a container. The pods share this machine's name and network, so
// "hostname" and 0.0.0.0 are replaced with the pod's own.
func (s *sandbox) command(ctx context.Context, c corev1.Container, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/fanfold")
	cmd.Env = []string{"FANFOLD_HTTP_LISTEN=pod:9094", "KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT=" + s.port}
	pairs := []string{"0.0.0.0", "pod", "=hostname", fmt.Sprint("=", ordinal(s.pod))}
	for _, v := range c.Env {
		if v.ValueFrom != nil {
			v.Value = field(s.pod, v.ValueFrom.FieldRef.FieldPath)
		}
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
		pairs = append(pairs, "$("+v.Name+")", v.Value)
	}
	for _, arg := range args {
		cmd.Args = append(cmd.Args, strings.NewReplacer(pairs...).Replace(arg))
	}
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Chroot: s.root, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	return cmd
}

func field(pod *corev1.Pod, path string) string {
	if key, ok := strings.CutPrefix(path, "metadata.annotations"); ok {
		return pod.Annotations[strings.Trim(key, "[']")]
	}
	return map[string]string{"metadata.name": pod.Name, "metadata.namespace": pod.Namespace}[path]
}

// mounts returns the pod's volumes by their paths.
func (s *sandbox) mounts() map[string]corev1.Volume {
	spec, all := s.pod.Spec, map[string]corev1.Volume{}
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, m := range c.VolumeMounts {
			all[m.MountPath] = spec.Volumes[slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name })]
		}
	}
	return all
}

// refresh brings host names and the files of volumes up to date.
func (s *sandbox) refresh(ctx context.Context, current *corev1.Pod) error {
	failed := s.write("/etc", files{"hosts": fmt.Appendf(nil, "%s localhost pod\n%s", s.address(ordinal(s.pod)), s.hosts.Load())})
	for path, volume := range s.mounts() {
		if volume.PersistentVolumeClaim != nil {
			continue
		}
		content, err := s.content(ctx, current, volume)
		if err == nil {
			err = s.write(path, content)
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

func (s *sandbox) content(ctx context.Context, pod *corev1.Pod, v corev1.Volume) (content files, err error) {
	content = files{}
	switch {
	case v.Secret != nil:
		content, err = s.secret(ctx, v.Secret.SecretName)
		maps.DeleteFunc(content, func(key string, _ []byte) bool {
			return v.Secret.Items != nil && !slices.Contains(v.Secret.Items, corev1.KeyToPath{Key: key, Path: key})
		})
	case v.ConfigMap != nil:
		var config corev1.ConfigMap
		err = s.api(ctx, http.MethodGet, "configmaps/"+v.ConfigMap.Name, nil, &config)
		for name, text := range config.Data {
			content[name] = []byte(text)
		}
	case v.DownwardAPI != nil:
		for _, item := range v.DownwardAPI.Items {
			content[item.Path] = []byte(field(pod, item.FieldRef.FieldPath))
		}
	case v.Projected != nil:
		var issued struct{ Status struct{ Token string } }
		err = s.api(ctx, http.MethodPost, "serviceaccounts/"+pod.Spec.ServiceAccountName+"/token", struct{}{}, &issued)
		content = files{"token": []byte(issued.Status.Token), "ca.crt": s.authority, "namespace": []byte(pod.Namespace)}
	}
	return content, err
}

func (s *sandbox) write(dir string, content files) error {
	err := os.MkdirAll(s.root+dir, 0o700)
	for name, data := range content {
		path := filepath.Join(s.root, dir, name)
		if old, missing := os.ReadFile(path); missing != nil || !bytes.Equal(old, data) {
			err = errors.Join(err, os.WriteFile(path+".new", data, 0o600), os.Rename(path+".new", path))
		}
	}
	return err
}

// attach moves the pod's claims here from the pods that had them last.
func (s *sandbox) attach(ctx context.Context) error {
	for path, volume := range s.mounts() {
		if volume.PersistentVolumeClaim == nil {
			continue
		}
		var claim corev1.PersistentVolumeClaim
		err := s.api(ctx, http.MethodGet, "persistentvolumeclaims/"+volume.PersistentVolumeClaim.ClaimName, nil, &claim)
		if err != nil {
			return err
		}
		if claim.DeletionTimestamp != nil {
			return errors.New("the claim is being deleted")
		}
		if last, used := s.claims.Swap(claim.UID, s.root+path); used {
			err = os.Rename(fmt.Sprint(last), s.root+path)
		} else {
			err = os.Mkdir(s.root+path, 0o700)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
