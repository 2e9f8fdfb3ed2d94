package server

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// matrixBlock is a path or a rule in testdata/requests. The files describe their lines.
type matrixBlock struct {
	kind, name string
	lines      []matrixLine
}

type matrixLine struct{ verb, text string }

func readMatrixFile(t *testing.T, name string) (blocks []*matrixBlock) {
	text, err := os.ReadFile(filepath.Join("testdata", "requests", name))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		verb, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case verb == "" || verb[0] == '#':
		case line[0] != '\t':
			blocks = append(blocks, &matrixBlock{kind: verb, name: rest})
		default:
			b := blocks[len(blocks)-1]
			b.lines = append(b.lines, matrixLine{verb, rest})
		}
	}
	return blocks
}

// all returns the texts of the lines with the given verb.
func (b *matrixBlock) all(verb string) (texts []string) {
	for _, l := range b.lines {
		if l.verb == verb {
			texts = append(texts, l.text)
		}
	}
	return texts
}

func (b *matrixBlock) has(verb string) bool   { return len(b.all(verb)) > 0 }
func (b *matrixBlock) one(verb string) string { return strings.Join(b.all(verb), " ") }

var matrixDirectives = []string{
	"enable-debug-command yes", "maxmemory-policy volatile-lfu", "lfu-log-factor 0", "lfu-decay-time 0",
	"slowlog-log-slower-than 0", "notify-keyspace-events Km", "appendfsync no", "io-threads 1",
}

// matrixNodes lists the kinds of node that paths use.
var matrixNodes = []string{"", "follower", "replica", "spare", "failover"}

// matrixTarget is the set of servers on which cells run, one after the other.
type matrixTarget struct {
	front, executor func() *servertest.Client // dial the client's node, and the node that runs its command
	nodes           []*testServer             // the leader first; empty for Valkey
	auditFile       string                    // of the client's node

	events chan string
	hold   atomic.Pointer[sync.WaitGroup] // if set, the next worker waits for it
	held   atomic.Bool

	changeLeader func() // makes the next forwarded command go to a former leader first; nil on most targets
}

// startMatrixTarget starts a single node, or a cluster of two whose second node is used as the given kind of node.
func startMatrixTarget(t *testing.T, node string) *matrixTarget {
	m := &matrixTarget{events: make(chan string, 1<<12)}
	add := func(directives ...string) {
		m.auditFile = filepath.Join(t.TempDir(), "audit.log")
		ts := start(t, slices.Concat(matrixDirectives, directives, []string{"audit-log " + m.auditFile, `audit-commands "@all"`})...)
		ts.onLoop(func() { ts.host.Trace = m.trace })
		m.nodes, m.front = append(m.nodes, ts), ts.dial
	}
	if node == "" {
		add()
	} else {
		ports := func(port int) []string {
			return []string{"cluster-secret only-for-tests", fmt.Sprint("port ", port), fmt.Sprint("cluster-port ", servertest.FreePort(t)), "admin-port -1"}
		}
		port := servertest.FreePort(t)
		first, second := ports(port), append(ports(servertest.FreePort(t)), fmt.Sprint("cluster-join 127.0.0.1:", port))
		if node == "replica" {
			first, second = append(first, "replicas 1", "read-replicas 1"), append(second, "read-replica-node yes", "read-replica-local-reads yes")
		}
		if node == "spare" {
			first = append(first, "replicas 1")
		}
		add(first...)
		add(second...)
		m.nodes[0].dial().Must("SET k v", "+OK\r\n") // a replica serves local reads once it has applied an entry
		servertest.Eventually(t, "the second node has its role", func() bool {
			n := m.nodes[1].host.Node
			if node == "spare" {
				return m.nodes[1].host.Forwarding.Leader() != ""
			}
			return n.Routing.Load().Sole != nil && n.ServesLocalReads() == (node == "replica")
		})
	}
	if node == "failover" {
		m.addFormerLeader()
	}
	if m.executor = m.nodes[0].dial; node == "replica" {
		m.executor = m.front
	}
	return m
}

// trace implements session.Host.Trace.
func (m *matrixTarget) trace(event string) {
	select {
	case m.events <- event:
	default:
	}
	if event == "worker" {
		if release := m.hold.Swap(nil); release != nil {
			m.held.Store(true)
			release.Wait()
		}
	}
}

func (m *matrixTarget) takeEvents() (events []string) {
	for len(m.events) > 0 {
		events = append(events, <-m.events)
	}
	return events
}

// TestRulesOnAllPaths checks that each rule for commands holds on each path that a command can take.
func TestRulesOnAllPaths(t *testing.T) {
	t.Parallel()
	if !lock.Checked {
		t.Skip("only a build with the tag lockorder traces the paths")
	}
	for _, node := range matrixNodes {
		t.Run(cmp.Or(node, "single"), func(t *testing.T) {
			t.Parallel()
			runMatrix(t, startMatrixTarget(t, node), node)
		})
	}
}

