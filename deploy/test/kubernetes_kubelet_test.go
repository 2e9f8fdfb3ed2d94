//go:build linux && !quick

package test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

type object = map[string]any

// kubelet stands in for the scheduler and the kubelet. It runs each pod's container as a process on a loopback address of its own, with
// the pod's arguments, variables, volumes, readiness probe and preStop hook. Every image is the program under test.
type kubelet struct {
	*controlPlane
	logs    [maxPods]*os.File
	broken  [maxPods]atomic.Bool // the pod's container is killed, and cannot start
	running [maxPods]atomic.Bool
	crashes atomic.Int32 // exits of containers that nothing has asked for
}

func startKubelet(c *controlPlane) *kubelet {
	k := &kubelet{controlPlane: c}
	for i := range k.logs {
		k.logs[i] = c.openLog(fmt.Sprint("larder-", i), 4000)
	}
	ctx := c.t.Context()
	var workers sync.WaitGroup
	c.t.Cleanup(workers.Wait)
	workers.Go(func() {
		for seen := map[types.UID]bool{}; pause(ctx); {
			var list corev1.PodList
			_ = c.call("GET", podsPath, nil, &list) // the next poll retries
			for _, pod := range list.Items {
				if !seen[pod.UID] {
					seen[pod.UID] = true
					workers.Go(func() {
						if err := k.runPod(ctx, &pod); err != nil {
							c.t.Errorf("pod %s: %v", pod.Name, err)
						}
					})
				}
			}
		}
	})
	return k
}

// pause waits for the next poll, and reports whether ctx is still live.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(250 * time.Millisecond):
		return true
	}
}

func ordinalOf(pod string) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(pod, "larder-"))
	return n
}

// container is a pod's container, with paths of this machine.
type container struct {
	args, env, preStop, command []string
}

// prepare materializes a pod's volumes and variables.
func (k *kubelet) prepare(pod *corev1.Pod) (c container, err error) {
	spec, root := pod.Spec.Containers[0], filepath.Join(k.dir, string(pod.UID))
	const namespace, credentials = "/api/v1/namespaces/default/", "/var/run/secrets/kubernetes.io/serviceaccount"
	get := func(path string, out any) { err = errors.Join(err, k.call("GET", namespace+path, nil, out)) }
	volumes, replacements := map[string]corev1.Volume{}, []string{"/proc/1/fd/2", k.logs[ordinalOf(pod.Name)].Name()}
	for _, v := range pod.Spec.Volumes {
		volumes[v.Name] = v
	}
	files := map[string]string{}
	for _, mount := range spec.VolumeMounts {
		dir := filepath.Join(root, mount.Name)
		switch v := volumes[mount.Name]; {
		case v.PersistentVolumeClaim != nil:
			var claim corev1.PersistentVolumeClaim
			get("persistentvolumeclaims/"+v.PersistentVolumeClaim.ClaimName, &claim)
			dir = filepath.Join(k.dir, string(claim.UID))
		case v.ConfigMap != nil:
			var config corev1.ConfigMap
			get("configmaps/"+v.ConfigMap.Name, &config)
			for name, text := range config.Data {
				files[filepath.Join(dir, name)] = text
			}
		case v.Secret != nil:
			var secret corev1.Secret
			get("secrets/"+v.Secret.SecretName, &secret)
			for name, text := range secret.Data {
				files[filepath.Join(dir, name)] = string(text)
			}
		case mount.MountPath == credentials:
			var request struct{ Status struct{ Token string } }
			bound := object{"spec": object{"boundObjectRef": object{"apiVersion": "v1", "kind": "Pod", "name": pod.Name}}}
			err = errors.Join(err, k.call("POST", namespace+"serviceaccounts/"+pod.Spec.ServiceAccountName+"/token", bound, &request))
			files[dir+"/token"], files[dir+"/ca.crt"], files[dir+"/namespace"] = request.Status.Token, string(k.cert), pod.Namespace
		}
		err = errors.Join(err, os.MkdirAll(dir, 0o700))
		replacements = append([]string{mount.MountPath, dir}, replacements...) // /etc/larder-tls must precede /etc/larder
	}
	c.env = []string{"GODEBUG=netdns=go", "KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT=6443"}
	for _, v := range spec.Env {
		if from := v.ValueFrom; from != nil && from.SecretKeyRef != nil {
			var secret corev1.Secret
			get("secrets/"+from.SecretKeyRef.Name, &secret)
			v.Value = string(secret.Data[from.SecretKeyRef.Key])
		} else if from != nil && from.FieldRef.FieldPath == "metadata.name" {
			v.Value = pod.Name
		}
		c.env, replacements = append(c.env, v.Name+"="+v.Value), append(replacements, "$("+v.Name+")", v.Value)
	}
	here := strings.NewReplacer(replacements...)
	for path, text := range files {
		err = errors.Join(err, os.WriteFile(path, []byte(here.Replace(text)), 0o600))
	}
	for _, arg := range spec.Args {
		c.args = append(c.args, here.Replace(arg))
	}
	ip := podIP(ordinalOf(pod.Name))
	c.args = append(c.args, "--bind", ip, "--admin-bind", ip)
	if len(spec.Command) > 0 {
		c.command = append(spec.Command[1:], "--credentials", here.Replace(credentials))
	}
	if spec.Lifecycle != nil {
		for _, arg := range append(spec.Lifecycle.PreStop.Exec.Command[1:], "--credentials", credentials) {
			c.preStop = append(c.preStop, here.Replace(arg))
		}
	}
	return c, err
}

