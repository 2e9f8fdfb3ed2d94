//go:build linux

package test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// insideVariable is set for the process that runs inside the cluster's namespaces.
const insideVariable = "LARDER_TEST_IN_KUBERNETES"

// The upgrade scenarios start with the chart and the server of these versions.
const (
	lastVersion = "0.14.0"
	oldVersion  = "0.6.0" // needs a full stop
)

var releaseCommits = map[string]string{lastVersion: "0b84312e", oldVersion: "d12c8775"}

// releasedProgram returns the path of a release's server, or "" if the Git history lacks the release. Only the first call builds it.
func releasedProgram(t *testing.T, version string) string {
	t.Helper()
	path, err := exec.Command("../../scripts/build-released.sh", releaseCommits[version]).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() != 3 {
		t.Fatalf("cannot build %s: %v\n%s", version, err, exit.Stderr)
	}
	return strings.TrimSpace(string(path))
}

// imageSource returns a directory with the Dockerfile of a release and the files that it copies. Any other tag gets this checkout.
func imageSource(t *testing.T, tag string) string {
	t.Helper()
	commit, isRelease := releaseCommits[tag]
	if !isRelease {
		return "../.."
	}
	dir := t.TempDir()
	const extract = `git -C ../.. archive "$1" Dockerfile deploy | tar -x -C "$2"`
	if out, err := exec.Command("bash", "-o", "pipefail", "-c", extract, "bash", commit, dir).CombinedOutput(); err != nil {
		t.Fatalf("cannot extract %s: %v\n%s", tag, err, out)
	}
	return dir
}

// TestKubernetes runs the chart on a real Kubernetes (kubernetes/cluster.sh). Each scenario has its own release.
func TestKubernetes(t *testing.T) {
	if os.Getenv(insideVariable) == "" {
		runInKubernetes(t)
		return
	}
	images := map[string]string{"current": program}
	for version := range releaseCommits {
		images[version] = releasedProgram(t, version)
	}
	for tag, binary := range images {
		if binary == "" {
			continue
		}
		if out, err := exec.Command("python3", "kubernetes/image.py", "registry.test/larder:"+tag, binary, imageSource(t, tag)).CombinedOutput(); err != nil {
			t.Fatalf("cannot load the image %s: %v\n%s", tag, err, out)
		}
	}
	for name, scenario := range map[string]func(*release){
		"installation": installation, "small-pod": smallPod, "rollout": rollout, "degraded-rollout": degradedRollout,
		"mistyped-directive": mistypedDirective, "upgrade": upgradeFromLast, "full-stop": upgradeWithFullStop, "lost-volume": lostVolumeDuringUpgrade,
		"scaling": scaling, "auto-balance": autoBalance, "no-split": scalingDoesNotSplit, "tls": changeTLS,
		"rotate-password": rotatePassword, "rotate-cluster-secret": rotateClusterSecret, "users": declaredUsers,
		"lost-quorum": lostQuorum, "restore": restore,
		"default-password": defaultPassword, "default-image": defaultImage, "default-upgrade": upgradeWithDefaults,
		"upgrade-without-password": upgradeWithoutPassword,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(newRelease(t))
		})
	}
}

// runInKubernetes runs the selected scenarios in another process, inside the namespaces of a new cluster.
func runInKubernetes(t *testing.T) {
	if os.Getenv("LARDER_TEST_ALL") != "1" {
		t.Skip("a long test, which runs Kubernetes: set LARDER_TEST_ALL=1")
	}
	if os.Getenv("LARDER_SKIP_KUBERNETES") == "1" {
		t.Skip("LARDER_SKIP_KUBERNETES is set")
	}
	for version := range releaseCommits {
		releasedProgram(t, version) // modules cannot be downloaded inside the cluster
	}
	_, scenarios, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	args := []string{os.Args[0], "-test.v", "-test.run=^TestKubernetes$/" + scenarios, "-test.parallel=" + flag.Lookup("test.parallel").Value.String()}
	cluster := exec.Command("kubernetes/cluster.sh", args...)
	cluster.Env = append(os.Environ(), insideVariable+"=1", "LARDER_PROGRAM="+program)
	var stderr strings.Builder
	cluster.Stdout, cluster.Stderr = t.Output(), &stderr
	cluster.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := cluster.Run(); cluster.ProcessState.ExitCode() == 77 {
		skipUnlessRequired(t, stderr.String())
	} else if err != nil {
		t.Fatalf("%v\n%s", err, stderr.String())
	}
}

