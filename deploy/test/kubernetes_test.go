//go:build linux && !quick

package test

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// release is a Helm release of the chart in a test cluster.
type release struct {
	*kubelet
	values  []string // arguments for --set; later ones win
	written int      // the keys 0 to written-1 have been acknowledged
}

// TestKubernetes takes one release through the procedures of docs/kubernetes.md, with a real API server, StatefulSet controller and Helm.
func TestKubernetes(t *testing.T) {
	bin := kubernetesPrograms(t)
	if !isolate(t) {
		return
	}
	r := &release{kubelet: startKubelet(startControlPlane(t, bin)), values: []string{"auth.existingSecret=password", "config=maxmemory 128mb"}}
	r.mustRun("kubectl", "create", "secret", "generic", "password", "--from-literal=password=secret")
	cert := filepath.Join(r.dir, "tls.crt")
	r.mustRun("kubectl", "create", "secret", "generic", "certificate", "--from-file="+cert, "--from-file=ca.crt="+cert, "--from-file="+filepath.Join(r.dir, "tls.key"))
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"install", r.install},
		{"scale", r.scale},
		{"roll out while a pod is down", r.rollOutDegraded},
		{"change TLS", r.changeTLS},
		{"grow the volumes", r.growVolumes},
		{"uninstall", r.uninstall},
	} {
		t.Log(step.name)
		step.run()
	}
	if n := r.crashes.Load(); n > 0 {
		t.Errorf("containers exited %d times without being asked to", n)
	}
}

func (r *release) helmUpgrade(chart string, values ...string) (string, error) {
	return r.run("helm", "upgrade", "--install", "larder", chart, "--set", strings.Join(slices.Concat(r.values, values), ","))
}

func (r *release) upgrade(values ...string) {
	r.t.Helper()
	r.values = append(r.values, values...)
	if out, err := r.helmUpgrade("../chart"); err != nil {
		r.t.Fatalf("helm upgrade with %v: %v\n%s", values, err, out)
	}
}

func (r *release) upgradeFails(message string, values ...string) {
	r.t.Helper()
	if out, err := r.helmUpgrade("../chart", values...); err == nil || !strings.Contains(out, message) {
		r.t.Fatalf("helm upgrade with %v: %v, want an error with %q\n%s", values, err, message, out)
	}
}

func (r *release) pods() []corev1.Pod {
	var list corev1.PodList
	r.check(r.call("GET", podsPath, nil, &list))
	return list.Items
}

func (r *release) podIDs() (ids []types.UID) {
	for _, pod := range r.pods() {
		ids = append(ids, pod.UID)
	}
	return ids
}

