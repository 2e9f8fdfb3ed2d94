//go:build linux

package test

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helm.sh/helm/v4/pkg/chart/common"
	helmutil "helm.sh/helm/v4/pkg/chart/common/util"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// release is the Helm release "larder" in a namespace of its own. Its commands run in a directory with values.yaml and deploy/chart,
// as those of the manual do.
type release struct {
	t        *testing.T
	dir      string
	env      []string
	values   map[string]any
	password string      // for new connections
	tls      *tls.Config // nil unless clients must use TLS
	written  []string    // keys whose writes were acknowledged
}

// baseValues apply to all releases. The CPU request lets several of them fit on a small machine.
const baseValues = `
image: {repository: registry.test/larder, tag: current}
auth: {existingSecret: larder-password}
resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 512Mi}}`

// newRelease prepares a release, without installing it.
func newRelease(t *testing.T) *release {
	r := &release{t: t, dir: t.TempDir(), password: "first-password"}
	namespace := strings.ToLower(filepath.Base(t.Name()))
	deploy, err := filepath.Abs("..")
	r.check(err)
	r.check(os.Symlink(deploy, filepath.Join(r.dir, "deploy")))
	r.env = append(os.Environ(), "KUBECONFIG="+filepath.Join(r.dir, "kubeconfig"))
	r.sh(`cp "$KUBE_DIR/kubeconfig" .
		kubectl create namespace ` + namespace + `
		kubectl config set-context --current --namespace ` + namespace + `
		kubectl create secret generic larder-password --from-literal=password=` + r.password)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := r.try(`kubectl get pods,pvc; kubectl get events | tail -n 20
				for pod in $(kubectl get pods -o name); do kubectl logs $pod --all-containers --prefix --tail 40 || true; done`)
			t.Log(out)
		}
		_, _ = r.try(`kubectl scale statefulset larder --replicas 0; kubectl delete pods --all --now --wait=false`) // only saves resources
	})
	r.set(baseValues)
	return r
}

func (r *release) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// try runs a shell script, and returns its output. After a failure, that includes the standard error.
func (r *release) try(script string) (string, error) {
	cmd := exec.Command("timeout", fmt.Sprint(3*waitTimeout.Seconds()), "bash", "-euo", "pipefail", "-c", script)
	var stderr strings.Builder
	cmd.Dir, cmd.Env, cmd.Stderr = r.dir, r.env, &stderr
	out, err := cmd.Output()
	if err != nil {
		return string(out) + stderr.String(), err
	}
	return strings.TrimSpace(string(out)), nil
}

