package test

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helm.sh/helm/v4/pkg/chart/common"
	helmutil "helm.sh/helm/v4/pkg/chart/common/util"
	helmchart "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// manifests holds the objects of a Helm release.
type manifests struct {
	nodes     appsv1.StatefulSet
	followers appsv1.Deployment
	config    corev1.ConfigMap // of the pods' revision
	bootstrap corev1.ConfigMap
	policy    networkingv1.NetworkPolicy
	idle      corev1.Pod // for maintenance
	secret    corev1.Secret
	password  corev1.Secret
	budget    policyv1.PodDisruptionBudget
	account   corev1.ServiceAccount
	role      rbacv1.Role
	binding   rbacv1.RoleBinding
	services  map[string]corev1.Service
	monitors  int
	// the pre-delete hook
	job        batchv1.Job
	jobRole    rbacv1.Role
	jobBinding rbacv1.RoleBinding
	rules      map[string]any // of Prometheus
}

var separator = regexp.MustCompile(`(?m)^---$`)

// render renders the chart. Each manifest has to have the fields that Kubernetes knows, and no others.
func render(t *testing.T, values string) manifests {
	t.Helper()
	return renderFor(t, values, nil)
}

// renderFor is like render, for a given version of Kubernetes.
func renderFor(t *testing.T, values string, kubernetes *common.Capabilities) manifests {
	t.Helper()
	return renderChart(t, loadChart(t), values, kubernetes)
}

func loadChart(t *testing.T) *helmchart.Chart {
	t.Helper()
	chart, err := loader.Load("../chart")
	if err != nil {
		t.Fatal(err)
	}
	return chart
}

// renderChart is like renderFor, for a chart that the caller may have changed.
func renderChart(t *testing.T, chart *helmchart.Chart, values string, kubernetes *common.Capabilities) (m manifests) {
	t.Helper()
	given, err := common.ReadValues([]byte(values))
	if err != nil {
		t.Fatal(err)
	}
	all, err := helmutil.ToRenderValues(chart, given, common.ReleaseOptions{Name: "larder", Namespace: "caches", Revision: 1, IsInstall: true}, kubernetes)
	if err != nil {
		t.Fatal(err)
	}
	files, err := engine.Render(chart, all)
	if err != nil {
		t.Fatal(err)
	}
	m.services = map[string]corev1.Service{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if filepath.Ext(name) != ".yaml" {
			continue
		}
		for _, text := range separator.Split(files[name], -1) {
			if strings.TrimSpace(text) == "" {
				continue
			}
			var kind metav1.PartialObjectMetadata
			if err := yaml.Unmarshal([]byte(text), &kind); err != nil {
				t.Fatalf("%s: %v\n%s", name, err, text)
			}
			var service corev1.Service
			into := map[string]any{
				"StatefulSet": &m.nodes, "ConfigMap": &m.config, "Secret": &m.secret, "PodDisruptionBudget": &m.budget, "Service": &service,
				"Deployment": &m.followers, "PodMonitor": &map[string]any{}, "ServiceMonitor": &map[string]any{}, "PrometheusRule": &m.rules,
				"ServiceAccount": &m.account, "Role": &m.role, "RoleBinding": &m.binding, "NetworkPolicy": &m.policy, "Pod": &m.idle,
			}[kind.Kind]
			if kind.Kind == "ConfigMap" && kind.Name == "larder" {
				into = &m.bootstrap
			}
			if kind.Kind == "Secret" && kind.Name == "larder-auth" {
				into = &m.password
			}
			if filepath.Base(name) == "hooks.yaml" {
				into = map[string]any{"Job": &m.job, "Role": &m.jobRole, "RoleBinding": &m.jobBinding}[kind.Kind]
			}
			if into == nil {
				t.Fatalf("%s: a manifest of kind %q:\n%s", name, kind.Kind, text)
			}
			if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
				t.Fatalf("%s: %v\n%s", name, err, text)
			}
			switch kind.Kind {
			case "Service":
				m.services[service.Name] = service
			case "ServiceMonitor":
				m.monitors++
			}
		}
	}
	return m
}

// within reports whether the labels match the selector.
func within(selector, labels map[string]string) bool {
	for k, v := range selector {
		if labels[k] != v {
			return false
		}
	}
	return len(selector) > 0
}

