package server

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// memberLines returns the directives of a node that keeps its directory and ports across restarts. join may be nil.
func memberLines(t *testing.T, join *testServer, more ...string) []string {
	lines := []string{"dir " + t.TempDir(), "cluster-secret only-for-tests", "admin-port -1",
		fmt.Sprint("port ", servertest.FreePort(t)), fmt.Sprint("cluster-port ", servertest.FreePort(t))}
	if join != nil {
		lines = append(lines, fmt.Sprint("cluster-join 127.0.0.1:", join.host.Config.Load().Port))
	}
	return append(lines, more...)
}

// Each node applies a change of its own aclfile to the cluster, but neither a faulty file nor one that it has applied before.
func TestWatchedACLFile(t *testing.T) {
	t.Parallel()
	files := []string{filepath.Join(t.TempDir(), "users.acl"), filepath.Join(t.TempDir(), "users.acl")}
	write := func(node int, text string) {
		if err := config.ReplaceFile(files[node], text); err != nil {
			t.Fatal(err)
		}
	}
	const before = "user app on >leaked ~* +@all\nuser intern on >gone ~* +@all\n"
	write(0, before)
	write(1, before)
	first := start(t, memberLines(t, nil, "aclfile "+files[0], "aclfile-watch yes")...)
	lines := memberLines(t, first, "aclfile "+files[1], "aclfile-watch yes")
	second := start(t, lines...)
	intern := second.dial()
	intern.Must("AUTH intern gone", "+OK\r\n")

	write(0, "\ufeffuser app on >renewed ~* +@all\r\n")
	intern.WantEnd()
	servertest.Eventually(t, "the first node has the change too", func() bool { // it may apply it after the second
		return first.dial().Do("AUTH", "app", "renewed") == "+OK\r\n"
	})
	check := func() {
		t.Helper()
		for _, ts := range []*testServer{first, second} {
			c := ts.dial()
			c.Must("AUTH app leaked", wrongPass)
			c.Must("AUTH app renewed", "+OK\r\n")
		}
	}
	check()

	awaitUnusable := func(want bool) {
		t.Helper()
		servertest.Eventually(t, fmt.Sprint("the file is unusable: ", want), func() bool { return second.host.Accounts.FileUnusable() == want })
	}
	second.end(false)
	write(1, "user app on >leaked +nosuch\n")
	second = start(t, lines...)
	awaitUnusable(true)
	write(1, before) // the node's file is still outdated
	awaitUnusable(false)
	write(1, "")
	awaitUnusable(true)
	check()
}

// A single node whose watched aclfile has become faulty starts with its stored users.
func TestFaultyWatchedACLFileKeepsTheUsers(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "users.acl")
	lines := []string{"dir " + t.TempDir(), "aclfile " + file, "aclfile-watch yes"}
	if _, err := tryStart(t, lines...); err == nil {
		t.Error("a new node started without its aclfile")
	}
	for _, text := range []string{"user default on >secret ~* +@all\n", "user default +nosuch\n", ""} {
		if err := config.ReplaceFile(file, text); err != nil {
			t.Fatal(err)
		}
		ts := start(t, lines...)
		c := ts.dial()
		c.Must("GET a", "-NOAUTH Authentication required.\r\n")
		c.Must("AUTH secret", "+OK\r\n")
		ts.end(false)
	}
}

// TestIgnoredFilesAreReported checks that a joining node names the users and directives in which its files differ from the cluster.
func TestIgnoredFilesAreReported(t *testing.T) {
	t.Parallel()
	const app, intern = "user app on >one ~* +@all", "user intern on >two"
	first := start(t, memberLines(t, nil, app, intern, "requirepass secret")...)
	for own, want := range map[string]string{
		app + "\n" + intern + "\nrequirepass secret": "",
		"user app on >new ~* +@all\nrequirepass old": `users="app intern default" `,
		"maxmemory-policy allkeys-lru":               "directives=[maxmemory-policy]",
	} {
		text := strings.Join(memberLines(t, first, own, "maxmemory 256mb", "log-segment-size 4mb"), "\n")
		c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"-"}, Stdin: strings.NewReader(text)})
		if err != nil {
			t.Fatal(err)
		}
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		srv, err := StartWith(t.Context(), c, slog.New(slog.NewTextHandler(log, nil)), Options{OneOfMany: true})
		if err != nil {
			t.Fatal(err)
		}
		defer (&testServer{Server: srv, t: t}).end(false)
		got, err := config.ReadText(log.Name())
		if err != nil || !strings.Contains(got, want) || strings.Contains(got, "differ from this node's configuration") != (want != "") {
			t.Errorf("with %q the log is %q, %v; want %q", own, got, err, want)
		}
	}
}

// TestPasswordRotation checks that the manual's steps for changing the password with requirepass-previous work whether requirepass or ACL
// SETUSER defines the default user.
func TestPasswordRotation(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{false, true} {
		ts := start(t, "requirepass one", "requirepass-previous zero")
		accepts := func(want string) {
			t.Helper()
			var got []string
			for _, password := range []string{"", "zero", "one", "two"} {
				if ts.dial().Do("AUTH", password) == "+OK\r\n" {
					got = append(got, password)
				}
			}
			if strings.Join(got, ",") != want {
				t.Errorf("stored %v: the passwords %q are accepted, want %s", stored, got, want)
			}
		}
		c := ts.dial()
		c.Must("AUTH zero", "+OK\r\n")
		if stored {
			c.Must("ACL SETUSER default -keys", "+OK\r\n")
		}
		accepts("zero,one")
		c.Must("CONFIG SET requirepass two requirepass-previous one", "+OK\r\n")
		accepts("one,two")
		if got := c.Do("CONFIG", "SET", "requirepass-previous", ""); got != "+OK\r\n" {
			t.Fatal(got)
		}
		accepts("two")
	}
}