func (r *release) sh(script string) string {
	r.t.Helper()
	out, err := r.try(script)
	if err != nil {
		r.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return out
}

// manual returns the indented code blocks of a section of docs/kubernetes.md, which must have that many.
func (r *release) manual(heading string, blocks int) []string {
	r.t.Helper()
	page, err := os.ReadFile("../../docs/kubernetes.md")
	r.check(err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	found := regexp.MustCompile(`(?m)(^    .*\n)+`).FindAllString(section, -1)
	if len(found) != blocks {
		r.t.Fatalf("the section %q has %d code blocks, want %d", heading, len(found), blocks)
	}
	return found
}

// set merges values into values.yaml.
func (r *release) set(values string) {
	r.t.Helper()
	more, err := common.ReadValues([]byte(values))
	r.check(err)
	r.values = helmutil.CoalesceTables(more, r.values)
	text, err := yaml.Marshal(r.values)
	r.check(err)
	r.check(os.WriteFile(filepath.Join(r.dir, "values.yaml"), text, 0o600))
}

const helmUpgrade = "helm upgrade --install larder deploy/chart -f values.yaml"

// upgrade installs or upgrades the release with additional values, and does not wait.
func (r *release) upgrade(values string) {
	r.t.Helper()
	r.set(values)
	r.sh(helmUpgrade)
}

func (r *release) upgradeFails(set, message string) {
	r.t.Helper()
	if out, err := r.try(helmUpgrade + " --set " + set); err == nil || !strings.Contains(out, message) {
		r.t.Fatalf("helm upgrade with %s: %v, want an error with %q\n%s", set, err, message, out)
	}
}

// pods returns the pods of the StatefulSet.
func (r *release) pods() []corev1.Pod {
	r.t.Helper()
	var list corev1.PodList
	r.check(json.Unmarshal([]byte(r.sh("kubectl get pods -l app.kubernetes.io/name=larder -o json")), &list))
	return list.Items
}

func (r *release) podIDs() (ids []string) {
	for _, pod := range r.pods() {
		ids = append(ids, string(pod.UID))
	}
	return ids
}

func (r *release) get(object, field string) string {
	r.t.Helper()
	return r.sh(fmt.Sprintf("kubectl get %s -o jsonpath='{%s}'", object, field))
}

// service returns the address of the Service's client port.
func (r *release) service() string { return r.get("service/larder", ".spec.clusterIP") + ":6379" }

// until repeats a script until it succeeds.
func (r *release) until(script string) {
	r.t.Helper()
	r.sh("until " + script + "; do sleep 1; done")
}

// detachVolume keeps a pod's successors from starting, as a volume that cannot be attached does, until the returned function is called.
func (r *release) detachVolume(pod string) (attach func()) {
	path := r.get("pv/"+r.get("pvc/data-"+pod, ".spec.volumeName"), ".spec.local.path")
	r.check(os.Rename(path, path+".detached"))
	return func() { r.check(os.Rename(path+".detached", path)) }
}

// await waits until the rollout has finished, and n pods form one settled cluster. It then writes a key, and checks all earlier writes
// through every pod.
func (r *release) await(n int) {
	r.t.Helper()
	r.sh(fmt.Sprintf(`kubectl rollout status statefulset larder
		kubectl wait statefulset larder --for 'jsonpath={.status.replicas}=%d' --timeout %s`, n, waitTimeout))
	r.until(fmt.Sprintf("kubectl exec larder-0 -c larder -- /larder cluster wait --settled --voters %d --timeout %s", min(n, 3), waitTimeout))
	eventually(r.t, fmt.Sprintf("the cluster has %d nodes, and a replication factor of 3", n), func() bool {
		var status struct {
			Replicas int `json:"replication_factor"`
			Nodes    []struct{ State string }
		}
		r.check(json.Unmarshal([]byte(r.sh("kubectl exec larder-0 -c larder -- /larder cluster status --json")), &status))
		return fmt.Sprint(status) == fmt.Sprintf("{3 [%s]}", strings.TrimSpace(strings.Repeat("{up} ", n)))
	})
	r.write()
	for _, pod := range r.pods() {
		if got := r.countKeys(pod.Status.PodIP+":6379", r.written); got != len(r.written) {
			r.t.Fatalf("%s has %d of %d acknowledged writes", pod.Name, got, len(r.written))
		}
	}
}

// write writes a new key through the Service, with retries.
func (r *release) write() {
	r.t.Helper()
	key, service := fmt.Sprint("key:", len(r.written)), r.service()
	eventually(r.t, "the cluster accepts a write", func() bool { return r.ask(service, "SET", key, "v") == "+OK" })
	r.written = append(r.written, key)
}

// countKeys returns how many of the keys exist.
func (r *release) countKeys(address string, keys []string) (total int) {
	r.t.Helper()
	for chunk := range slices.Chunk(keys, 1000) {
		var n int
		eventually(r.t, address+" answers EXISTS", func() bool {
			_, err := fmt.Sscanf(r.ask(address, append([]string{"EXISTS"}, chunk...)...), ":%d", &n)
			return err == nil
		})
		total += n
	}
	return total
}

// failoversSince returns the details of the elections that have replaced an unresponsive leader since the given time.
func (r *release) failoversSince(start time.Time) (details []string) {
	r.t.Helper()
	const list = `wget -q -O - --header "Authorization: Bearer $(cut -d " " -f 3 /data/admin.token)" http://127.0.0.1:7379/v1/events`
	var events []struct {
		Time          int64
		Kind, Details string
	}
	all := r.sh("kubectl exec larder-0 -c larder -- sh -c '" + list + "'")
	r.check(json.Unmarshal([]byte(all), &events))
	for _, e := range events {
		if e.Kind == "failover" && e.Time >= start.UnixMilli() {
			details = append(details, e.Details)
		}
	}
	if len(details) > 0 {
		r.t.Logf("the change began at %d; the cluster's events: %s", start.UnixMilli(), all) // the logs of replaced pods are gone
	}
	return details
}

// checkNoRestarts fails the test if a container of the current pods has exited.
func (r *release) checkNoRestarts() {
	r.t.Helper()
	for _, pod := range r.pods() {
		for _, c := range pod.Status.ContainerStatuses {
			if c.RestartCount > 0 {
				r.t.Errorf("%s was restarted %d times: %+v", pod.Name, c.RestartCount, c.LastTerminationState.Terminated)
			}
		}
	}
}