// skipUnlessRequired skips a scenario that cannot run here. With LARDER_REQUIRE_TOOLS=1, it fails instead.
func skipUnlessRequired(t *testing.T, reason string) {
	t.Helper()
	if os.Getenv("LARDER_REQUIRE_TOOLS") == "1" {
		t.Fatal("LARDER_REQUIRE_TOOLS is set, but the test cannot run: ", reason)
	}
	t.Skip(reason)
}

// install installs three pods, and waits for them.
func (r *release) install(values string) {
	r.t.Helper()
	r.upgrade(values)
	r.await(3)
}

// currentImage undoes the values of installEarlier.
const currentImage = `{image: {tag: current}}`

// installEarlier installs the chart and the server of an earlier release.
func (r *release) installEarlier(version string) {
	r.t.Helper()
	r.launchEarlier(version)
	r.await(3)
}

// launchEarlier is installEarlier without the wait for the pods.
func (r *release) launchEarlier(version string) {
	r.t.Helper()
	if releasedProgram(r.t, version) == "" {
		skipUnlessRequired(r.t, "the Git history lacks release "+version)
	}
	r.set(fmt.Sprintf("image: {tag: %q}", version))
	r.sh(`mkdir earlier
		git -C deploy/.. archive ` + releaseCommits[version] + ` deploy | tar -x -C earlier
		helm install larder earlier/deploy/chart -f values.yaml`)
}

// installation also grows the volumes, without the resizing of the claims, and uninstalls.
func installation(r *release) {
	r.install(`
primary: {enabled: true}
sentinel: {enabled: true}
storage: {whenScaled: Delete}
networkPolicy: {enabled: true, egress: [{ports: [{port: 6443}]}]}
extraContainers: [{name: sidecar, image: "registry.test/larder:current", command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}]`)
	host := strings.TrimSuffix(r.service(), "6379")
	if got := r.ask(host+"6380", "SET", "k", "v") + r.ask(host+"26379", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"); got != "+OK*2" {
		r.t.Errorf("the primary and Sentinel ports reply %q, want +OK and *2", got)
	}
	if got := r.sh("kubectl exec larder-0 -- /larder cluster status"); !strings.Contains(got, "share a machine, so they can fail together") {
		r.t.Errorf("the status does not warn that the voters share a machine:\n%s", got)
	}
	r.sh("kubectl exec larder-0 -- /larder health")
	r.checkNoRestarts()

	before := r.podIDs()
	r.upgradeFails("storage.size=20Gi", "--cascade=orphan")
	r.sh("kubectl delete statefulset larder --cascade=orphan")
	r.install("storage: {size: 20Gi}")
	if after := r.podIDs(); !slices.Equal(before, after) {
		r.t.Errorf("growing the volumes has replaced the pods %v with %v", before, after)
	}

	// An uninstall waits for no quorum, and keeps the data, although it scales to zero.
	attach := r.detachVolume("larder-0")
	r.sh("kubectl delete pod larder-0; helm uninstall larder")
	eventually(r.t, "all pods are gone", func() bool { return len(r.pods()) == 0 })
	attach()
	r.install("")
}

func smallPod(r *release) {
	r.upgrade("{replicas: 1, resources: {limits: {memory: 256Mi}}}")
	r.await(1)
	service, value := r.service(), strings.Repeat("x", 4<<20)
	for i := range 80 {
		if got := r.ask(service, "SET", fmt.Sprint("large:", i), value); got != "+OK" {
			r.t.Fatalf("write %d: %s", i, got)
		}
	}
	r.checkNoRestarts()
}

