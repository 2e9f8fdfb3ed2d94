package main

import (
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
)

// TestHealthFindsTheServer: the port, the tls-port and the Unix socket are those of the container's first process.
func TestHealthFindsTheServer(t *testing.T) {
	other := listener{"tcp", "127.0.0.1:6379", nil}
	for line, want := range map[string]string{
		"/larder server": "tcp 127.0.0.1:6379",
		"redis-server --port 7000 --requirepass ***":                         "tcp 127.0.0.1:7000",
		"/larder --port 7000 --bind 10.0.0.5 127.0.0.1":                      "tcp 10.0.0.5:7000",
		"/larder --port 7000 --bind * -::*":                                  "tcp 127.0.0.1:7000",
		"/larder --port 0 --tls-port 7001 --bind ::1":                        "tcp [::1]:7001 TLS",
		"/larder --port 0 --unixsocket /run/larder.sock":                     "unix /run/larder.sock",
		"/larder --no-such-directive 1":                                      "tcp 127.0.0.1:6379",
		"/sbin/init --port 7000":                                             "tcp 127.0.0.1:6379",
		"/sbin/init":                                                         "tcp 127.0.0.1:6379",
		"/larder cluster status --addr 127.0.0.1:7000":                       "tcp 127.0.0.1:6379",
		"/larder server --tls-port 7001 --tls-cert-file x --tls-key-file y ": "tcp 127.0.0.1:6379",
	} {
		got := listenerOf(strings.Fields(line), nil, other)
		text := got.network + " " + got.address
		if got.secure != nil {
			text += " TLS"
		}
		if text != want {
			t.Errorf("%s: %s, want %s", line, text, want)
		}
	}
	if got := listenerOf([]string{"/larder", "server"}, []string{"LARDER_CONF_PORT=7002"}, other); got.address != "127.0.0.1:7002" {
		t.Errorf("%+v", got)
	}
}

// TestHealthFindsAServerBelowAShell: the first process of a container may be a shell, or Docker's init process.
func TestHealthFindsAServerBelowAShell(t *testing.T) {
	for first, want := range map[string]string{
		"sh\x00-c\x00redis-server --port 7000\n": "redis-server --port 7000",
		"/sbin/docker-init\x00--\x00/bin/sh":     "redis-server --port 7000",
		"/larder\x00--port\x007001":              "/larder --port 7001",
		"/lib/systemd/systemd\x00--system":       "/lib/systemd/systemd --system",
		"":                                       "redis-server --port 7000",
	} {
		proc := t.TempDir()
		for name, text := range map[string]string{
			"1/cmdline": first + "\x00", "1/stat": "1 (sh) S 0 1",
			"5/cmdline": "redis-server\x00--port\x006000\x00", "5/stat": "5 (a) 1 (b) S 4 1",
			"7/cmdline": "redis-server\x00--port\x007000\x00", "7/stat": "7 (redis-server) S 1 7",
			"8/cmdline": "/larder\x00health\x00", "8/stat": "8 (larder) R 1 8", "uptime": "1",
		} {
			if err := os.MkdirAll(filepath.Dir(filepath.Join(proc, name)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(proc, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(findContainerServer(proc), " "); got != want {
			t.Errorf("below %q: %q, want %q", first, got, want)
		}
	}
	if got := findContainerServer(filepath.Join(t.TempDir(), "proc")); got != nil {
		t.Errorf("without /proc: %q", got)
	}
}

func TestHealthAsksAnyListener(t *testing.T) {
	id := testcert.NewIdentity(t, "server")
	socket := filepath.Join(t.TempDir(), "s")
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	unix, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	secure, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{id.Pair}, ClientAuth: tls.RequireAnyClientCert})
	if err != nil {
		t.Fatal(err)
	}
	for on, answer := range map[net.Listener]string{plain: "-NOAUTH Authentication required.\r\n", unix: "+PONG\r\n", secure: "+PONG\r\n"} {
		t.Cleanup(func() { _ = on.Close() })
		go func() {
			for {
				c, err := on.Accept()
				if err != nil {
					return
				}
				_, _ = io.ReadFull(c, make([]byte, len("PING\r\n")))
				_, _ = io.WriteString(c, answer)
				_ = c.Close()
			}
		}()
	}
	trusted := tlsFlags{TLS: true, CACert: id.CertFile, Cert: id.CertFile, Key: id.KeyFile}
	for name, c := range map[string]healthCmd{
		"a port":             {Addr: plain.Addr().String()},
		"a Unix socket":      {Socket: socket},
		"a port with TLS":    {Addr: secure.Addr().String(), tlsFlags: trusted},
		"any certificate":    {Addr: secure.Addr().String(), tlsFlags: tlsFlags{TLS: true, Insecure: true, Cert: id.CertFile, Key: id.KeyFile}},
		"!TLS without words": {Addr: secure.Addr().String()},
		"!a wrong authority": {Addr: secure.Addr().String(), tlsFlags: tlsFlags{TLS: true, Cert: id.CertFile, Key: id.KeyFile}},
	} {
		c.Timeout = 10 * time.Second
		if err := c.Run(); (err != nil) != strings.HasPrefix(name, "!") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// An empty last argument is kept, although hiding secrets pads the command line with the same byte.
func TestHealthKeepsAnEmptyLastArgument(t *testing.T) {
	proc := t.TempDir()
	if err := os.Mkdir(filepath.Join(proc, "1"), 0o755); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"larder|--cluster-zone||":                     "larder|--cluster-zone|",
		"larder|--requirepass|***|--cluster-zone||||": "larder|--requirepass|***|--cluster-zone|",
		"larder|--cluster-zone||--requirepass|***|||": "larder|--cluster-zone||--requirepass|***",
		"larder|--requirepass ***||||":                "larder|--requirepass ***",
	} {
		if err := os.WriteFile(filepath.Join(proc, "1", "cmdline"), []byte(strings.ReplaceAll(line, "|", "\x00")), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(commandLine(proc, "1"), "|"); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}
