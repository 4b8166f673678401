package check

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"
)

// manifests are the objects of the file, each decoded strictly into the type of
// Kubernetes's own API: an unknown or repeated field is an error.
type manifests struct {
	set      appsv1.StatefulSet
	services map[string]corev1.Service
	budget   policyv1.PodDisruptionBudget
	network  networkingv1.NetworkPolicy
}

func readManifests(t *testing.T) manifests {
	t.Helper()
	m := manifests{services: map[string]corev1.Service{}}
	// The arguments that the file offers in comments must be right too.
	text := strings.NewReplacer("# - --sqs", "- --sqs", "# - --amqp", "- --amqp").Replace(read(t, "../kubernetes/fanfold.yaml"))
	for _, document := range strings.Split(text, "\n---\n") {
		var kind metav1.TypeMeta
		if err := yaml.Unmarshal([]byte(document), &kind); err != nil {
			t.Fatal(err)
		}
		var service corev1.Service
		into := map[string]any{
			"v1 Service": &service, "apps/v1 StatefulSet": &m.set, "policy/v1 PodDisruptionBudget": &m.budget,
			"networking.k8s.io/v1 NetworkPolicy": &m.network,
		}[kind.APIVersion+" "+kind.Kind]
		if into == nil {
			t.Fatalf("%s %s is not known here", kind.APIVersion, kind.Kind)
		}
		if err := yaml.UnmarshalStrict([]byte(document), into); err != nil {
			t.Errorf("%s: %v", kind.Kind, err)
		}
		if service.Name != "" {
			m.services[service.Name] = service
		}
	}
	return m
}

// matches tells whether a selector takes the pods of the set.
func (m *manifests) matches(t *testing.T, what string, selector *metav1.LabelSelector) {
	t.Helper()
	s, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil || s.Empty() || !s.Matches(labels.Set(m.set.Spec.Template.Labels)) {
		t.Errorf("%s selects %v, not the pods: %v", what, selector, err)
	}
}

func TestKubernetesObjectsBelongTogether(t *testing.T) {
	m := readManifests(t)
	if errs := validation.NameIsDNSLabel(m.set.Name, false); len(errs) > 0 {
		t.Error(errs)
	}
	m.matches(t, "the set", m.set.Spec.Selector)
	m.matches(t, "the disruption budget", m.budget.Spec.Selector)
	m.matches(t, "the network policy", &m.network.Spec.PodSelector)
	pod := m.set.Spec.Template.Spec
	for _, term := range pod.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		m.matches(t, "the anti-affinity", term.LabelSelector)
	}
	for _, spread := range pod.TopologySpreadConstraints {
		m.matches(t, "the spread", spread.LabelSelector)
	}
	container := pod.Containers[0]
	ports := map[string]int32{}
	for _, port := range container.Ports {
		ports[port.Name] = port.ContainerPort
	}
	known := func(what string, port intstr.IntOrString) {
		if _, ok := ports[port.StrVal]; !ok {
			t.Errorf("%s goes to port %s, which the pods do not have", what, port.String())
		}
	}
	for name, service := range m.services {
		m.matches(t, "the service "+name, &metav1.LabelSelector{MatchLabels: service.Spec.Selector})
		for _, port := range service.Spec.Ports {
			known("the service "+name, port.TargetPort)
		}
	}
	allowed := 0
	for _, rule := range m.network.Spec.Ingress {
		allowed += len(rule.Ports)
		for _, port := range rule.Ports {
			known("the network policy", *port.Port)
		}
		for _, peer := range rule.From {
			m.matches(t, "the network policy", peer.PodSelector)
		}
		if len(rule.From) == 0 && strings.Contains(fmt.Sprint(rule.Ports), "peers") {
			t.Error("the network policy lets everybody reach the peer port")
		}
	}
	equal(t, "the number of ports in the network policy", allowed, len(ports))
	equal(t, "the liveness probe", strings.Join(container.LivenessProbe.Exec.Command, " "), "/fanfold health --live")
	equal(t, "the readiness probe", strings.Join(container.ReadinessProbe.Exec.Command, " "), "/fanfold health")
	equal(t, "the volume that is mounted", container.VolumeMounts[0].Name, m.set.Spec.VolumeClaimTemplates[0].Name)
	headless, ok := m.services[m.set.Spec.ServiceName]
	if !ok || headless.Spec.ClusterIP != corev1.ClusterIPNone || !headless.Spec.PublishNotReadyAddresses {
		t.Errorf("the set's service %s gives no names to pods that are not ready", m.set.Spec.ServiceName)
	}
	equal(t, "how pods are started", m.set.Spec.PodManagementPolicy, appsv1.ParallelPodManagement)
	equal(t, "how many nodes may be away", m.budget.Spec.MaxUnavailable.IntValue(), 1)
}

