package server

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/servertest"
	"github.com/larder-db/larder/server/session"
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
	servertest.Eventually(t, "the second node has applied its file", func() bool {
		_, err := os.Stat(filepath.Join(second.host.Config.Load().Dir, "aclfile-applied"))
		return err == nil
	})
	intern := second.dial()
	intern.Must("AUTH intern gone", "+OK\r\n")

	write(0, "\ufeffuser app on >renewed ~* +@all\r\n")
	intern.WantEnd()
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

// TestIgnoredUserDirectivesAreReported checks that a cluster member logs the names of the users whose user directives differ from the users
// that the cluster stores, and logs nothing if all match.
func TestIgnoredUserDirectivesAreReported(t *testing.T) {
	t.Parallel()
	const app, intern = "user app on >one ~* +@all", "user intern on >two"
	first := start(t, memberLines(t, nil, app, intern)...)
	member := start(t, memberLines(t, first, app, intern)...).host
	for users, want := range map[string]string{
		app + "\n" + intern:                     "",
		app:                                     "users=intern ",
		"user app on >new ~* +@all\n" + intern:  "users=app ",
		app + "\n" + intern + "\nuser added on": "users=added ",
		"":                                      `users="app intern" `,
	} {
		c, _, err := config.Load(config.Options{Version: Version, Args: []string{"-"}, Stdin: strings.NewReader(users + "\n")})
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		restarted := session.NewHost(c, slog.New(slog.NewTextHandler(&log, nil)), member.Table)
		restarted.Node = member.Node
		if err := restarted.SeedUsers(context.Background()); err != nil {
			t.Fatal(err)
		}
		restarted.Close()
		if got := log.String(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("with %q the log is %q, want %q", users, got, want)
		}
	}
}

// TestIgnoredPasswordIsReported checks that a node warns that its configured passwords have no effect if the cluster stores the default
// user.
func TestIgnoredPasswordIsReported(t *testing.T) {
	t.Parallel()
	ts := start(t)
	ts.dial().Must("ACL SETUSER default >old", "+OK\r\n")
	for password, warns := range map[string]bool{"old": false, "new": true} {
		c, _, err := config.Load(config.Options{Version: Version, Args: []string{"--requirepass", password}})
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		restarted := session.NewHost(c, slog.New(slog.NewTextHandler(&log, nil)), ts.host.Table)
		restarted.Node = ts.host.Node
		if err := restarted.SeedUsers(context.Background()); err != nil {
			t.Fatal(err)
		}
		restarted.Close()
		if strings.Contains(log.String(), "ignoring requirepass") != warns {
			t.Errorf("with requirepass %s the log is %q, want a warning: %t", password, &log, warns)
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
