//go:build linux && !quick

package test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	apiAddress = "127.0.0.1:6443"
	adminToken = "administrator"
	podsPath   = "/api/v1/namespaces/default/pods"
	setPath    = "/apis/apps/v1/namespaces/default/statefulsets/larder"
	maxPods    = 5
)

// isolate runs the calling test again in new user, mount, network and PID namespaces. It returns true in that second run. The test can
// then use fixed ports and its own /etc/hosts, reaches nothing but loopback, and leaves no process behind.
func isolate(t *testing.T) bool {
	const variable = "LARDER_TEST_ISOLATED"
	if os.Getenv(variable) != "" {
		return true
	}
	unshare := []string{"--map-root-user", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"}
	if out, err := exec.Command("unshare", append(unshare, "true")...).CombinedOutput(); err != nil {
		t.Skipf("cannot create namespaces: %v: %s", err, out)
	}
	again := exec.Command("unshare", append(unshare, os.Args[0], "-test.v", "-test.timeout=25m", "-test.run=^"+t.Name()+"$")...)
	again.Env = append(os.Environ(), variable+"=1", "LARDER_PROGRAM="+program, "PATH="+os.Getenv("PATH")+":/usr/sbin")
	again.Stdout, again.Stderr = t.Output(), t.Output()
	again.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := again.Run(); err != nil {
		t.Fatal(err)
	}
	return false
}

// controlPlane is etcd, an API server and a controller manager.
type controlPlane struct {
	t        *testing.T
	bin, dir string
	// cert and key serve the API server and the nodes. The certificate is its own authority.
	cert, key []byte
	tls       *tls.Config
	client    *http.Client
}

func podIP(ordinal int) string { return fmt.Sprint("127.0.1.", ordinal+1) }

func startControlPlane(t *testing.T, bin string) *controlPlane {
	c := &controlPlane{t: t, bin: bin, dir: t.TempDir()}
	c.makeCertificate()
	hosts := "127.0.0.1 localhost\n"
	for i := range maxPods {
		hosts += fmt.Sprintf("%s larder-%d.larder-nodes.default.svc larder-nodes\n", podIP(i), i)
	}
	c.mustRun("ip", "link", "set", "lo", "up")
	c.mustRun("mount", "--bind", c.write("hosts", hosts), "/etc/hosts")
	cert, key := c.write("tls.crt", string(c.cert)), c.write("tls.key", string(c.key))
	config := c.write("kubeconfig", fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: %q}}],
  users: [{name: test, user: {token: %s}}], contexts: [{name: test, context: {cluster: test, user: test}}]}`, apiAddress, cert, adminToken))
	t.Setenv("KUBECONFIG", config)
	for _, name := range []string{"HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"} {
		t.Setenv(name, filepath.Join(c.dir, "home"))
	}
	c.daemon("etcd", "--data-dir", filepath.Join(c.dir, "etcd"), "--listen-client-urls=http://127.0.0.1:2379", "--advertise-client-urls=http://127.0.0.1:2379")
	c.daemon("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24", "--tls-cert-file", cert, "--tls-private-key-file", key,
		"--authorization-mode=RBAC", "--token-auth-file", c.write("tokens", adminToken+",admin,admin,system:masters\n"),
		"--service-account-issuer=https://"+apiAddress, "--service-account-key-file", key, "--service-account-signing-key-file", key)
	eventually(t, "the API server is ready", func() bool { return c.call("GET", "/readyz", nil, nil) == nil })
	c.daemon("kube-controller-manager", "--kubeconfig", config, "--leader-elect=false", "--secure-port=0",
		"--controllers=statefulset,job,serviceaccount,garbagecollector,pvc-protection")
	return c
}

func (c *controlPlane) makeCertificate() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.check(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	c.check(err)
	keyDER, err := x509.MarshalECPrivateKey(key)
	c.check(err)
	c.cert, c.key = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER})
	c.tls = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
	c.tls.RootCAs.AppendCertsFromPEM(c.cert)
	c.client = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: c.tls}}
}

func (c *controlPlane) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// write creates a file in the test's directory, and returns its path.
func (c *controlPlane) write(name, text string) string {
	path := filepath.Join(c.dir, name)
	c.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// openLog opens a log file, whose end is printed if the test fails.
func (c *controlPlane) openLog(name string, printedBytes int) *os.File {
	f, err := os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	c.check(err)
	c.t.Cleanup(func() {
		_ = f.Close()
		if text, _ := os.ReadFile(f.Name()); c.t.Failed() {
			c.t.Logf("%s:\n%s", name, text[max(len(text)-printedBytes, 0):])
		}
	})
	return f
}

func (c *controlPlane) daemon(name string, args ...string) {
	cmd := exec.Command(filepath.Join(c.bin, name), args...)
	cmd.Stdout = c.openLog(name, 1000)
	cmd.Stderr = cmd.Stdout
	c.check(cmd.Start())
	c.t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
}

// run runs a program of the Kubernetes distribution, or else one on the PATH.
func (c *controlPlane) run(name string, args ...string) (string, error) {
	if path, err := exec.LookPath(filepath.Join(c.bin, name)); err == nil {
		name = path
	}
	out, err := exec.Command(name, args...).CombinedOutput()
	return string(out), err
}

func (c *controlPlane) mustRun(name string, args ...string) string {
	c.t.Helper()
	out, err := c.run(name, args...)
	if err != nil {
		c.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

// call sends a request to the API server. body and out may be nil. PATCH is a JSON merge patch.
func (c *controlPlane) call(method, path string, body, out any) error {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	request, err := http.NewRequest(method, "https://"+apiAddress+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+adminToken)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if text, err = io.ReadAll(response.Body); err != nil || response.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %s: %s (%v)", method, path, response.Status, text, err)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(text, out)
}