// TestRulesAreThoseOfValkey checks the expected results of TestRulesOnAllPaths.
func TestRulesAreThoseOfValkey(t *testing.T) {
	t.Parallel()
	var options []string
	for _, d := range matrixDirectives {
		name, value, _ := strings.Cut(d, " ")
		options = append(options, "--"+name, value)
	}
	valkey := redistest.Valkey.Start(t, options...)
	for _, node := range matrixNodes {
		runMatrix(t, &matrixTarget{front: valkey.Dial, executor: valkey.Dial}, node)
	}
}

// runMatrix runs the cells of the paths for one kind of node.
func runMatrix(t *testing.T, m *matrixTarget, node string) {
	admin := m.executor()
	admin.Must("ACL SETUSER app on nopass allkeys allchannels +@all", "+OK\r\n")
	admin.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	front := m.front()
	awaitUser := func() {
		servertest.Eventually(t, "the client's node knows the user", func() bool {
			return front.Do("ACL", "GETUSER", "app") == admin.Do("ACL", "GETUSER", "app")
		})
	}
	for _, rule := range readMatrixFile(t, "rules.txt") {
		for _, path := range readMatrixFile(t, "paths.txt") {
			needsLarder := rule.has("own") || path.has("own")
			if path.one("node") != node || rule.kind != "all" && rule.kind != path.kind || needsLarder && m.nodes == nil {
				continue
			}
			awaitUser()
			t.Run(rule.name+"/"+path.kind+" "+path.name, func(t *testing.T) {
				c := &matrixCell{t: t, matrixTarget: m, rule: rule, path: path}
				if got, want := c.run(), c.want(); got != want {
					t.Errorf("got %q, want %q; the replies are %.300q", got, want, c.replies)
				}
			})
		}
	}
}

// matrixCell is one run of a rule on a path.
type matrixCell struct {
	*matrixTarget
	t          *testing.T
	rule, path *matrixBlock

	client, admin, atFront, observer *servertest.Client
	clientID                         string
	silent                           bool
	sent, unread                     int      // commands of the path
	replies, pushes                  []string // of the path
	events                           []string // traced for the path
	release                          func()   // lets a held worker continue
	before, beforeReply              string
	commandsBefore                   int
	results                          []string
}

var matrixRuns atomic.Int64

// want returns the expected result, and verifies the source of an exception.
func (c *matrixCell) want() string {
	for _, text := range c.rule.all("except") {
		if rest, ok := strings.CutPrefix(text, c.path.name+": "); ok && c.nodes != nil {
			parts := strings.Split(rest, " | ")
			if page, err := os.ReadFile("../docs/" + parts[1]); err != nil || !strings.Contains(string(page), parts[2]) {
				c.t.Errorf("docs/%s does not say %q (%v)", parts[1], parts[2], err)
			}
			return parts[0]
		}
	}
	for _, text := range c.rule.all("on") {
		if want, ok := strings.CutPrefix(text, c.path.name+": "); ok {
			return want
		}
	}
	return c.rule.one("want")
}

// run runs the rule's steps, and returns the results of its probes.
func (c *matrixCell) run() string {
	adopt := func(client *servertest.Client) *servertest.Client { return servertest.NewClient(c.t, client.Conn) }
	c.client, c.admin, c.atFront, c.observer = adopt(c.front()), adopt(c.executor()), adopt(c.front()), adopt(c.executor())
	c.client.Must("AUTH app any", "+OK\r\n")
	c.clientID = strings.Trim(c.client.Do("CLIENT", "ID"), ":\r\n")
	c.must("FLUSHALL")
	c.must("SET k v")
	for i, command := range c.path.all("data") {
		if i == 0 {
			c.must("DEL k")
		}
		c.must(command)
	}
	for _, l := range c.rule.lines {
		c.step(l.verb, l.text)
	}
	if c.silent { // only the probe has waited for the command
		c.provePath()
	}
	return strings.Join(c.results, " ")
}

// do runs a command on the executor, or on the connection that its first word names. Only Larder gets the words after @larder.
func (c *matrixCell) do(command string) string {
	both, own, _ := strings.Cut(command, " @larder")
	if c.nodes != nil {
		both += own
	}
	args := redistest.Words(c.t, both)
	if to := map[string]*servertest.Client{"@client": c.client, "@front": c.atFront}[args[0]]; to != nil {
		return to.Do(args[1:]...)
	}
	return c.admin.Do(args...)
}