func TestChart(t *testing.T) {
	m := render(t, "")
	pods := m.nodes.Spec.Template
	if *m.nodes.Spec.Replicas != 3 || m.nodes.Spec.PodManagementPolicy != appsv1.ParallelPodManagement || m.monitors != 0 {
		t.Errorf("%d replicas, %s, %d monitors", *m.nodes.Spec.Replicas, m.nodes.Spec.PodManagementPolicy, m.monitors)
	}
	for name, selector := range map[string]map[string]string{
		"nodes": m.nodes.Spec.Selector.MatchLabels, "budget": m.budget.Spec.Selector.MatchLabels,
		"clients": m.services["larder"].Spec.Selector, "names": m.services["larder-nodes"].Spec.Selector,
	} {
		if !within(selector, pods.Labels) {
			t.Errorf("%s: %v does not select pods with %v", name, selector, pods.Labels)
		}
	}
	names := m.services["larder-nodes"]
	if m.nodes.Spec.ServiceName != names.Name || names.Spec.ClusterIP != "None" || !names.Spec.PublishNotReadyAddresses {
		t.Errorf("nodes cannot find each other: %+v", names.Spec)
	}
	for _, name := range []string{"$(POD)", "$(ZONE)"} {
		if !slices.Contains(pods.Spec.Containers[0].Args, name) && !strings.Contains(strings.Join(pods.Spec.Containers[0].Args, " "), name) {
			t.Errorf("%s is used nowhere", name)
		}
	}
	if secret := string(m.secret.Data["cluster-secret"]); len(secret) != 40 {
		t.Errorf("the cluster's secret is %q", secret)
	}
	if limit := pods.Spec.Containers[0].Resources.Limits.Memory(); limit.IsZero() {
		t.Error("without a memory limit, maxmemory is derived from the machine's memory")
	}
}

// TestChartResources checks that the default memory limit is not merged into the user's resources.
func TestChartResources(t *testing.T) {
	for values, want := range map[string]string{
		"":                                       " 2Gi",
		"resources: {limits: {memory: 1Gi}}":     " 1Gi",
		"resources: {requests: {memory: 4Gi}}":   "4Gi ",
		"config: maxmemory 8gb":                  " ",
		"extraArgs: [--maxmemory, 8gb]":          " ",
		"config: maxmemory-policy allkeys-lru":   " 2Gi",
		"{resources: {}, config: '# maxmemory'}": " 2Gi",
	} {
		r := render(t, values).nodes.Spec.Template.Spec.Containers[0].Resources
		got := ""
		if request := r.Requests.Memory(); !request.IsZero() {
			got = request.String()
		}
		got += " "
		if limit := r.Limits.Memory(); !limit.IsZero() {
			got += limit.String()
		}
		if got != want {
			t.Errorf("%q: request and limit are %q, want %q", values, got, want)
		}
	}
}

func TestChartKeepsNumbers(t *testing.T) {
	spec := render(t, `{image: {tag: 20261227}, extraArgs: [--maxdisk, 8000000000, --x, 0.5, --overflow, no],
securityContext: {runAsUser: 1000680000, runAsGroup: 0, fsGroup: auto}, safeStop: {timeoutSeconds: 2000000}}`).nodes.Spec.Template.Spec
	c := spec.Containers[0]
	got := fmt.Sprintln(c.Image, c.Args[len(c.Args)-6:], *spec.SecurityContext.RunAsUser, *spec.SecurityContext.RunAsGroup, spec.SecurityContext.FSGroup,
		*spec.TerminationGracePeriodSeconds, slices.Contains(c.Lifecycle.PreStop.Exec.Command, "2000000s"))
	if want := "larder:20261227 [--maxdisk 8000000000 --x 0.5 --overflow no] 1000680000 0 <nil> 2000300 true\n"; got != want {
		t.Errorf("got %swant %s", got, want)
	}
}

func TestScalingKeepsThePodTemplate(t *testing.T) {
	if three, five := render(t, "").nodes.Spec.Template, render(t, "replicas: 5").nodes.Spec.Template; !reflect.DeepEqual(three, five) {
		t.Errorf("with 3 replicas:\n%+v\nwith 5:\n%+v", three, five)
	}
}

func TestChartServiceAccount(t *testing.T) {
	for values, want := range map[string]string{ // the pods' account, the created one, the bound one, and whether its token is mounted
		"":                          "larder larder [larder] true",
		"serviceAccount: {name: a}": "a a [a] true",
		"serviceAccount: {name: a, create: false}":                      "a  [a] true",
		"{serviceAccount: {create: false}, safeStop: {enabled: false}}": "default  [] false",
	} {
		m := render(t, values)
		var bound []string
		for _, s := range m.binding.Subjects {
			bound = append(bound, s.Name)
		}
		spec := m.nodes.Spec.Template.Spec
		if got := fmt.Sprintf("%s %s %v %v", spec.ServiceAccountName, m.account.Name, bound, *spec.AutomountServiceAccountToken); got != want {
			t.Errorf("%q: got %q, want %q", values, got, want)
		}
	}
}