func rollout(r *release) {
	r.install("")
	before := r.podIDs()
	r.unnoticed(func() {
		r.set("config: maxmemory-policy allkeys-lru")
		r.sh(r.manual("Upgrade", 1)[0])
		r.await(3)
	})
	if after := r.podIDs(); slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
		r.t.Errorf("the pods were %v and are %v, want all to be new", before, after)
	}
	r.checkNoRestarts()
}

func degradedRollout(r *release) {
	r.install("")
	attach := r.detachVolume("larder-0")
	r.sh("kubectl delete pod larder-0")
	before := r.get("pod/larder-2", ".metadata.uid")
	r.upgrade("podAnnotations: {rollout: second}")
	r.sh("kubectl delete pod larder-2 --wait=false") // a controller that counts unavailable pods would not
	r.until("kubectl logs larder-2 | grep 'needs 2 of its 3 voters'")
	r.write()
	if r.get("pod/larder-2", ".metadata.uid") != before {
		r.t.Fatal("a pod stopped while another was down")
	}
	attach()
	r.await(3)
}

// mistypedDirective halts a rollout at its first pod. An old pod must then survive the restart of its container.
func mistypedDirective(r *release) {
	r.install("")
	r.upgrade("config: maxmemory-polcy allkeys-lru")
	r.until("kubectl logs larder-2 | grep 'Bad directive'")
	r.sh(`sleep 15 # the kubelet refreshes mounted ConfigMaps every 10 s
		kubectl exec larder-0 -- kill 1
		kubectl wait pod larder-0 --for 'jsonpath={.status.containerStatuses[0].restartCount}=1' --timeout 2m`)
	r.write()
	r.upgrade(`config: ""`)
	r.sh("kubectl delete pod larder-2")
	r.await(3)
}

// upgradeFromLast upgrades, rolls back, upgrades again, and finalizes.
func upgradeFromLast(r *release) {
	r.installEarlier(lastVersion)
	r.set("finalizeAfter: never")
	r.unnoticed(func() {
		r.install(currentImage)
		r.sh("helm rollback larder")
		r.await(3)
		r.install(currentImage)
		r.sh("kubectl exec larder-0 -- /larder cluster finalize")
	})
	r.checkNoRestarts()
}

// upgradeWithFullStop follows the manual from a release that cannot mix with this one.
func upgradeWithFullStop(r *release) {
	r.installEarlier(oldVersion)
	r.write()
	r.upgrade(currentImage)
	r.sh(r.manual("Upgrade with a full stop", 1)[0])
	r.await(3)
	r.checkNoRestarts()
}

// lostVolumeDuringUpgrade halts the rollout after each pod, and replaces a volume: first under the last release, and then under this one.
func lostVolumeDuringUpgrade(r *release) {
	r.installEarlier(lastVersion)
	partition := func(n int) {
		r.sh(fmt.Sprintf("kubectl patch statefulset larder -p 'spec: {updateStrategy: {rollingUpdate: {partition: %d}}}'", n))
	}
	partition(2)
	r.underLoad(func() {
		r.upgrade(currentImage)
		for _, upgradedFrom := range []int{2, 1} {
			partition(upgradedFrom)
			r.await(3)
			r.sh(r.manual("Replace a volume", 1)[0])
			r.await(3)
		}
		partition(0)
		r.await(3)
	})
}

// scaling grows with kubectl and shrinks with Helm, and then grows again onto the volumes of the removed nodes.
func scaling(r *release) {
	r.install("")
	before := r.podIDs()
	r.unnoticed(func() {
		r.sh("kubectl scale statefulset larder --replicas 5")
		r.await(5)
		r.install("")
		r.upgrade("replicas: 5")
		r.await(5)
		r.install("replicas: 3")
	})
	if after := r.podIDs(); !slices.Equal(before, after) {
		r.t.Errorf("scaling has replaced the pods %v with %v", before, after)
	}
	r.upgrade("replicas: 1")
	r.await(1)
}

