package server

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

// credentialModel is a cluster with watched aclfiles, and the passwords that it should accept.
type credentialModel struct {
	t     *testing.T
	rng   *rand.Rand
	nodes []*credentialNode

	issued            []string // all passwords so far
	files             []string // all complete files so far
	app               string   // the password of the user app
	current, previous string   // those of the default user
}

type credentialNode struct {
	*testServer
	directives []string
	file       string
}

func (m *credentialModel) newPassword() string {
	m.issued = append(m.issued, fmt.Sprint("password", len(m.issued)))
	return m.issued[len(m.issued)-1]
}

func (m *credentialModel) anyNode() *credentialNode { return m.nodes[m.rng.IntN(len(m.nodes))] }

// declare returns a file in which app has a new password. Unless it is complete, it ends before the default user.
func (m *credentialModel) declare(complete bool) string {
	m.app = m.newPassword()
	text := fmt.Sprintf("user app on >%s ~* +@all\n", m.app)
	if complete {
		m.current, m.previous = m.newPassword(), ""
		text += fmt.Sprintf("user default on >%s ~* &* +@all\n", m.current)
		m.files = append(m.files, text)
	}
	return text
}

// edit changes the file of one node, and waits until the node has applied it. The files of the others become outdated.
func (m *credentialModel) edit(complete bool) {
	n := m.anyNode()
	applied := func() string { return n.host.Users.Applied.Load().Users[datadir.UsersItem] }
	before := applied()
	if err := config.ReplaceFile(n.file, m.declare(complete)); err != nil {
		m.t.Fatal(err)
	}
	servertest.Eventually(m.t, "the file is applied", func() bool { return applied() != before })
}

// join adds a node that has the oldest file, and waits until it has examined that.
func (m *credentialModel) join() {
	n := &credentialNode{file: filepath.Join(m.t.TempDir(), "users.acl")}
	if err := os.WriteFile(n.file, []byte(m.files[0]), 0o600); err != nil {
		m.t.Fatal(err)
	}
	var first *testServer
	if len(m.nodes) > 0 {
		first = m.nodes[0].testServer
	}
	n.directives = memberLines(m.t, first, "aclfile "+n.file, "aclfile-watch yes")
	n.testServer = start(m.t, n.directives...)
	m.nodes = append(m.nodes, n)
	servertest.Eventually(m.t, "the node has examined its file", func() bool {
		return len(m.files) == 1 || n.host.Accounts.FileDiffers()
	})
}

// rotate takes the next step of a rotation of the default user's password, on any node.
func (m *credentialModel) rotate() {
	c := m.anyNode().dial()
	c.Must("AUTH "+m.current, "+OK\r\n")
	args := []string{"CONFIG", "SET", "requirepass-previous", ""}
	if m.previous == "" {
		m.current, m.previous = m.newPassword(), m.current
		args = []string{"CONFIG", "SET", "requirepass-previous", m.previous, "requirepass", m.current}
	} else {
		m.previous = ""
	}
	servertest.Eventually(m.t, "the passwords are set", func() bool { return c.Do(args...) == "+OK\r\n" })
}

func (m *credentialModel) restart(n *credentialNode) {
	n.end(false)
	n.testServer = start(m.t, n.directives...)
}

// check waits until exactly the model's credentials work on each node. No node may ever serve an anonymous client.
func (m *credentialModel) check(history []string) {
	want := []string{"app " + m.app, "default " + m.current}
	if m.previous != "" {
		want = append(want, "default "+m.previous)
	}
	slices.Sort(want)
	for _, n := range m.nodes {
		servertest.Eventually(m.t, fmt.Sprintf("after %v, exactly %q work", history, want), func() bool {
			c := n.dial()
			defer c.Close()
			c.Must("PING", "-NOAUTH Authentication required.\r\n")
			var got []string
			for _, user := range []string{"app", "default"} {
				for _, password := range m.issued {
					if c.Do("AUTH", user, password) == "+OK\r\n" {
						got = append(got, user+" "+password)
					}
				}
			}
			slices.Sort(got)
			return slices.Equal(got, want)
		})
	}
}

// run starts a cluster of two nodes, and checks it after each step.
func (m *credentialModel) run(steps []string) {
	m.declare(true)
	m.join()
	m.join()
	for i, step := range steps {
		switch step {
		case "edit", "half-write":
			m.edit(step == "edit")
		case "join":
			if len(m.nodes) < 4 {
				m.join()
			}
		case "rotate":
			m.rotate()
		case "restart":
			m.restart(m.anyNode())
		case "restart-all":
			for _, n := range m.nodes {
				m.restart(n)
			}
		}
		m.check(steps[:i+1])
	}
}

func TestCredentialsFailClosed(t *testing.T) {
	t.Parallel()
	(&credentialModel{t: t, rng: rand.New(rand.NewPCG(1, 0))}).run(strings.Fields("edit rotate half-write join restart-all rotate"))
}

func TestCredentialsAreTheirModel(t *testing.T) {
	long.Test(t, "waits for polls of the aclfile")
	t.Parallel()
	kinds := strings.Fields("edit half-write join rotate rotate restart restart-all")
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			rng, steps := rand.New(rand.NewPCG(seed, 1)), make([]string, 14)
			for i := range steps {
				steps[i] = kinds[rng.IntN(len(kinds))]
			}
			(&credentialModel{t: t, rng: rng}).run(steps)
		})
	}
}

func TestRotationSurvivesACLSave(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "users.acl")
	if err := os.WriteFile(file, []byte("user default on >old ~* &* +@all\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	directives := []string{"dir " + t.TempDir(), "aclfile " + file}
	ts := start(t, directives...)
	c := ts.dial()
	for _, command := range []string{"AUTH old", "CONFIG SET requirepass-previous old", "CONFIG SET requirepass new", "ACL SAVE"} {
		c.Must(command, "+OK\r\n")
	}
	ts.end(false)
	c = start(t, directives...).dial()
	c.Must("AUTH old", "+OK\r\n")
	if got := c.Do("CONFIG", "SET", "requirepass-previous", ""); got != "+OK\r\n" {
		t.Fatal(got)
	}
	c.Must("AUTH old", wrongPass)
	c.Must("AUTH new", "+OK\r\n")
}

// A new requirepass ends a rotation whose previous password the node does not know, and revives none from an outdated directive.
func TestNewPasswordEndsAnUnfinishedRotation(t *testing.T) {
	t.Parallel()
	for _, shown := range []string{`""`, "revoked", "first"} {
		directives := []string{"dir " + t.TempDir(), "requirepass initial", "requirepass-previous " + shown}
		ts := start(t, directives...)
		c := ts.dial()
		for _, command := range []string{"AUTH initial", "ACL SETUSER default -keys", "CONFIG SET requirepass second requirepass-previous first"} {
			c.Must(command, "+OK\r\n")
		}
		ts.end(false)
		c = start(t, directives...).dial()
		c.Must("AUTH second", "+OK\r\n")
		c.Must("CONFIG SET requirepass third", "+OK\r\n")
		for password, want := range map[string]bool{"revoked": false, "first": shown == "first", "second": false, "third": true} {
			if got := c.Do("AUTH", password) == "+OK\r\n"; got != want {
				t.Errorf("requirepass-previous %s: %s logs in: %t, want %t", shown, password, got, want)
			}
		}
	}
}