func TestChartSignalsAnUninstall(t *testing.T) {
	m := render(t, "{image: {pullSecrets: [{name: registry}]}, tolerations: [{key: cache}]}")
	pod, node := m.job.Spec.Template, m.nodes.Spec.Template.Spec
	if got := pod.Spec.Containers[0].Command; !slices.Equal(got, []string{"/larder", "pre-delete", m.nodes.Name}) {
		t.Errorf("the Job runs %q", got)
	}
	if pod.Spec.Containers[0].Image != node.Containers[0].Image || len(pod.Spec.ImagePullSecrets) != 1 || len(pod.Spec.Tolerations) != 1 {
		t.Errorf("the Job lacks settings of the nodes: %+v", pod.Spec)
	}
	if within(m.nodes.Spec.Selector.MatchLabels, pod.Labels) {
		t.Errorf("the Services select the Job's pod: %v", pod.Labels)
	}
	if m.jobBinding.Subjects[0].Name != pod.Spec.ServiceAccountName || m.jobBinding.RoleRef.Name != m.jobRole.Name {
		t.Errorf("the Job's account is not bound to its Role: %+v", m.jobBinding)
	}
	for _, object := range []metav1.ObjectMeta{m.job.ObjectMeta, m.jobRole.ObjectMeta, m.jobBinding.ObjectMeta} {
		if got := object.Annotations["helm.sh/hook"]; got != "pre-delete" {
			t.Errorf("%s has the hook %q", object.Name, got)
		}
	}
	for _, values := range []string{"safeStop: {enabled: false}", "safeStop: {uninstallJob: false}"} {
		if m := render(t, values); m.job.Name != "" || m.jobRole.Name != "" {
			t.Errorf("%s: the Job or its Role is rendered", values)
		}
	}
}

func TestChartClientPorts(t *testing.T) {
	for secret, prefix := range map[string]string{`""`: "\n", "certificate": "\ntls-"} {
		m := render(t, "{primary: {enabled: true}, sentinel: {enabled: true}, tls: {existingSecret: "+secret+"}}")
		ports := m.services["larder"].Spec.Ports
		if len(ports) != 3 {
			t.Fatalf("the Service has the ports %v", ports)
		}
		for _, p := range ports[1:] {
			line := fmt.Sprintf("%s%s-port %d\n", prefix, p.Name, p.Port)
			target := corev1.ContainerPort{Name: p.TargetPort.StrVal, ContainerPort: p.Port}
			if conf := m.config.Data["larder.conf"]; !strings.Contains(conf, line) || !slices.Contains(m.nodes.Spec.Template.Spec.Containers[0].Ports, target) {
				t.Errorf("the container lacks %v, or its configuration lacks %q:\n%s", target, line, conf)
			}
		}
	}
}

// everything sets all values that are empty by default.
const everything = `
image: {repository: registry.example/larder, tag: "2", pullSecrets: [{name: pull}]}
replicas: 5
architecture: arm64
config: |
  maxmemory 1gb
  save ""
auth: {existingSecret: passwords, key: larder}
cluster: {existingSecret: secrets, key: larder}
storage: {size: 1Ti, class: fast}
resources: {limits: {memory: 2Gi}}
service: {type: LoadBalancer, annotations: {a: b}}
serviceMonitor: {enabled: true, labels: {team: caches}}
prometheusRule: {enabled: true, labels: {team: caches}}
tls: {existingSecret: certificate, authClients: optional, cluster: true}
backup: {to: "s3://bucket/larder?region=eu-central-1", existingSecret: keys, intervalSeconds: 3600, retentionSeconds: 10000000, encryptTo: [age1a, age1b]}
podAnnotations: {c: d}
podLabels: {e: f}
nodeSelector: {disk: nvme}
tolerations: [{key: caches, operator: Exists}]
affinity: {nodeAffinity: {}}
priorityClassName: high
extraArgs: [--loglevel, debug]
extraEnv: [{name: TZ, value: UTC}]
extraVolumes: [{name: more, emptyDir: {}}]
extraVolumeMounts: [{name: more, mountPath: /more}]
`

func TestChartFinalizeAfter(t *testing.T) {
	for value, want := range map[string]string{`""`: "", "null": "", "0": "0", "2592000": "2592000", `"60"`: "60", "never": "never"} {
		_, rest, _ := strings.Cut(render(t, "finalizeAfter: "+value).config.Data["larder.conf"], "\nfinalize-after ")
		if got, _, _ := strings.Cut(rest, "\n"); got != want {
			t.Errorf("finalizeAfter: %s sets the directive to %q, want %q", value, got, want)
		}
	}
}

