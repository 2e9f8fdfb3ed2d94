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
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/node"
)

// sharedState has one item of each kind that all nodes share.
type sharedState struct {
	password  string // requirepass
	user      string // the only user beside the default one
	retention string // backup-retention
}

// settingsModel is a cluster of three nodes with the state that should be in force.
type settingsModel struct {
	t       *testing.T
	rng     *rand.Rand
	nodes   []*settingsNode
	inForce sharedState
	issued  int // the number of values so far
}

type settingsNode struct {
	*testServer // nil while the node is down
	dir         string
	lines       []string // the directives that never change
	// file is the state of the node's configuration file, and applied that at its last start.
	file, applied sharedState
}

func newSettingsNode(t *testing.T, join *testServer, file sharedState) *settingsNode {
	dir, err := os.MkdirTemp("", "larder") // short enough for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	lines := memberLines(t, join, "unixsocket "+filepath.Join(dir, "s"), "maxmemory 256mb", "log-segment-size 4mb", "enable-protected-configs yes")
	n := &settingsNode{dir: dir, lines: lines, file: file, applied: file}
	n.write(t)
	return n
}

func (n *settingsNode) path() string { return filepath.Join(n.dir, "larder.conf") }

func (n *settingsNode) write(t *testing.T) {
	lines := slices.Clone(n.lines)
	if n.file.password != "" {
		lines = append(lines, "requirepass "+n.file.password)
	}
	if n.file.user != "" {
		lines = append(lines, "user "+n.file.user+" on >secret +ping", "backup-retention "+n.file.retention)
	}
	if err := config.ReplaceFile(n.path(), strings.Join(lines, "\n")); err != nil {
		t.Fatal(err)
	}
}

func (m *settingsModel) newValue() string {
	m.issued++
	return fmt.Sprint(1000 + m.issued)
}

func (m *settingsModel) newState() sharedState {
	return sharedState{m.newValue(), m.newValue(), m.newValue()}
}

// start starts a node, which applies the items that have changed in its file.
func (m *settingsModel) start(n *settingsNode) {
	if n.file.password != n.applied.password {
		m.inForce.password = n.file.password
	}
	if n.file.user != n.applied.user {
		m.inForce.user = n.file.user
	}
	if n.file.retention != n.applied.retention {
		m.inForce.retention = n.file.retention
	}
	n.applied, n.testServer = n.file, startFile(m.t, n.path())
}

func (n *settingsNode) stop() {
	n.end(false)
	n.testServer = nil
}

// change sends a command to a node, until it has a quorum.
func (m *settingsModel) change(c *servertest.Client, args ...string) {
	servertest.Eventually(m.t, fmt.Sprint(args, " succeeds"), func() bool { return !strings.HasPrefix(c.Do(args...), "-") })
}

func (m *settingsModel) admin(n *settingsNode) *servertest.Client {
	c := n.dial()
	c.Must("AUTH "+m.inForce.password, "+OK\r\n")
	return c
}

// step takes a step on a random node. At most one node is down.
func (m *settingsModel) step(kind string) {
	up := slices.DeleteFunc(slices.Clone(m.nodes), func(n *settingsNode) bool { return n.testServer == nil })
	n := up[m.rng.IntN(len(up))]
	switch kind {
	case "edit":
		edited := m.nodes[m.rng.IntN(len(m.nodes))]
		*[]*string{&edited.file.password, &edited.file.user, &edited.file.retention}[m.rng.IntN(3)] = m.newValue()
		edited.write(m.t)
	case "down":
		if len(up) == len(m.nodes) {
			n.stop()
		}
	case "up":
		if i := slices.IndexFunc(m.nodes, func(n *settingsNode) bool { return n.testServer == nil }); i >= 0 {
			m.start(m.nodes[i])
		}
	case "roll":
		m.step("up")
		for _, n := range m.nodes {
			m.check([]string{"a part of a rolling restart"})
			n.stop()
			m.start(n)
		}
	case "omit": // a start without the directives changes nothing, and neither does their return
		m.step("up")
		m.check([]string{"the start before an omission"})
		file := n.file
		n.file = sharedState{}
		n.write(m.t)
		n.stop()
		n.testServer = startFile(m.t, n.path())
		m.check([]string{"a start without the directives"})
		n.file = file
		n.write(m.t)
		n.stop()
		m.start(n)
	case "set":
		c := m.admin(n)
		m.inForce.password, m.inForce.retention = m.newValue(), m.newValue()
		m.change(c, "CONFIG", "SET", "requirepass", m.inForce.password, "backup-retention", m.inForce.retention)
	case "import": // the commands of larder import finish
		c := m.admin(n)
		m.change(c, "ACL", "DELUSER", m.inForce.user)
		m.inForce.password, m.inForce.user = m.newValue(), m.newValue()
		m.change(c, "ACL", "SETUSER", m.inForce.user, "reset", "on", ">secret", "+ping")
		m.change(c, "ACL", "SETUSER", "default", "reset", "on", ">"+m.inForce.password, "~*", "&*", "alldbs", "+@all")
	case "rewrite":
		m.admin(n).Must("CONFIG REWRITE", "+OK\r\n")
		m.step("set")
		m.step("up")
		m.check([]string{"a rewrite"})
		n.stop()
		n.testServer = startFile(m.t, n.path())
		m.check([]string{"a restart with a rewritten file"})
		n.stop()
		n.file, n.applied = m.newState(), sharedState{}
		n.write(m.t)
		m.start(n)
	}
}

