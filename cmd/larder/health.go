package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// healthCmd is a health check for containers.
type healthCmd struct {
	Addr    string        `placeholder:"HOST:PORT" help:"The server's client address. Defaults to that of the container's server, or else 127.0.0.1:6379." xor:"where"`
	Socket  string        `placeholder:"FILE" help:"The server's Unix socket." xor:"where"`
	Timeout time.Duration `default:"5s" help:"Maximum time to wait (default: ${default})."`
	tlsFlags
}

// Help is shown below the options.
func (*healthCmd) Help() string {
	return "In a container, the check uses the port, tls-port or Unix socket of the container's server."
}

// Run sends PING without authenticating. A NOAUTH reply counts as healthy.
func (c *healthCmd) Run() error {
	settings, err := c.tlsConfig()
	if err != nil {
		return err
	}
	at := listener{"tcp", c.Addr, settings}
	if c.Socket != "" {
		at = listener{"unix", c.Socket, settings}
	} else if c.Addr == "" {
		at.address = "127.0.0.1:6379"
		if words := findContainerServer("/proc"); words != nil && !c.TLS {
			at = listenerOf(words, os.Environ(), at)
		}
	}
	if err := at.ping(c.Timeout); err != nil {
		return err
	}
	fmt.Println("ok")
	return nil
}

// findContainerServer returns the command line of a container's server: that of PID 1, or of a child of PID 1 if that
// is a shell or a minimal init such as Docker's. If PID 1 is init or systemd, it returns that command line, which
// listenerOf ignores. It returns nil if it finds no server.
func findContainerServer(proc string) []string {
	first := commandLine(proc, "1")
	if name := filepath.Base(first[0]); startsServer(first) || name == "init" || name == "systemd" {
		return first
	}
	entries, _ := os.ReadDir(proc) // after an error, no server is found
	for _, f := range entries {
		stat, err := os.ReadFile(filepath.Join(proc, f.Name(), "stat")) // pid (name) state ppid …
		if err != nil {
			continue
		}
		if after := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])); len(after) < 2 || after[1] != "1" {
			continue
		}
		if words := commandLine(proc, f.Name()); startsServer(words) {
			return words
		}
	}
	return nil
}

// commandLine returns the command line of a process, or a single empty string if it cannot be read.
func commandLine(proc, process string) []string {
	line, _ := os.ReadFile(filepath.Join(proc, process, "cmdline")) // the process may have exited
	// Each argument ends with a NUL. Further NULs are an empty last argument, or the padding of hideSecrets, or both.
	text := strings.TrimRight(string(line), "\x00")
	words := strings.Split(text, "\x00")
	if last := words[len(words)-1]; len(line) > len(text)+1 && strings.HasPrefix(last, "--") && !strings.ContainsAny(last, "= ") {
		words = append(words, "") // the value of that directive
	}
	return words
}

// startsServer reports whether a command line runs a server.
func startsServer(words []string) bool {
	args, isClient := argumentsOf(words)
	return !isClient && len(args) > 0 && args[0] == "server" && (isServerName(words[0]) || filepath.Base(words[0]) == "larder")
}

// listener is an address at which a server accepts clients.
type listener struct {
	network, address string
	secure           *tls.Config // nil without TLS
}

// listenerOf returns the listener of the server with the given command line and environment. It returns fallback if the
// command line does not run a server or configures no listener.
func listenerOf(words, environ []string, fallback listener) listener {
	if !startsServer(words) {
		return fallback
	}
	args, _ := argumentsOf(words)
	c, _, err := config.Load(config.Options{Version: node.Version, Args: args[1:], Environ: environ})
	if err != nil {
		return fallback
	}
	v := c.Load()
	host := "127.0.0.1"
	if len(v.Bind) > 0 {
		first := strings.TrimPrefix(v.Bind[0], "-")
		if ip := net.ParseIP(first); ip != nil && !ip.IsUnspecified() {
			host = first
		}
	}
	switch {
	case v.Port != 0:
		return listener{"tcp", net.JoinHostPort(host, strconv.Itoa(v.Port)), nil}
	case v.TLS.Port != 0:
		secure := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12} // no secret is sent
		secure.Certificates, _ = certs.AsClient(v.TLS)                                // the server may not require one
		return listener{"tcp", net.JoinHostPort(host, strconv.Itoa(v.TLS.Port)), secure}
	case v.UnixSocket != "":
		return listener{"unix", v.UnixSocket, nil}
	}
	return fallback
}

// ping returns an error unless the server replies to PING with PONG or NOAUTH.
func (l listener) ping(timeout time.Duration) error {
	conn, err := net.DialTimeout(l.network, l.address, timeout)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if l.secure != nil {
		settings := l.secure.Clone()
		if settings.ServerName == "" {
			settings.ServerName, _, _ = net.SplitHostPort(l.address)
		}
		conn = tls.Client(conn, settings)
	}
	if _, err := fmt.Fprint(conn, "PING\r\n"); err != nil {
		return fmt.Errorf("%s: %w", l.address, err)
	}
	line, err := bufio.NewReaderSize(conn, 1<<10).ReadString('\n')
	if err != nil {
		return fmt.Errorf("%s does not respond: %w", l.address, err)
	}
	if line = strings.TrimSpace(line); line != "+PONG" && !strings.HasPrefix(line, "-NOAUTH") {
		return errors.New(l.address + " replied " + line)
	}
	return nil
}