func TestChartWithAllValues(t *testing.T) {
	m := render(t, everything)
	spec := m.nodes.Spec.Template.Spec
	c := spec.Containers[0]
	if m.secret.Name != "" || m.monitors != 1 {
		t.Errorf("secret %q, %d monitors", m.secret.Name, m.monitors)
	}
	if c.Image != "registry.example/larder:2" || spec.NodeSelector["kubernetes.io/arch"] != "arm64" || spec.NodeSelector["disk"] != "nvme" {
		t.Errorf("%s on %v", c.Image, spec.NodeSelector)
	}
	if from := variable(c, "LARDER_CONF_REQUIREPASS"); from == nil || from.Name != "passwords" || from.Key != "larder" || strings.Contains(strings.Join(c.Args, " "), "pass") {
		t.Errorf("the password comes from %v, arguments are %q", from, c.Args)
	}
	if !slices.Equal(c.Args[len(c.Args)-2:], []string{"--loglevel", "debug"}) {
		t.Errorf("arguments %q", c.Args)
	}
	if conf := m.config.Data["larder.conf"]; !strings.Contains(conf, "\nmaxmemory 1gb\nsave \"\"\n") {
		t.Errorf("larder.conf:\n%s", conf)
	}
	for _, line := range []string{"port 0", "tls-port 6379", "tls-auth-clients optional", "tls-cluster yes", `backup-to "s3://bucket/larder?region=eu-central-1"`, "backup-interval 3600", "backup-retention 10000000", `backup-encrypt-to "age1a age1b"`} {
		if !strings.Contains(m.config.Data["larder.conf"], "\n"+line+"\n") {
			t.Errorf("no %s in\n%s", line, m.config.Data["larder.conf"])
		}
	}
	if len(c.EnvFrom) != 1 || c.EnvFrom[0].SecretRef.Name != "keys" {
		t.Errorf("%+v", c.EnvFrom)
	}
	alerts, err := os.ReadFile("../alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	var groups any
	if err := yaml.Unmarshal(alerts, &groups); err != nil || !reflect.DeepEqual(m.rules["spec"], groups) {
		t.Errorf("%v: the alerts are\n%v", err, m.rules["spec"])
	}
	if len(spec.Volumes) != 4 || len(c.VolumeMounts) != 5 || len(spec.Tolerations) != 1 || spec.PriorityClassName != "high" {
		t.Errorf("%+v", spec)
	}
}

func TestChartMountsTheClientCertificate(t *testing.T) {
	m := render(t, "tls: {existingSecret: public, clientSecret: private, cluster: true}")
	spec := m.nodes.Spec.Template.Spec
	volume := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Secret != nil && v.Secret.SecretName == "private" })
	mount := slices.IndexFunc(spec.Containers[0].VolumeMounts, func(v corev1.VolumeMount) bool { return volume >= 0 && v.Name == spec.Volumes[volume].Name })
	if mount < 0 {
		t.Fatalf("the Secret is not mounted: %+v", spec)
	}
	dir := spec.Containers[0].VolumeMounts[mount].MountPath
	if want := "\ntls-client-cert-file " + dir + "/tls.crt\ntls-client-key-file " + dir + "/tls.key\n"; !strings.Contains(m.config.Data["larder.conf"], want) {
		t.Errorf("larder.conf lacks %q:\n%s", want, m.config.Data["larder.conf"])
	}
}

// variable returns the Secret key from which an environment variable is read, or nil.
func variable(c corev1.Container, name string) *corev1.SecretKeySelector {
	for _, v := range c.Env {
		if v.Name == name && v.ValueFrom != nil {
			return v.ValueFrom.SecretKeyRef
		}
	}
	return nil
}

func TestChartInvalidationFollowers(t *testing.T) {
	if name := render(t, "").followers.Name; name != "" {
		t.Errorf("the default values give the Deployment %s, want none", name)
	}
	m := render(t, `
auth: {existingSecret: password}
tls: {existingSecret: certificate}
serviceMonitor: {enabled: true}
invalidate: {existingSecret: postgres, db: 2, delete: ["users=user:{{{id}}}", "prices=$(x):{id}"]}`)
	pod := m.followers.Spec.Template
	if !within(m.followers.Spec.Selector.MatchLabels, pod.Labels) || within(m.services["larder"].Spec.Selector, pod.Labels) || within(m.budget.Spec.Selector.MatchLabels, pod.Labels) {
		t.Errorf("the labels %v must match the Deployment, but neither the Service nor the disruption budget", pod.Labels)
	}
	c := pod.Spec.Containers[0]
	for _, want := range []string{"--to=larder.caches.svc:6379", "--db=2", "--delete=users=user:{{{id}}}", "--delete=prices=$$(x):{id}", "--tls"} {
		if !slices.Contains(c.Args, want) {
			t.Errorf("got the arguments %q, want %s among them", c.Args, want)
		}
	}
	if c.EnvFrom[0].SecretRef.Name != "postgres" || variable(c, "REDISCLI_AUTH").Name != "password" {
		t.Errorf("got the environment %v and %v, want both Secrets", c.EnvFrom, c.Env)
	}
}