// check waits until each running node has the state that should be in force, and shows it.
func (m *settingsModel) check(history []string) {
	for _, n := range m.nodes {
		if n.testServer != nil {
			m.await(n.testServer, m.inForce, history)
		}
	}
}

func (m *settingsModel) await(ts *testServer, want sharedState, history []string) {
	servertest.Eventually(m.t, fmt.Sprintf("after %v, %+v is in force", history, want), func() bool {
		c := ts.dial()
		defer c.Close()
		c.Must("PING", "-NOAUTH Authentication required.\r\n")
		if c.Do("AUTH", want.password) != "+OK\r\n" {
			return false
		}
		shown := replyLine(c, "CONFIG GET requirepass")
		return len(ts.host.Accounts.Default().Passwords()) == 1 &&
			(strings.HasSuffix(shown, " "+want.password) || strings.HasSuffix(shown, "#"+acl.Digest(want.password))) &&
			replyLine(c, "ACL USERS") == "*2 "+want.user+" default" &&
			strings.HasSuffix(replyLine(c, "CONFIG GET backup-retention"), " "+want.retention)
	})
}

// restore checks that a restored server has the cluster's state, except for what its own file sets.
func (m *settingsModel) restore() {
	m.step("up")
	m.check([]string{"the last start"})
	location := filepath.Join(m.t.TempDir(), "backups")
	m.change(m.admin(m.nodes[0]), "CONFIG", "SET", "backup-to", location)
	servertest.Eventually(m.t, "a backup is taken", func() bool {
		manifests, _ := filepath.Glob(filepath.Join(location, "*", "backups", "*", "manifest.json"))
		return len(manifests) > 0
	})
	for _, own := range []string{"", "own"} {
		n, want := newSettingsNode(m.t, nil, sharedState{password: own}), m.inForce
		n.lines = append(n.lines, "restore-from "+location)
		n.write(m.t)
		if own != "" {
			want.password = own
		}
		restored := startFile(m.t, n.path())
		m.await(restored, want, []string{"a restore"})
		if got := restored.host.Config.Load().Backup.To; got != "" {
			m.t.Errorf("the restored server writes backups to %s", got)
		}
	}
}

func (m *settingsModel) run(steps []string) {
	m.inForce = m.newState()
	var first *testServer
	for i := range 3 {
		file := m.inForce
		if i == 2 { // a joining node's file has no effect
			file = m.newState()
		}
		m.nodes = append(m.nodes, newSettingsNode(m.t, first, file))
		m.start(m.nodes[i])
		first = m.nodes[0].testServer
	}
	for _, n := range m.nodes {
		servertest.Eventually(m.t, "all groups have three voters", func() bool {
			all := n.host.Node.All()
			return len(all) == 2 && !slices.ContainsFunc(all, func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	m.check(nil)
	for i, step := range steps {
		m.step(step)
		m.check(steps[:i+1])
	}
	m.restore()
}

func TestOneRuleForUsersPasswordsAndDirectives(t *testing.T) {
	long.Costly(t, "restarts the nodes of a cluster")
	t.Parallel()
	(&settingsModel{t: t, rng: rand.New(rand.NewPCG(1, 0))}).run(strings.Fields("omit down set import up omit edit edit edit roll rewrite"))
}

func TestSettingsAreTheirModel(t *testing.T) {
	long.Test(t, "restarts the nodes of several clusters")
	t.Parallel()
	kinds := strings.Fields("edit edit edit down up roll set import rewrite omit")
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			rng, steps := rand.New(rand.NewPCG(seed, 1)), make([]string, 20)
			for i := range steps {
				steps[i] = kinds[rng.IntN(len(kinds))]
			}
			(&settingsModel{t: t, rng: rng}).run(steps)
		})
	}
}

// A hash that CONFIG GET shows is not a password, even if a tool sets it again.
func TestConfigGetShowsThePasswordInForce(t *testing.T) {
	t.Parallel()
	first := start(t, memberLines(t, nil)...)
	second := start(t, memberLines(t, first)...)
	a, b := first.dial(), second.dial()
	b.Must("PING", "+PONG\r\n")
	servertest.Eventually(t, "the other node shows the password", func() bool {
		a.Must("CONFIG SET requirepass secret", "+OK\r\n") // a node that has just joined may count as unresponsive
		return replyLine(b, "CONFIG GET requirepass") == "*2 requirepass secret"
	})
	a.Must("ACL SETUSER default resetpass >other", "+OK\r\n")
	hash := "#" + acl.Digest("other")
	a.Must("CONFIG GET requirepass", "*2\r\n"+servertest.Bulk("requirepass")+servertest.Bulk(hash))
	a.Must("CONFIG SET requirepass "+hash, "+OK\r\n")
	a.Must("AUTH "+hash, wrongPass)
	a.Must("AUTH other", "+OK\r\n")
}