// runPod takes a pod from its creation to its deletion.
func (k *kubelet) runPod(ctx context.Context, pod *corev1.Pod) error {
	path, i := podsPath+"/"+pod.Name, ordinalOf(pod.Name)
	if err := k.call("POST", path+"/binding", object{"metadata": object{"name": pod.Name}, "target": object{"name": "node"}}, nil); err != nil {
		return err
	}
	c, err := k.prepare(pod)
	if err != nil {
		return err
	}
	if pod.Spec.RestartPolicy == corev1.RestartPolicyNever {
		return k.runToCompletion(ctx, pod, c)
	}
	for deleted := false; !deleted && pause(ctx); {
		if k.broken[i].Load() {
			deleted = k.sync(pod, false)
		} else if deleted, err = k.runContainer(ctx, pod, c); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return k.call("DELETE", path, object{"gracePeriodSeconds": 0}, nil)
}

// runToCompletion runs the pod of a Job.
func (k *kubelet) runToCompletion(ctx context.Context, pod *corev1.Pod, c container) error {
	cmd := exec.CommandContext(ctx, program, c.command...)
	cmd.Env = c.env
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		return fmt.Errorf("the Job printed %q: %v", out, err)
	}
	return k.call("PATCH", podsPath+"/"+pod.Name+"/status", object{"status": object{"phase": "Succeeded"}}, nil)
}

// sync reports a pod's readiness to the API server, and returns whether the pod has been deleted.
func (k *kubelet) sync(pod *corev1.Pod, ready bool) (deleted bool) {
	status := map[bool]string{true: "True", false: "False"}[ready]
	patch := object{"status": object{"phase": "Running", "conditions": []object{{"type": "Ready", "status": status}}}}
	var now corev1.Pod
	reported := func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && string(c.Status) == status }
	if k.call("GET", podsPath+"/"+pod.Name, nil, &now) == nil && !slices.ContainsFunc(now.Status.Conditions, reported) {
		_ = k.call("PATCH", podsPath+"/"+pod.Name+"/status", patch, nil) // the next poll retries
	}
	return now.DeletionTimestamp != nil
}

// runContainer runs a pod's container until it exits, and reports whether the pod has been deleted.
func (k *kubelet) runContainer(ctx context.Context, pod *corev1.Pod, c container) (deleted bool, err error) {
	i := ordinalOf(pod.Name)
	alive, kill := context.WithCancel(ctx)
	defer kill()
	command := func(args []string) *exec.Cmd {
		cmd := exec.CommandContext(alive, program, args...)
		cmd.Env, cmd.Stdout, cmd.Stderr = c.env, k.logs[i], k.logs[i]
		return cmd
	}
	server := command(c.args)
	if err := server.Start(); err != nil {
		return false, err
	}
	k.running[i].Store(true)
	defer k.running[i].Store(false)
	var processes sync.WaitGroup
	defer processes.Wait()
	processes.Go(func() { _ = server.Wait(); kill() })
	probe := http.Client{Timeout: 5 * time.Second}
	for pause(alive) {
		if k.broken[i].Load() {
			kill()
			return deleted, nil
		}
		response, err := probe.Get("http://" + podIP(i) + ":9121" + pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Path)
		if err == nil {
			_ = response.Body.Close()
		}
		if k.sync(pod, err == nil && response.StatusCode == http.StatusOK) && !deleted {
			deleted = true
			processes.Go(func() {
				if c.preStop != nil {
					_ = command(c.preStop).Run() // as in Kubernetes, the container stops after a failed hook too
				}
				_ = server.Process.Signal(syscall.SIGTERM)
			})
		}
	}
	if !deleted && ctx.Err() == nil {
		k.crashes.Add(1)
	}
	return deleted, nil
}

// kubernetesPrograms returns the directory with the control plane, kubectl and Helm, or skips the test.
func kubernetesPrograms(t *testing.T) string {
	if os.Getenv("LARDER_TEST_ALL") != "1" {
		t.Skip("a long test, which runs a Kubernetes control plane: set LARDER_TEST_ALL=1")
	}
	bin := os.Getenv("LARDER_KUBERNETES")
	for _, name := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm"} {
		if _, err := os.Stat(filepath.Join(bin, name)); bin == "" || err != nil {
			t.Skipf("LARDER_KUBERNETES names no directory with %s: make test-all installs it if micromamba is available", name)
		}
	}
	return bin
}
