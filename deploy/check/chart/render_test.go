package chart

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

func render(t *testing.T, args ...string) string {
	t.Helper()
	return succeed(t, "helm", append([]string{"template", "fanfold", chartDir, "--namespace=shop"}, args...)...)
}

// objects decodes the objects of T's kind. An unknown or repeated field is an error.
func objects[T any](t *testing.T, rendered string) (all []T) {
	t.Helper()
	for document := range strings.SplitSeq(rendered, "\n---\n") {
		var meta metav1.TypeMeta
		must(t, yaml.Unmarshal([]byte(document), &meta))
		if meta.Kind == reflect.TypeFor[T]().Name() {
			var object T
			must(t, yaml.UnmarshalStrict([]byte(document), &object))
			all = append(all, object)
		}
	}
	return all
}

func nodePod(t *testing.T, args ...string) corev1.PodTemplateSpec {
	t.Helper()
	return objects[appsv1.StatefulSet](t, render(t, args...))[0].Spec.Template
}

func TestExamples(t *testing.T) {
	files, err := os.ReadDir(filepath.Join(chartDir, "examples"))
	must(t, err)
	for _, file := range files {
		t.Run(file.Name(), func(t *testing.T) {
			values := example(strings.TrimSuffix(file.Name(), ".yaml"))
			succeed(t, "helm", "lint", "--strict", chartDir, values)
			rendered := render(t, values)
			if rendered != render(t, values) {
				t.Error("rendering twice gives different objects")
			}
			objects[corev1.Service](t, rendered)
			checkNodeArguments(t, rendered)
			checkJobArguments(t, rendered)
		})
	}
}

func checkNodeArguments(t *testing.T, rendered string) {
	dir := t.TempDir()
	succeed(t, *binary, "cluster", "init-tls", dir, "--nodes=all", "--hosts=localhost")
	for _, config := range objects[corev1.ConfigMap](t, rendered) {
		must(t, os.WriteFile(filepath.Join(dir, "declared.yaml"), []byte(config.Data["declared.yaml"]), 0o600))
	}
	here := strings.NewReplacer("$(POD_NAME)", "fanfold-0", "$(POD_NAMESPACE)", "shop", "=hostname", "=0",
		"=/data", "="+dir, "=/declared/", "="+dir+"/", "=/secrets/tls", "="+dir+"/node-all")
	args := objects[appsv1.StatefulSet](t, rendered)[0].Spec.Template.Spec.Containers[0].Args
	for i := range args {
		args[i] = here.Replace(args[i])
	}
	succeed(t, *binary, append(args, "--check")...)
}

func checkJobArguments(t *testing.T, rendered string) {
	jobs := objects[batchv1.Job](t, rendered)
	for _, cron := range objects[batchv1.CronJob](t, rendered) {
		jobs = append(jobs, batchv1.Job{Spec: cron.Spec.JobTemplate.Spec})
	}
	for _, job := range jobs {
		pod := job.Spec.Template.Spec
		for _, c := range append(pod.InitContainers, pod.Containers...) {
			succeed(t, *binary, append(c.Args, "--help")...)
		}
	}
}

func TestWrongValuesAreNamed(t *testing.T) {
	for values, reason := range map[string]string{
		"replica=3":                                 "'replica' not allowed",
		"backup.shedule=@daily":                     "'shedule' not allowed",
		"merge.Statefulset.spec.replicas=1":         "'Statefulset' does not match",
		"merge.Service/fanfld.spec.type=NodePort":   "there is no Service/fanfld",
		"replicas=2":                                "two nodes survive no failure",
		"backup.schedule=@daily":                    "either backup.url or",
		"secure=false,external.domain=example.com":  "needs secure: true",
		"tls.certManager=true,tls.existingSecret=a": "excludes",
		"storage.size=20GB":                         "'20GB' does not match",
		"declared=queues.yaml":                      "--set-file",

		"merge.StatefulSet.spec.template.spec.containers[0].name=a": "would replace",
	} {
		_, err := output(tool(t.Context(), "helm", "template", "fanfold", chartDir, "--set", values))
		contains(t, fmt.Sprint(err), reason)
	}
}

func TestMergeTakesTheNameOfEachObject(t *testing.T) {
	for _, values := range []string{example("production"), example("operators")} {
		args := []string{values}
		for _, o := range regexp.MustCompile(`(?m)^kind: (\w+)\nmetadata:\n  name: ([\w-]+)`).FindAllStringSubmatch(render(t, values), -1) {
			args = append(args, fmt.Sprintf("--set=merge.%s/%s.metadata.labels.team=platform", o[1], o[2]))
		}
		contains(t, render(t, args...), "team: platform")
	}
}