// await waits until the rollout has finished and the cluster has settled with n nodes. It then checks all earlier writes on every node,
// and adds one.
func (r *release) await(n int) {
	r.t.Helper()
	for updated := range n + 1 { // each pod has its own timeout
		eventually(r.t, "the rollout proceeds", func() bool {
			var set appsv1.StatefulSet
			r.check(r.call("GET", setPath, nil, &set))
			s := set.Status
			done := int(s.Replicas) == n && int(s.ReadyReplicas) == n && s.CurrentRevision == s.UpdateRevision
			time.Sleep(100 * time.Millisecond)
			return s.ObservedGeneration == set.Generation && int(s.UpdatedReplicas) >= updated && (updated < n || done)
		})
	}
	admin := []string{"--admin", podIP(0) + ":7379", "--password", "secret"}
	r.mustRun(program, append([]string{"cluster", "wait", "--settled", "--voters", fmt.Sprint(min(n, 3)), "--timeout", patience.String()}, admin...)...)
	var status struct {
		Replicas int `json:"replication_factor"`
		Nodes    []struct{ State string }
	}
	text := r.mustRun(program, append([]string{"cluster", "status", "--json"}, admin...)...)
	r.check(json.Unmarshal([]byte(text), &status))
	if got, want := fmt.Sprint(status), fmt.Sprintf("{3 [%s]}", strings.TrimSpace(strings.Repeat("{up} ", n))); got != want {
		r.t.Fatalf("replicas and nodes are %s, want %s\n%s", got, want, text)
	}
	r.writeKey(0)
	exists := "EXISTS"
	for key := range r.written {
		exists += fmt.Sprint(" ", key)
	}
	for i := range n {
		eventually(r.t, "every node has all keys", func() bool { return r.ask(i, 6379, exists) == fmt.Sprint(":", r.written) })
		if slices.Contains(r.values, "primary.enabled=true") {
			eventually(r.t, "the primary and Sentinel ports answer", func() bool {
				return r.ask(i, 6380, "SET 0 v") == "+OK" && r.ask(i, 26379, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") == "*2"
			})
		}
	}
}

// ask returns the first line of a pod's reply to a command, or an error text.
func (r *release) ask(pod, port int, command string) string {
	c, err := net.Dial("tcp", net.JoinHostPort(podIP(pod), fmt.Sprint(port)))
	if err != nil {
		return err.Error()
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	if slices.Contains(r.values, "tls.existingSecret=certificate") {
		c = tls.Client(c, r.tls)
	}
	_, _ = fmt.Fprintf(c, "AUTH secret\r\n%s\r\n", command)
	in := bufio.NewReader(c)
	_, _ = in.ReadString('\n')
	line, _ := in.ReadString('\n')
	return strings.TrimSpace(line)
}

func (r *release) writeKey(pod int) {
	r.t.Helper()
	eventually(r.t, "the cluster accepts a write", func() bool { return r.ask(pod, 6379, fmt.Sprint("SET ", r.written, " v")) == "+OK" })
	r.written++
}

// install starts with the chart of 0.4.0, if the Git history has it, because a StatefulSet's immutable fields must not differ from it.
func (r *release) install() {
	archive := filepath.Join(r.dir, "released.tgz")
	if out, err := exec.Command("git", "-C", "../..", "archive", "--prefix=larder/", "-o", archive, "416502cf:deploy/chart").CombinedOutput(); err != nil {
		r.t.Logf("not upgrading from the released chart: %s", out)
	} else if out, err := r.helmUpgrade(archive); err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	} else {
		r.await(3)
	}
	r.upgrade("primary.enabled=true", "sentinel.enabled=true")
	r.await(3)
}

// scale grows and shrinks the cluster. The second growth reuses the volumes of removed nodes.
func (r *release) scale() {
	first := r.podIDs()[0]
	for _, n := range []int{5, 3, 5, 1, 3} {
		r.t.Log("to", n)
		r.upgrade(fmt.Sprint("replicas=", n))
		r.await(n)
	}
	if r.podIDs()[0] != first {
		r.t.Error("scaling restarted pod 0")
	}
}

func (r *release) rollOutDegraded() {
	r.broken[0].Store(true)
	eventually(r.t, "pod 0 is down", func() bool { return !r.running[0].Load() })
	before := r.podIDs()
	r.upgrade("podAnnotations.rollout=second")
	// A controller that counts unavailable pods waits by itself, so the test does not depend on it for the deletion.
	r.check(r.call("DELETE", podsPath+"/larder-2", nil, nil))
	eventually(r.t, "the hook delays the stop", func() bool {
		return strings.Contains(r.mustRun("tail", "-n", "200", r.logs[2].Name()), "needs 2 of its 3 voters")
	})
	r.writeKey(1)
	if after := r.podIDs(); !slices.Equal(before, after) || !r.running[2].Load() {
		r.t.Fatalf("a pod stopped while another was down: %v, then %v", before, after)
	}
	r.broken[0].Store(false)
	r.await(3)
}

func (r *release) changeTLS() {
	r.upgradeFails("tls.cluster=optional", "tls.existingSecret=certificate", "tls.cluster=true")
	r.broken[2].Store(true)
	r.upgrade("tls.existingSecret=certificate", "tls.cluster=optional")
	r.upgradeFails("has not finished", "tls.cluster=true")
	r.broken[2].Store(false)
	r.await(3)
	for _, mode := range []string{"true", "optional", "false"} {
		r.upgrade("tls.cluster=" + mode)
		r.await(3)
	}
}

// growVolumes leaves out the resizing of the claims, which needs a storage driver.
func (r *release) growVolumes() {
	before := r.podIDs()
	r.upgradeFails("--cascade=orphan", "storage.size=20Gi")
	r.mustRun("kubectl", "delete", "statefulset", "larder", "--cascade=orphan")
	r.upgrade("storage.size=20Gi")
	r.await(3)
	if after := r.podIDs(); !slices.Equal(before, after) {
		r.t.Errorf("pods were restarted: %v, then %v", before, after)
	}
}

// uninstall must not wait for a quorum, although a pod is down. A new installation then finds the data.
func (r *release) uninstall() {
	r.broken[0].Store(true)
	r.mustRun("helm", "uninstall", "larder")
	eventually(r.t, "all pods are gone", func() bool { return len(r.pods()) == 0 })
	r.broken[0].Store(false)
	r.upgrade()
	r.await(3)
}