// autoBalance changes only replicas, and the shards of a spread database follow the pods.
func autoBalance(r *release) {
	const larder = "kubectl exec larder-0 -c larder -- /larder cluster "
	r.install("autoBalance: true")
	r.sh(larder + "spread-database 0 --shards 3 --force --watch")
	r.unnoticed(func() {
		for _, pods := range []int{6, 3} {
			r.upgrade(fmt.Sprint("replicas: ", pods))
			r.await(pods)
			eventually(r.t, fmt.Sprintf("each of %d pods leads a shard with its share of the slots", pods), func() bool {
				var status struct {
					Groups []struct {
						Leader string
						Slots  []struct{ From, To int }
					}
				}
				r.check(json.Unmarshal([]byte(r.sh(larder+"status --json")), &status))
				leaders := map[string]bool{}
				for _, g := range status.Groups {
					slots := 0
					for _, s := range g.Slots {
						slots += s.To - s.From + 1
					}
					if g.Leader != "" && slots >= 16384/pods*3/4 {
						leaders[g.Leader] = true
					}
				}
				return len(leaders) == pods && len(status.Groups) == 1+pods
			})
		}
	})
}

// scalingDoesNotSplit starts empty pods while those with data cannot start, in a release whose values have one replica.
func scalingDoesNotSplit(r *release) {
	const stopAll = `kubectl scale statefulset larder --replicas 0
		kubectl wait statefulset larder --for 'jsonpath={.status.replicas}=0' --timeout 2m`
	startAlone := func(empty string, withData ...string) {
		var attach []func()
		for _, pod := range withData {
			attach = append(attach, r.detachVolume(pod))
		}
		r.sh("kubectl scale statefulset larder --replicas 3")
		r.until("kubectl logs " + empty + " | grep -E 'waiting (to join|for the other nodes)'")
		time.Sleep(5 * time.Second) // an empty pod that bootstraps a cluster does so at once
		for _, attachOne := range attach {
			attachOne()
		}
		r.await(3)
	}
	r.upgrade("replicas: 1")
	r.await(1)
	r.sh(stopAll)
	startAlone("larder-1", "larder-0")
	r.sh(stopAll + "\nkubectl delete pvc data-larder-0")
	startAlone("larder-0", "larder-1", "larder-2")
}

func changeTLS(r *release) {
	r.install("shutdownDelaySeconds: 0")
	r.sh(`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=larder -addext subjectAltName=DNS:larder -keyout tls.key -out tls.crt
		kubectl create secret generic certificate --from-file tls.crt --from-file tls.key --from-file ca.crt=tls.crt`)
	r.upgradeFails("tls.existingSecret=certificate,tls.cluster=true", "tls.cluster=optional")
	attach := r.detachVolume("larder-2")
	r.upgrade("tls: {existingSecret: certificate, cluster: optional}")
	r.upgradeFails("tls.cluster=true", "has not finished")
	attach()
	r.tls = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "larder"}
	r.tls.RootCAs.AppendCertsFromPEM([]byte(r.sh("cat tls.crt")))
	r.await(3)
	for _, mode := range []string{"true", "optional", "false"} {
		r.install("tls: {cluster: " + mode + "}")
		r.sh("kubectl exec larder-0 -- /larder health")
	}
}

func rotatePassword(r *release) {
	r.install("")
	steps, old := r.manual("Rotate credentials", 2), r.password
	r.env = append(r.env, "SECRET=larder-password", "KEY=password", "NEW=second-password")
	r.unnoticed(func() { r.sh(steps[0]) })
	r.password = "second-password"
	r.unnoticed(func() { r.sh(steps[1]) })
	r.await(3)
	r.password = old
	for _, pod := range r.pods() {
		if got := r.ask(pod.Status.PodIP+":6379", "PING"); !strings.Contains(got, "WRONGPASS") {
			r.t.Errorf("%s answers the old password with %q, want WRONGPASS", pod.Name, got)
		}
	}
}