func TestValuesReachThePods(t *testing.T) {
	pod := nodePod(t, example("production"), "--set=merge.StatefulSet/fanfold.spec.template.spec.priorityClassName=high").Spec
	contains(t, fmt.Sprint(pod.Containers[0].Args), "--set=log.retention.ms=604800000 ")
	contains(t, pod.Containers[0].EnvFrom[0].SecretRef.Name, "aws")
	contains(t, pod.PriorityClassName, "high")
	contains(t, render(t, example("operators")), `up{job="fanfold",namespace="shop"} == 0`)
}

func TestZonesBecomeRacks(t *testing.T) {
	const on = "--set=racksFromZones=true"
	racks := func(args ...string) (all []string) {
		for _, v := range nodePod(t, args...).Spec.Containers[0].Env {
			switch {
			case v.Name != "FANFOLD_BROKER_RACK":
			case v.ValueFrom != nil:
				all = append(all, v.ValueFrom.FieldRef.FieldPath)
			default:
				all = append(all, v.Value)
			}
		}
		return all
	}
	if got := racks(); got != nil {
		t.Errorf("by default, the rack is %v", got)
	}
	if got := racks(on); !reflect.DeepEqual(got, []string{"metadata.labels['topology.kubernetes.io/zone']"}) {
		t.Errorf("the rack is %v", got)
	}
	if got := racks(on, "--set=env[0].name=FANFOLD_BROKER_RACK,env[0].value=east"); !reflect.DeepEqual(got, []string{"east"}) {
		t.Errorf("with an explicit rack, the rack is %v", got)
	}
	if got := strings.Count(render(t, on), "FANFOLD_BROKER_RACK"); got != 1 {
		t.Errorf("%d containers have a rack", got)
	}
}

func TestImageHasTheVersionOfTheChart(t *testing.T) {
	var chart struct{ Version, AppVersion string }
	must(t, yaml.Unmarshal([]byte(succeed(t, "helm", "show", "chart", chartDir)), &chart))
	if chart.AppVersion != chart.Version {
		t.Errorf("the chart has the version %q and the appVersion %q", chart.Version, chart.AppVersion)
	}
	image := regexp.MustCompile(`(?m)^[ -]+image: (.*)$`)
	for tag, want := range map[string]string{"": "fanfold:" + chart.Version, "local": "fanfold:local"} {
		images := image.FindAllStringSubmatch(render(t, example("production"), "--set=image.repository=fanfold,image.tag="+tag), -1)
		if len(images) == 0 {
			t.Fatal("no container has an image")
		}
		for _, got := range images {
			if got[1] != want {
				t.Errorf("with image.tag=%s, a container has the image %s, want %s", tag, got[1], want)
			}
		}
	}
}

func TestOpenShiftChoosesTheUser(t *testing.T) {
	fixed := regexp.MustCompile(`runAsUser|runAsGroup|fsGroup\b`)
	if !fixed.MatchString(render(t, example("production"))) {
		t.Error("by default no pod names its user")
	}
	rendered := render(t, example("production"), "--set=openshift=true")
	if found := fixed.FindString(rendered); found != "" {
		t.Errorf("a pod has %s", found)
	}
	contains(t, rendered, "runAsNonRoot: true")
}

// An application's chart often has the release's name on its own objects and pods.
func TestSubchartHasNamesOfItsOwn(t *testing.T) {
	parent := t.TempDir()
	must(t, os.CopyFS(filepath.Join(parent, "charts", "fanfold"), os.DirFS(chartDir)))
	const chart = "{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: fanfold, version: '>=0.0.0-0', condition: fanfold.enabled}]}"
	must(t, os.WriteFile(filepath.Join(parent, "Chart.yaml"), []byte(chart), 0o600))
	nodes := objects[appsv1.StatefulSet](t, succeed(t, "helm", "template", "shop", parent, "--set=fanfold.enabled=true"))[0]
	contains(t, nodes.Name, "shop-fanfold")
	contains(t, nodes.Spec.Selector.MatchLabels["app.kubernetes.io/name"], "shop-fanfold")

	renamed := succeed(t, "helm", "template", "other", chartDir, "--namespace=shop", "--set=fullnameOverride=fanfold", example("production"), example("operators"))
	if renamed != render(t, example("production"), example("operators")) {
		t.Error("an object has the release's name in spite of fullnameOverride")
	}
}

func TestScalingAndDeclaringChangeNoPod(t *testing.T) {
	if !reflect.DeepEqual(nodePod(t, example("production")), nodePod(t, example("production"), "--set=replicas=5,declared.topics[0].name=new")) {
		t.Error("all nodes would restart")
	}
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	dir := t.TempDir()
	succeed(t, "bash", filepath.Join(chartDir, "generate.sh"), dir)
	for _, name := range []string{"kubernetes/fanfold.yaml", "chart/files/alerts.yaml"} {
		if _, err := output(tool(t.Context(), "diff", filepath.Join("../..", name), filepath.Join(dir, name))); err != nil {
			t.Errorf("run: bash deploy/chart/generate.sh\n%v", err)
		}
	}
}