// must is do for a command that has to succeed. It waits until all nodes have applied it.
func (c *matrixCell) must(command string) {
	if reply := c.do(command); reply[0] == '-' {
		c.t.Fatalf("%s: %s", command, reply)
	}
	if len(c.nodes) > 1 && c.path.one("node") != "spare" {
		index := c.nodes[0].host.Node.Sole().Engine.AppliedIndex()
		c.nodes[0].host.Node.Sole().Group.Expedite()
		servertest.Eventually(c.t, "the follower has caught up", func() bool { return c.nodes[1].host.Node.Sole().Engine.AppliedIndex() >= index })
	}
}

func (c *matrixCell) step(verb, text string) {
	switch verb {
	case "own", "rejects", "refuses", "unchanged", "want", "on", "except":
	case "do":
		c.must(text)
	case "undo":
		c.t.Cleanup(func() { c.must(text) })
	case "await":
		pattern := redistest.Words(c.t, text)[0]
		command := strings.TrimLeft(text[strings.Index(text, pattern)+len(pattern):], `" `)
		servertest.Eventually(c.t, text, func() bool { return regexp.MustCompile(pattern).MatchString(c.do(command)) })
	case "before":
		c.before, c.beforeReply = text, c.do(text)
	case "client":
		c.must("@client " + text)
	case "observer":
		c.observer.Do(redistest.Words(c.t, text)...)
	case "silent":
		c.client.Send(servertest.Line("CLIENT REPLY OFF"))
		c.silent = true
	case "run":
		c.begin()
		c.step("send", "")
		c.step("receive", "")
	case "begin":
		c.begin()
	case "send":
		c.takeEvents() // those of the rule's own commands
		if c.changeLeader != nil {
			c.changeLeader()
		}
		if c.release != nil {
			c.release()
		} else {
			c.send("send")
		}
	case "receive":
		if c.receive(); !c.silent {
			c.provePath()
		}
	case "paused", "unblock":
		c.awaitBlocked(verb)
	case "probe":
		c.results = append(c.results, c.probe(strings.Fields(text)))
	default:
		c.t.Fatalf("unknown step %q", verb)
	}
}

// begin resets the statistics, and takes the path up to the point at which a rule sets its condition.
func (c *matrixCell) begin() {
	for _, command := range c.path.all("prepare") {
		if c.nodes != nil {
			c.must(command)
		}
	}
	c.must("CONFIG RESETSTAT")
	c.must("SLOWLOG RESET")
	c.commandsBefore = c.countedCommands()
	c.takeEvents()
	defer func() { c.events = c.takeEvents() }()
	c.send("begin")
	c.receive()
	if !c.path.has("holds") || c.nodes == nil {
		return
	}
	var release sync.WaitGroup
	release.Add(1)
	c.release = sync.OnceFunc(release.Done)
	c.t.Cleanup(c.release)
	c.held.Store(false)
	c.hold.Store(&release)
	c.send("send")
	servertest.Eventually(c.t, "the command is on a worker", c.held.Load)
}

// send sends the path's commands with the given verb as one pipeline.
func (c *matrixCell) send(verb string) {
	pipeline := ""
	for _, command := range c.path.all(verb) {
		pipeline += servertest.Encode(redistest.Words(c.t, strings.ReplaceAll(command, "$N", fmt.Sprint(matrixRuns.Add(1))))...)
		c.sent, c.unread = c.sent+1, c.unread+1
	}
	c.client.Send(pipeline)
}

// receive reads the replies to the commands sent so far, unless they are turned off.
func (c *matrixCell) receive() {
	for ; c.unread > 0 && !c.silent; c.unread-- {
		c.replies = append(c.replies, c.nextReply())
	}
}

// nextReply returns the client's next reply, and keeps the push messages before it.
func (c *matrixCell) nextReply() string {
	reply := c.client.Reply()
	for ; reply[0] == '>'; reply = c.client.Reply() {
		c.pushes = append(c.pushes, reply)
	}
	return reply
}

// provePath checks the traced events. A command that is rejected on arrival has no path to prove, unless begin has held it there.
func (c *matrixCell) provePath() {
	if c.nodes == nil || c.rule.has("rejects") && !strings.HasPrefix(c.want(), "none") {
		return
	}
	events, takes := append(c.events, c.takeEvents()...), c.path.one("takes")
	if c.rule.has("refuses") && !strings.HasPrefix(c.want(), "none") {
		takes = cmp.Or(c.path.one("refused"), takes)
	}
	for _, text := range c.path.all("under") {
		if other, ok := strings.CutPrefix(text, c.rule.name+": "); ok {
			takes = other
		}
	}
	for want := range strings.FieldsSeq(takes) {
		if want == "log" && c.rule.has("unchanged") && slices.Contains(events, "loop") {
			continue
		}
		if name, absent := strings.CutPrefix(want, "!"); slices.Contains(events, name) == absent {
			c.t.Errorf("the events %q do not match %q", events, want)
		}
	}
}