func rotateClusterSecret(r *release) {
	r.install("")
	r.env = append(r.env, "SECRET=larder-cluster", "KEY=cluster-secret", "NEW=second-secret")
	r.unnoticed(func() {
		for _, step := range r.manual("Rotate credentials", 2) {
			r.sh(step)
		}
	})
	r.install("") // an upgrade keeps the new secret
	const want = "LARDER_CONF_CLUSTER_SECRET=second-secret"
	if got := r.sh("kubectl exec larder-0 -- env | grep CLUSTER_SECRET"); got != want {
		r.t.Errorf("the pod has %q, want %q", got, want)
	}
	if got := r.sh("kubectl get secret larder-cluster -o jsonpath='{.data.cluster-secret}' | base64 -d"); got != "second-secret" {
		r.t.Errorf("after an upgrade the secret is %q", got)
	}
}

func declaredUsers(r *release) {
	declare := func(password string) {
		r.sh("kubectl create secret generic users --from-literal 'users.acl=user shop on >" + password + " ~* +@all' --dry-run=client -o yaml | kubectl apply -f -")
	}
	declare("first")
	r.install("users: {existingSecret: users}")
	service := r.service()
	if got := r.ask(service, "AUTH", "shop", "first"); got != "+OK" {
		r.t.Fatalf("the declared user gets %q", got)
	}
	r.unnoticed(func() {
		declare("second")
		for _, pod := range r.pods() {
			eventually(r.t, pod.Name+" accepts only the new password", func() bool {
				time.Sleep(time.Second)
				address := pod.Status.PodIP + ":6379"
				return r.ask(address, "AUTH", "shop", "second") == "+OK" && strings.Contains(r.ask(address, "AUTH", "shop", "first"), "WRONGPASS")
			})
		}
	})
}

func lostQuorum(r *release) {
	r.install("storage: {whenScaled: Delete}")
	r.unnoticed(func() { time.Sleep(time.Second) })
	r.sh("kubectl exec larder-0 -- /larder cluster wait --settled; sleep 2") // a follower may get the last entries late
	r.sh("kubectl delete pvc data-larder-0 data-larder-1 --wait=false; kubectl delete pod larder-0 larder-1 --now")
	survivor := r.get("pod/larder-2", ".status.podIP") + ":6379"
	eventually(r.t, "the quorum is lost", func() bool { return strings.Contains(r.ask(survivor, "GET", "k"), "CLUSTERDOWN") })
	for _, step := range r.manual("Recover from quorum loss", 2) {
		r.sh(step)
	}
	r.await(3)
}

// restore uses encrypted backups in a directory of the machine.
func restore(r *release) {
	if _, err := exec.LookPath("age-keygen"); err != nil {
		skipUnlessRequired(r.t, err.Error())
	}
	// The pods still archive their logs while r.dir is removed. KUBE_DIR outlives them.
	backups := r.sh(`dir=$(mktemp -d -p "$KUBE_DIR"); chmod 777 "$dir"; echo "$dir"`)
	recipient := r.sh(`age-keygen -o key.txt; kubectl create secret generic identity --from-file key.txt >&2; age-keygen -y key.txt`)
	r.install(fmt.Sprintf(`
backup: {to: /backups, encryptTo: [%s], identitySecret: identity}
config: backup-log-interval 1
extraVolumes: [{name: backups, hostPath: {path: %q}}]
extraVolumeMounts: [{name: backups, mountPath: /backups}]`, recipient, backups))
	r.sh("kubectl exec larder-0 -- /larder backup now")
	r.unnoticed(func() { time.Sleep(time.Second) }) // these writes are only in the archived log
	r.sh("kubectl exec larder-0 -- /larder backup mark end")
	before := r.get("pvc/data-larder-0", ".metadata.uid")
	r.env = append(r.env, "LOCATION=/backups")
	r.sh(r.manual("Restore a backup", 1)[0])
	r.await(3)
	if r.get("pvc/data-larder-0", ".metadata.uid") == before {
		r.t.Error("the release still has its old volumes")
	}
}
