// Package test checks the Debian package, the Helm chart and the container image, and drives the console in a browser.
// It is a separate module because the server needs none of its large dependencies.
package test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// program is the server's binary: LARDER_PROGRAM, or a build of this checkout.
var program = os.Getenv("LARDER_PROGRAM")

// waitTimeout is the timeout of every wait. No test asserts on how long a step took.
const waitTimeout = 2 * time.Minute

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if program != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "larder")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	program = filepath.Join(dir, "larder")
	build := exec.Command("go", "build", "-o", program, "./cmd/larder")
	build.Dir = "../.."
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "%v\n%s", err, out)
		return 1
	}
	return m.Run()
}

// usedPorts are the ports that freePort has returned.
var usedPorts = map[int]bool{}

// freePort returns a different unused port on each call. It lies below the ephemeral ports, so no outgoing connection takes it while
// its server is down. Every other thousand is left to the default admin ports, port + 1000.
func freePort(t *testing.T) string {
	t.Helper()
	for range 100 {
		port := 10_000 + 2000*rand.IntN(10) + rand.IntN(1000)
		if usedPorts[port] {
			continue
		}
		usedPorts[port] = true
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			_ = l.Close()
			return strconv.Itoa(port)
		}
	}
	t.Fatal("no port is free")
	return ""
}

// eventually polls until condition returns true.
func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s", description)
		}
	}
}

// say sends inline commands, and returns their raw replies.
func say(t *testing.T, port, commands string) string {
	t.Helper()
	c, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, commands+"QUIT\r\n"); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(c)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSuffix(string(got), "+OK\r\n")
}