// TestChartRefusesUnknownValues checks the schema, without which a misspelled value would be ignored.
func TestChartRefusesUnknownValues(t *testing.T) {
	chart, err := loader.Load("../chart")
	if err != nil {
		t.Fatal(err)
	}
	for _, values := range []string{"replica: 5", "replicas: many", "auth: {secret: x}", "backup: {interval: 1}", "architecture: x86", "finalizeAfter: 1h",
		"tls: {cluster: maybe}", "storage: {whenDeleted: delete}", "securityContext: {runAsUser: me}", "extraArgs: [--maxdisk, 9007199254740993]"} {
		given, err := common.ReadValues([]byte(values))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := helmutil.ToRenderValues(chart, given, common.ReleaseOptions{Name: "larder", Namespace: "caches"}, nil); err == nil {
			t.Errorf("%s is accepted, want an error", values)
		}
	}
}

// TestPodServes runs a pod's command on other ports, and checks that the server becomes ready and uses its secrets.
func TestPodServes(t *testing.T) {
	m := render(t, "{replicas: 1, auth: {existingSecret: passwords}}")
	c := m.nodes.Spec.Template.Spec.Containers[0]
	dir := t.TempDir()
	conf := filepath.Join(dir, "larder.conf")
	if err := os.WriteFile(conf, []byte(m.config.Data["larder.conf"]), 0o600); err != nil {
		t.Fatal(err)
	}
	port := map[string]string{}
	for _, name := range []string{"redis", "cluster", "metrics", "admin"} {
		port[name] = freePort(t)
	}
	there := strings.NewReplacer("$(POD)", "larder-0", "$(ZONE)", "", "/etc/larder/larder.conf", conf, "/data", dir)
	var args []string
	for _, arg := range c.Args {
		args = append(args, there.Replace(arg))
	}
	args = append(args, "--cluster-expect", "1", "--bind", "127.0.0.1", "--port", port["redis"], "--cluster-port", port["cluster"], "--admin-port", port["admin"], "--metrics-port", port["metrics"])
	pod := exec.Command(program, args...)
	pod.Env = os.Environ()
	for name, value := range map[string]string{"LARDER_CONF_CLUSTER_SECRET": "between nodes", "LARDER_CONF_REQUIREPASS": "for clients"} {
		if variable(c, name) == nil {
			t.Errorf("%s is not set", name)
		}
		pod.Env = append(pod.Env, name+"="+value)
	}
	pod.Stdout, pod.Stderr = t.Output(), t.Output()
	if err := pod.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := pod.Process.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := pod.Wait(); err != nil {
			t.Error(err)
		}
	}()
	ready := "http://127.0.0.1:" + port["metrics"] + c.ReadinessProbe.HTTPGet.Path
	for end := time.Now().Add(waitTimeout); ; time.Sleep(50 * time.Millisecond) {
		r, err := http.Get(ready)
		if err == nil {
			_ = r.Body.Close()
			if r.StatusCode == http.StatusOK {
				break
			}
		}
		if time.Now().After(end) {
			t.Fatalf("it is not ready: %v", err)
		}
	}
	if got := say(t, port["redis"], "PING\r\n"); !strings.HasPrefix(got, "-NOAUTH") {
		t.Errorf("without a password: %q", got)
	}
	if got := say(t, port["redis"], "AUTH \"for clients\"\r\nSET k v\r\n"); got != "+OK\r\n+OK\r\n" {
		t.Errorf("with the password: %q", got)
	}
	status := exec.Command(program, "cluster", "status", "--addr", "127.0.0.1:"+port["redis"])
	status.Env = append(os.Environ(), "REDISCLI_AUTH=for clients")
	if out, err := status.CombinedOutput(); err != nil || !strings.Contains(string(out), "larder-0.larder-nodes.caches.svc") {
		t.Errorf("the cluster's state: %v\n%s", err, out)
	}
}