// TestKubernetesArguments gives the program the arguments of each pod.
func TestKubernetesArguments(t *testing.T) {
	m := readManifests(t)
	container := m.set.Spec.Template.Spec.Containers[0]
	_, image := image(t)
	var seeds []string
	for ordinal := range int(*m.set.Spec.Replicas) {
		name := m.set.Name + "-" + strconv.Itoa(ordinal)
		seeds = append(seeds, name+"."+m.set.Spec.ServiceName+":9093")
		var args []string
		for _, arg := range container.Args {
			arg = strings.ReplaceAll(strings.ReplaceAll(arg, "$(POD_NAME)", name), "$(POD_NAMESPACE)", "apart")
			if strings.Contains(arg, "$(") {
				t.Errorf("%s is not replaced by the pod's", arg)
			}
			if arg == "--node-id=hostname" { // of the host that this test runs on
				arg = "--node-id=" + strconv.Itoa(ordinal)
			}
			args = append(args, arg)
		}
		values := serveSettings(t, image, args...)
		host := name + "." + m.set.Spec.ServiceName + ".apart.svc.cluster.local"
		equal(t, "the address told to clients", strings.TrimPrefix(values["advertised.listeners"], "PLAINTEXT://"), host+":9092")
		equal(t, "the address told to nodes", values["advertised.peer.listener"], host+":9093")
		equal(t, "the data directory", values["log.dirs"], container.VolumeMounts[0].MountPath)
		settingOf := map[string]string{"kafka": "listeners", "peers": "peer.listener", "http": "http.listen", "sqs": "sqs.listener", "amqp": "amqp.listener"}
		equal(t, "the number of ports", len(container.Ports), len(settingOf))
		for _, p := range container.Ports {
			if setting := settingOf[p.Name]; !strings.HasSuffix(values[setting], ":"+strconv.Itoa(int(p.ContainerPort))) {
				t.Errorf("%s is %s, the pod's port %s is %d", setting, values[setting], p.Name, p.ContainerPort)
			}
		}
		if ordinal == int(*m.set.Spec.Replicas)-1 {
			equal(t, "the seeds", values["cluster.seeds"], strings.Join(seeds, ","))
		}
	}
	equal(t, "the verb", container.Args[0], "serve")
	if !strings.Contains(strings.Join(container.Args, " "), "--node-id=hostname") {
		t.Error("the nodes' ids are not their ordinals")
	}
}

// README.md tells how to make the secrets. Pods have them where their arguments and variables
// say, and the certificate is for the names that other nodes and clients use.
func TestKubernetesSecrets(t *testing.T) {
	m := readManifests(t)
	pod := m.set.Spec.Template.Spec
	container, readme := pod.Containers[0], read(t, "../README.md")
	files := map[string]string{} // by path, the secret
	for _, volume := range pod.Volumes {
		if volume.Secret == nil {
			continue
		}
		if !strings.Contains(readme, "create secret generic "+volume.Secret.SecretName+" ") {
			t.Errorf("README.md does not make the secret %s", volume.Secret.SecretName)
		}
		equal(t, "the mode of a secret", *volume.Secret.DefaultMode, 0o440)
		for _, mount := range container.VolumeMounts {
			if mount.Name == volume.Name {
				files[mount.MountPath] = volume.Secret.SecretName
			}
		}
	}
	equal(t, "certificates", files["/secrets/tls"], "fanfold-tls")
	equal(t, "the password", files["/secrets/admin"], "fanfold-admin")
	args := strings.Join(container.Args, " ")
	for _, arg := range []string{"--peer-tls=/secrets/tls", "--admin-password-file=/secrets/admin/password"} {
		if !strings.Contains(args, arg) {
			t.Errorf("no %s in %s", arg, args)
		}
	}
	for _, variable := range container.Env {
		if directory, _, _ := strings.Cut(strings.TrimPrefix(variable.Value, "/secrets/"), "/"); strings.HasPrefix(variable.Value, "/secrets/") && files["/secrets/"+directory] == "" {
			t.Errorf("%s=%s is in no secret", variable.Name, variable.Value)
		}
	}
	certified(t, filepath.Join(initTLS(t, "Kubernetes"), "node-all"), "fanfold.fanfold", "fanfold.fanfold.svc.cluster.local", "localhost",
		"fanfold-0.fanfold-nodes.fanfold.svc.cluster.local", "fanfold-7.fanfold-nodes.fanfold.svc.cluster.local")
}

// The pod that recovers metadata has the data of a node, and gives the program what
// it takes.
func TestKubernetesRecovery(t *testing.T) {
	m := readManifests(t)
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte(read(t, "../kubernetes/recover.yaml")), &pod); err != nil {
		t.Fatal(err)
	}
	container, node := pod.Spec.Containers[0], m.set.Spec.Template.Spec
	equal(t, "the claim", pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName, m.set.Spec.VolumeClaimTemplates[0].Name+"-"+m.set.Name+"-0")
	equal(t, "the user", *pod.Spec.SecurityContext.RunAsUser, *node.SecurityContext.RunAsUser)
	equal(t, "the image", container.Image, node.Containers[0].Image)
	data := container.VolumeMounts[0].MountPath
	args := strings.Split(strings.ReplaceAll(strings.Join(container.Args, " "), data, t.TempDir()), " ")
	if _, err := tell(t.Context(), nil, args...); err == nil || !strings.Contains(err.Error(), "fanfold.json") {
		t.Errorf("of an empty directory the program says %v", err)
	}
}

// TestKubernetesPodsMayDoLittle holds the pods to what the strictest of
// Kubernetes's Pod Security Standards asks for.
func TestKubernetesPodsMayDoLittle(t *testing.T) {
	m := readManifests(t)
	pod := m.set.Spec.Template.Spec
	container := pod.Containers[0]
	s := container.SecurityContext
	if !*pod.SecurityContext.RunAsNonRoot || pod.SecurityContext.SeccompProfile.Type != corev1.SeccompProfileTypeRuntimeDefault ||
		*s.AllowPrivilegeEscalation || !*s.ReadOnlyRootFilesystem || len(s.Capabilities.Drop) != 1 || s.Capabilities.Drop[0] != "ALL" {
		t.Errorf("%+v %+v", pod.SecurityContext, s)
	}
	equal(t, "the user", *pod.SecurityContext.RunAsUser, 65532)
	equal(t, "whether pods speak to Kubernetes", *pod.AutomountServiceAccountToken, false)
	if *pod.TerminationGracePeriodSeconds < 30 {
		t.Error("too little time to hand leaderships over")
	}
}