// awaitBlocked implements the steps "paused" and "unblock".
func (c *matrixCell) awaitBlocked(step string) {
	if step == "unblock" && !c.path.has("blocks") {
		return
	}
	servertest.Eventually(c.t, "the client waits", func() bool {
		if c.nodes == nil || step == "unblock" {
			return infoOf(c.admin, "blocked_clients") > 0
		}
		return c.nodes[0].host.Totals().Clients.Waiting["pause"] > 0 || c.probe([]string{"since"}) == "changed"
	})
	if step == "unblock" {
		c.must("CLIENT UNBLOCK " + c.clientID)
	}
}

// countedCommands returns the client's tot-cmds.
func (c *matrixCell) countedCommands() int {
	_, rest, _ := strings.Cut(c.atFront.Do("CLIENT", "LIST", "ID", c.clientID), "tot-cmds=")
	n, _ := strconv.Atoi(strings.Fields(rest + " 0")[0]) // 0 if the field is missing
	return n
}

var matrixError = regexp.MustCompile(`(?m)^-(?:EXECABORT Transaction discarded because of: )?([A-Z]+)`)

// probe returns one observation.
func (c *matrixCell) probe(args []string) string {
	names := strings.Fields(c.path.one("names"))
	name := map[string]string{"inner": names[0], "outer": names[len(names)-1]}
	count := func(text, pattern string) string {
		return fmt.Sprint(len(regexp.MustCompile(pattern).FindAllString(text, -1)))
	}
	// each returns the distinct results for the path's commands. EXEC neither fails nor is logged because one of its commands is.
	each := func(result func(name string) string) string {
		var results []string
		for _, name := range names {
			if name != "exec" {
				results = append(results, result(name))
			}
		}
		return strings.Join(slices.Compact(results), ",")
	}
	readUntil := func(from *servertest.Client, end string) (text string) {
		for !strings.Contains(text, end) {
			text += from.Reply()
		}
		return text
	}
	switch args[0] {
	case "error": // the code of the first error
		return append(matrixError.FindStringSubmatch(strings.Join(c.replies, "")), "", "none")[1]
	case "since": // whether the reply of the step "before" has changed
		return map[bool]string{true: "same", false: "changed"}[c.do(c.before) == c.beforeReply]
	case "info":
		return infoFields(c.admin.Do("INFO", "everything"))[args[1]]
	case "stat":
		stat := func(name string) string {
			line := "," + infoFields(c.admin.Do("INFO", "commandstats"))["cmdstat_"+name]
			return append(regexp.MustCompile(","+args[2]+`=(\d+)`).FindStringSubmatch(line), "", "none")[1]
		}
		if args[1] == "each" {
			return each(stat)
		}
		return stat(name[args[1]])
	case "messages":
		c.observer.Send(servertest.Line("PING"))
		return count(readUntil(c.observer, "pong"), args[1])
	case "monitor":
		c.admin.Do("ECHO", "the end")
		return count(readUntil(c.observer, "the end"), `(?i)\] "`+name["inner"]+`"`)
	case "slowlog":
		log := c.admin.Do("SLOWLOG", "GET", "100")
		return each(func(name string) string { return count(log, `(?i)\r\n`+name+`\r\n`) })
	case "replies": // those that were sent although they are turned off
		c.client.Send(servertest.Pipeline("CLIENT REPLY ON\nECHO marker"))
		return fmt.Sprint(strings.Count(readUntil(c.client, "marker"), "\r\n") - len([]string{"+OK", "$6", "marker"}))
	case "invalidation":
		servertest.Eventually(c.t, "k is invalidated", func() bool {
			c.client.Send(servertest.Line("PING"))
			c.nextReply()
			return strings.Contains(strings.Join(c.pushes, ""), "\r\nk\r\n")
		})
		return "k"
	case "audit":
		var log []byte
		record := `"client":` + c.clientID + `,.*"command":"`
		c.client.Do("PING")
		servertest.Eventually(c.t, "the audit log is written", func() bool {
			log, _ = os.ReadFile(c.auditFile) // the next poll reads it again
			return count(string(log), record+`ping"`) == "1"
		})
		return count(string(log), record+name["outer"]+`"`)
	case "hot":
		return map[bool]string{true: "k", false: "none"}[strings.Contains(c.admin.Do("HOTKEYS", "GET"), "\r\nk\r\n")]
	case "uncounted": // the difference between the commands that were sent and those that were counted
		return fmt.Sprint(c.sent - (c.countedCommands() - c.commandsBefore))
	}
	c.t.Fatalf("unknown probe %q", args[0])
	return ""
}
