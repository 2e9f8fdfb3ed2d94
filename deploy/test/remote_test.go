package test

import (
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// useRemoteConsole logs in at an address, and uses commands, an edit and the admin API.
func useRemoteConsole(t *testing.T, s *server, address string) {
	t.Helper()
	s.run("AUTH secret", "SET k old")
	b := openURL(t, address+"/#keys/0/k", 1200)
	b.logIn("default", "secret")
	b.press("Changes are off")
	b.press("Edit")
	b.fill("Value", "new")
	b.press("Save")
	b.until(`document.querySelector("pre.value")?.textContent === "new"`)
	b.press("Backups")
	b.sees("The last complete backup is")
	b.press("Take a backup now")
	b.until(`/Backup .* started/.test(document.body.innerText)`)
	key := ask[string](b, `sessionStorage.getItem("larder-key")`)
	b.press("Log out")
	b.wantLoggedOut(key)
}

// writeCertificate writes the certificate of package httptest, which is valid for 127.0.0.1, and its key to files.
func writeCertificate(t *testing.T) (certFile, keyFile string) {
	source := httptest.NewTLSServer(nil)
	defer source.Close()
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	write := func(kind string, der []byte) string {
		file := filepath.Join(t.TempDir(), "pem")
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	return write("CERTIFICATE", source.Certificate().Raw), write("PRIVATE KEY", key)
}

func TestConsoleOverHTTPS(t *testing.T) {
	longBrowserTest(t)
	port := freePort(t)
	certFile, keyFile := writeCertificate(t)
	s := start(t, "--requirepass", "secret", "--admin-token", "a-long-token", "--backup-to", t.TempDir(),
		"--tls-admin-port", port, "--tls-cert-file", certFile, "--tls-key-file", keyFile, "--tls-auth-clients", "no")
	useRemoteConsole(t, s, "https://127.0.0.1:"+port)
}

// TestConsoleBehindAProxy terminates TLS in a proxy. By default, nginx replaces the Host header, and Caddy keeps it.
func TestConsoleBehindAProxy(t *testing.T) {
	longBrowserTest(t)
	for name, keepsHost := range map[string]bool{"keeps the host": true, "replaces the host": false} {
		t.Run(name, func(t *testing.T) {
			s := start(t, "--requirepass", "secret", "--admin-token", "a-long-token", "--backup-to", t.TempDir())
			proxy := httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
				r.SetURL(&url.URL{Scheme: "http", Host: "127.0.0.1:" + s.admin})
				r.SetXForwarded()
				if keepsHost {
					r.Out.Host = r.In.Host
				}
			}})
			t.Cleanup(proxy.Close)
			useRemoteConsole(t, s, proxy.URL)
		})
	}
}

// heldBucket is an S3 server that can hold back the manifests of backups, which then keep running.
type heldBucket struct {
	location string

	mu       sync.Mutex
	released chan struct{} // nil unless manifests are held back
}

func startBucket(t *testing.T) *heldBucket {
	memory := s3mem.New()
	if err := memory.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	h, s3 := &heldBucket{}, gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		released := h.released
		h.mu.Unlock()
		if released != nil && r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/manifest.json") {
			select {
			case <-released:
			case <-t.Context().Done():
				return
			}
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(store.Close)
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "a secret")
	h.location = "s3://bucket/prefix?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(store.URL)
	return h
}

func (h *heldBucket) hold() (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	released := make(chan struct{})
	h.released = released
	return func() { close(released) }
}

func TestBackupsInS3AreStoppedAndDeleted(t *testing.T) {
	longBrowserTest(t)
	bucket := startBucket(t)
	s := start(t, "--backup-to", bucket.location)
	b := open(t, s, "backups", 1200)
	b.sees("The last complete backup is")
	b.press("Changes are off")
	wantStates := func(want string) {
		t.Helper()
		eventually(t, "the backups are "+want, func() bool {
			return ask[string](b, `fetch("/v1/backups", {headers: {"Larder-Console": sessionStorage.getItem("larder-key")}})
				.then(r => r.json()).then(list => list.map(b => b.state).join())`) == want
		})
	}

	// The backup finishes while the question is open. The page gets no newer list, so that the question stays.
	release := bucket.hold()
	b.press("Take a backup now")
	b.press("Stop")
	b.js(`(real => window.fetch = (path, options) => path === "/v1/backups" && options.method === "GET" && window.frozen
		? new Promise(() => {}) : real(path, options))(fetch.bind(window)); window.frozen = true`)
	release()
	wantStates("whole,whole")
	b.press("Yes")
	b.sees("has already finished")
	wantStates("whole,whole")
	b.js(`window.frozen = false`)
	b.reloadViews()

	bucket.hold()
	b.press("Take a backup now")
	b.press("Stop")
	b.press("Yes")
	b.sees("was stopped on request.")
	wantStates("whole,whole")
	b.reloadViews()
	b.picture("stopped")
	if faults := ask[string](b, `[...document.querySelectorAll(".fault, .bad")].map(e => e.textContent).join()`); faults != "" {
		t.Errorf("a stopped backup shows as failed: %s", faults)
	}
	b.press("Delete")
	b.press("Yes")
	wantStates("whole")
}
