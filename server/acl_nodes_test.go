package server

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

func init() { node.SpreadPatience = servertest.Timeout }

// TestAllNodesHaveTheSameUsers changes users at one node and looks at the others, through the loss of a node, and at one that joins.
func TestAllNodesHaveTheSameUsers(t *testing.T) {
	t.Parallel()
	list := startThree(t)
	first := list[0].dial()
	changeUsersAt(t, list, 0, first, "ACL SETUSER alice on >pw ~* +@all")
	clients := make([]*servertest.Client, len(list))
	for i, ts := range list {
		clients[i] = ts.dial()
		clients[i].Must("AUTH alice pw", "+OK\r\n") // the change was answered once all nodes had it
	}
	changeUsersAt(t, list, 2, clients[2], "ACL SETUSER alice -get")
	clients[2].Must("GET a", noCommand("get"))
	clients[1].Must("GET a", noCommand("get"))
	first.Must("MULTI", "+OK\r\n")
	first.Must("ACL DELUSER alice", "+QUEUED\r\n")
	first.Must("ACL SETUSER alice on >pw +@all", "+QUEUED\r\n")
	first.Must("EXEC", "*2\r\n:1\r\n+OK\r\n")
	for _, c := range clients {
		c.WantEnd() // the new user is another one, even where nobody saw that there was none in between
	}
	for i := range clients {
		clients[i] = list[i].dial()
		servertest.Eventually(t, "the new user is known", func() bool { return clients[i].Do("AUTH", "alice", "pw") == "+OK\r\n" })
	}
	for _, ts := range list {
		servertest.Eventually(t, "the cluster's document has three voters", func() bool {
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	list[0].end(false)
	clients[1].Must("ACL SETUSER bob on nopass", "+OK\r\n")
	again := list[2].dial()
	servertest.Eventually(t, "a user made without the first node is known", func() bool { return again.Do("AUTH", "bob", "x") == "+OK\r\n" })
	list[1].dial().Must("ACL DELUSER alice", ":1\r\n")
	clients[1].WantEnd()
	clients[2].WantEnd()
}

// changeUsersAt sends a change of users on c, a client of list[i]. The reply does not wait for a node that has been silent for 2 s, as any may be
// on a busy machine. Only if that may have happened, changeUsersAt waits until all nodes have the change.
func changeUsersAt(t *testing.T, list []*testServer, i int, c *servertest.Client, command string) {
	t.Helper()
	at := list[i].host
	allAnswer := func() bool { // so recently that none can count as silent within the next second
		for _, sh := range at.Node.All() {
			if slices.ContainsFunc(sh.Group.Followers(), func(f raftfsm.Follower) bool { return f.Silent >= time.Second }) {
				return false
			}
		}
		return !slices.ContainsFunc(at.Node.Member.Map().Nodes, func(n node.ClusterNode) bool { return n.Down })
	}
	var begun time.Time
	servertest.Eventually(t, "all nodes answer", func() bool {
		begun = time.Now()
		return allAnswer()
	})
	c.Must(command, "+OK\r\n")
	if allAnswer() && time.Since(begun) < time.Second {
		return
	}
	for _, ts := range list {
		servertest.Eventually(t, "a node that was silent has the change", func() bool {
			return reflect.DeepEqual(ts.host.Accounts.Configured(), at.Accounts.Configured())
		})
	}
}

// TestSettingAPasswordKeepsNobodyWaiting: without a majority the cluster is asked in vain for the password, and other directives can be set.
func TestSettingAPasswordKeepsNobodyWaiting(t *testing.T) {
	t.Parallel()
	list := startThree(t)
	first, other, looks := list[0].dial(), list[0].dial(), list[0].dial()
	first.Must("ACL SETUSER default nopass +@all", "+OK\r\n")
	servertest.Eventually(t, "the cluster's document has three voters", func() bool {
		return !slices.ContainsFunc(list[0].host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
	})
	list[1].end(false)
	list[2].end(false)
	answered := make(chan string, 1)
	go func() { answered <- first.Do("CONFIG", "SET", "requirepass", "new") }()
	servertest.Eventually(t, "the password is being set", func() bool { return strings.Contains(looks.Do("CLIENT", "LIST"), "cmd=config|set") })
	other.Must("CONFIG SET timeout 77", "+OK\r\n")
	other.Must("CONFIG GET timeout", "*2\r\n$7\r\ntimeout\r\n$2\r\n77\r\n")
	select {
	case got := <-answered:
		t.Errorf("the cluster has a password without a majority, or somebody waited for it: %q", got)
	default:
	}
	if got := <-answered; !strings.HasPrefix(got, "-ERR CONFIG SET failed (possibly related to argument 'requirepass')") {
		t.Errorf("without a majority: %q", got)
	}
	other.Must("CONFIG GET requirepass", "*2\r\n$11\r\nrequirepass\r\n$0\r\n\r\n")
}

// TestANodeThatJoinsHasTheUsers from its first client on.
func TestANodeThatJoinsHasTheUsers(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	lines := func(port int, more ...string) []string {
		return append([]string{"cluster-enabled yes", "cluster-secret only-for-tests", "admin-port -1", fmt.Sprint("port ", port), fmt.Sprint("cluster-port ", servertest.FreePort(t))}, more...)
	}
	first := start(t, lines(port)...).dial()
	first.Must("ACL SETUSER alice on >pw +acl|whoami", "+OK\r\n")
	first.Must("ACL SETUSER default resetpass >secret", "+OK\r\n")
	c := start(t, lines(servertest.FreePort(t), fmt.Sprint("cluster-join 127.0.0.1:", port))...).dial()
	c.Must("ACL WHOAMI", "-NOAUTH Authentication required.\r\n")
	c.Must("AUTH alice pw", "+OK\r\n")
	c.Must("ACL WHOAMI", "$5\r\nalice\r\n")
	c.Must("ACL LIST", noCommand("acl|list"))
}

// TestSecurityPageIsTrue runs the commands of docs/security.md.
func TestSecurityPageIsTrue(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	ts, ran := start(t), 0
	for _, found := range regexp.MustCompile("(?m)^    ((?:ACL|AUTH) .*)$").FindAllSubmatch(text, -1) {
		ran++
		ts.dial().Must(string(found[1]), "+OK\r\n")
	}
	if ran < 3 {
		t.Errorf("only %d commands were found", ran)
	}
}

// TestUsersOutliveARestart: a node without files of users keeps those that it has.
func TestUsersOutliveARestart(t *testing.T) {
	t.Parallel()
	dir := "dir " + t.TempDir()
	ts := start(t, dir, "requirepass old")
	c := ts.dial()
	c.Must("AUTH old", "+OK\r\n")
	c.Must("ACL SETUSER alice on >pw ~k:* +get", "+OK\r\n")
	before := c.Do("ACL", "LIST")
	ts.end(false)

	ts = start(t, dir, "requirepass old")
	c = ts.dial()
	c.Must("AUTH old", "+OK\r\n")
	if after := c.Do("ACL", "LIST"); after != before {
		t.Errorf("the users were %q, and are %q", before, after)
	}
	c.Must("ACL SETUSER default >other", "+OK\r\n")
	c.Must("CONFIG SET requirepass new", "+OK\r\n")
	ts.end(false)

	c = start(t, dir, "requirepass old").dial()
	c.Must("AUTH old", wrongPass)
	c.Must("AUTH other", wrongPass)
	c.Must("AUTH new", "+OK\r\n")
}

// TestFilesOfUsers: what a node that is alone finds in its files counts at each start.
func TestFilesOfUsers(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	dir, file := "dir "+folder, filepath.Join(folder, "users.acl")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	users := func(directives ...string) string {
		ts := start(t, append(directives, dir)...)
		defer ts.end(false)
		return strings.Join(strings.Fields(ts.dial().Do("ACL", "USERS")), " ")
	}
	write("\ufeffuser alice on >pw ~* +get  \r\n\r\n\tuser default on nopass ~* &* +@all\r\nuser bob ( ~a +set ) off\t\r\n")
	if got := users("aclfile users.acl"); got != "*3 $5 alice $3 bob $7 default" {
		t.Error("with a file:", got)
	}
	write("user carl on nopass\n")
	if got := users("aclfile users.acl"); got != "*2 $4 carl $7 default" {
		t.Error("with another file:", got)
	}
	ts := start(t, dir, "aclfile users.acl")
	c := ts.dial()
	c.Must("ACL SETUSER dora on", "+OK\r\n")
	c.Must("ACL SAVE", "+OK\r\n")
	c.Must("ACL DELUSER dora carl", ":2\r\n")
	c.Must("ACL LOAD", "+OK\r\n")
	c.Must("ACL USERS", "*3\r\n$4\r\ncarl\r\n$7\r\ndefault\r\n$4\r\ndora\r\n")
	write("user a on\nuser b +nosuch\nuser a\nfoo\n")
	if got := c.Do("ACL", "LOAD"); !strings.HasPrefix(got, "-ERR "+file+":2: ") || !strings.Contains(got, ":3: ") || !strings.Contains(got, ":4: ") {
		t.Errorf("ACL LOAD of a bad file: %q", got)
	}
	c.Must("ACL USERS", "*3\r\n$4\r\ncarl\r\n$7\r\ndefault\r\n$4\r\ndora\r\n")
	ts.end(false)
	if _, err := tryStart(t, dir, "aclfile users.acl"); err == nil || !strings.Contains(err.Error(), "users.acl:2: ") {
		t.Errorf("a start with a bad file: %v", err)
	}
	if _, err := tryStart(t, dir, "aclfile none.acl"); err == nil || !strings.Contains(err.Error(), "none.acl") {
		t.Errorf("a start without the file: %v", err)
	}
	if _, err := tryStart(t, dir, "user eve on", "user frank +nosuch"); err == nil || !strings.Contains(err.Error(), ", line ") || !strings.Contains(err.Error(), "frank") {
		t.Errorf("a start with a bad line: %v", err)
	}
	ts = start(t, dir)
	ts.dial().Must("ACL SETUSER default off", "+OK\r\n")
	ts.end(false)
	if got := users("user default on nopass ~* &* +@all"); got != "*1 $7 default" {
		t.Error("after being locked out:", got)
	}
	if got := users("user eve on nopass"); got != "*2 $7 default $3 eve" {
		t.Error("with a line:", got)
	}
	if got := users(); got != "*1 $7 default" {
		t.Error("once the files are gone:", got)
	}
}

// TestUsersAreRewritten: CONFIG REWRITE writes the users, as redis-server's does, and a start with that file has them again.
func TestUsersAreRewritten(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "larder.conf")
	folder := t.TempDir()
	text := "dir " + folder + "\nport 0\nunixsocket " + filepath.Join(folder, "s") + "\nuser alice on >pw ~a +get\nmaxmemory 256mb\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	ts := startFile(t, file)
	c := ts.dial()
	c.Must("ACL SETUSER bob on nopass (~b:* +get)", "+OK\r\n")
	c.Must("ACL SETUSER alice -get +set", "+OK\r\n")
	c.Must("CONFIG REWRITE", "+OK\r\n")
	want := c.Do("ACL", "LIST")
	c.Must("ACL SETUSER alice off", "+OK\r\n")
	ts.end(false)
	after, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if lines := strings.Split(string(after), "\n"); !strings.HasPrefix(lines[3], `user alice on "#`) || !strings.Contains(string(after), "\nuser bob on nopass ") {
		t.Errorf("the file is\n%s", after)
	}
	if got := startFile(t, file).dial().Do("ACL", "LIST"); got != want {
		t.Errorf("the users were %q, and are %q", want, got)
	}
}

// TestScriptsAtTheLeaderKnowTheUser: the node of a client judges its commands, and tells the leader what its scripts may do.
func TestScriptsAtTheLeaderKnowTheUser(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	leader.dial().Must("SET x 1", "+OK\r\n")
	c := follower.dial()
	c.Must("ACL SETUSER alice on nopass ~k:* +eval +get +set +multi +exec", "+OK\r\n")
	c.Must("AUTH alice -", "+OK\r\n")
	c.Must("GET x", noKey)
	c.Must("SET k:1 5", "+OK\r\n")
	const denied = "-ERR ACL failure in script: No permissions to access a key\r\n"
	call := func(key string) string { return c.Do("EVAL", "return redis.pcall('GET',ARGV[1])", "0", key) }
	if got := call("x"); got != denied {
		t.Errorf("a script at the leader: %q", got)
	}
	if got := call("k:1"); got != "$1\r\n5\r\n" {
		t.Errorf("a script at the leader: %q", got)
	}
	if got := leader.dial().Do("CLIENT", "LIST"); !strings.Contains(got, " user=alice ") {
		t.Errorf("the leader does not know whose commands it runs: %s", got)
	}
	follower.dial().Must("ACL SETUSER alice ~x", "+OK\r\n")
	if got := call("x"); got != "$1\r\n1\r\n" {
		t.Errorf("a script with more rights: %q", got)
	}
}

// TestSubscribersLoseWhatTheyMayNotHear: as in Redis, their connections are closed.
func TestSubscribersLoseWhatTheyMayNotHear(t *testing.T) {
	t.Parallel()
	for name, dial := range map[string]func() *servertest.Client{"redis-server": startRedis(t).dial, "larder": start(t).dial} {
		admin := dial()
		admin.Must("ACL SETUSER alice on nopass +@all ~* &a* &b", "+OK\r\n")
		subscriber := func(commands ...string) *servertest.Client {
			c := dial()
			c.Must("AUTH alice x", "+OK\r\n")
			for _, command := range commands {
				c.Send(servertest.Line(command))
				c.Reply()
			}
			return c
		}
		stays, channel, pattern, shard := subscriber("SUBSCRIBE a1", "PSUBSCRIBE a*"), subscriber("SUBSCRIBE a1", "SUBSCRIBE b"), subscriber("PSUBSCRIBE b"), subscriber("SSUBSCRIBE b")
		admin.Must("ACL SETUSER alice resetchannels &a*", "+OK\r\n")
		channel.WantEnd()
		pattern.WantEnd()
		shard.WantEnd()
		// A connection is closed before its subscriptions end, and PUBLISH may run on another loop.
		servertest.Eventually(t, name+": one subscriber of the channel is left", func() bool {
			return admin.Do("PUBSUB", "NUMSUB", "a1") == "*2\r\n$2\r\na1\r\n:1\r\n"
		})
		admin.Must("PUBLISH a1 x", ":2\r\n")
		if got := stays.Reply(); !strings.Contains(got, "message") {
			t.Errorf("%s: who may still hear gets %q", name, got)
		}
	}
}

// TestWhoWaitsLosesTheRight: what comes to a key after that is not for a client that may not have it any more, at whichever node it waits.
func TestWhoWaitsLosesTheRight(t *testing.T) {
	t.Parallel()
	leader, follower := startSocketPair(t)
	admin := leader.dial()
	admin.Must("XGROUP CREATE s g $ MKSTREAM", "+OK\r\n")
	var losers []*servertest.Client
	waits := func(ts *testServer, line string) *servertest.Client {
		c := ts.dial()
		c.Must("AUTH alice x", "+OK\r\n")
		c.Send(servertest.Line(line))
		return c
	}
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice on nopass +@all ~q ~s ~own", "+OK\r\n")
		for _, line := range []string{"BLPOP own q 0", "XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"} {
			losers = append(losers, waits(ts, line))
		}
	}
	keeps := waits(follower, "BLPOP own 0")
	leader.waitsFor("keys", len(losers)+1)
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice resetkeys ~own", "+OK\r\n")
	}
	for _, c := range losers {
		c.Want(noKey)
		c.Must("PING", "+PONG\r\n")
	}
	admin.Must("RPUSH q 1", ":1\r\n")
	admin.Must("LPOP q", "$1\r\n1\r\n")
	admin.Must("RPUSH own 1", ":1\r\n")
	keeps.Want("*2\r\n$3\r\nown\r\n$1\r\n1\r\n")
}

// TestWhatFollowsALostWait: a client that has sent more behind its wait gets the same answers in the same order at whichever node it is.
func TestWhatFollowsALostWait(t *testing.T) {
	t.Parallel()
	leader, follower := startSocketPair(t)
	admin := leader.dial()
	var losers []*servertest.Client
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice on nopass +@all ~q ~other ~own", "+OK\r\n")
		c := ts.dial()
		c.Must("AUTH alice x", "+OK\r\n")
		c.Send(servertest.Line("BLPOP q 0") + servertest.Line("SET own 1") + servertest.Line("BLPOP other 0") + servertest.Line("SET q 1") +
			servertest.Line("GET own") + servertest.Line("PING"))
		losers = append(losers, c)
	}
	leader.waitsFor("keys", len(losers))
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice resetkeys ~own", "+OK\r\n")
	}
	for _, c := range losers {
		for _, want := range []string{noKey, "+OK\r\n", noKey, noKey, "$1\r\n1\r\n", "+PONG\r\n"} {
			c.Want(want)
		}
	}
	admin.Must("RPUSH other 1", ":1\r\n")
	admin.Must("LLEN other", ":1\r\n")
	admin.Must("EXISTS q", ":0\r\n")
}

// TestKillByUser: the leader knows whose clients another node's are.
func TestKillByUser(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	admin := leader.dial()
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice on nopass +@all ~*", "+OK\r\n")
	}
	other, alice := follower.dial(), follower.dial()
	other.Must("SET k 1", "+OK\r\n")
	alice.Must("AUTH alice x", "+OK\r\n")
	alice.Must("SET k 2", "+OK\r\n")
	admin.Must("CLIENT KILL USER alice", ":1\r\n")
	if got := admin.Do("CLIENT", "LIST"); strings.Contains(got, " user=alice ") || strings.Count(got, " user=default ") < 2 {
		t.Errorf("these are left: %s", got)
	}
}

// TestDenialsAreNoted compares ACL LOG, but for what tells of the connection.
func TestDenialsAreNoted(t *testing.T) {
	t.Parallel()
	b := newBoth(t, "acllog-max-len 5")
	b.do("CONFIG SET acllog-max-len 5")
	for line := range strings.Lines("ACL SETUSER alice on >pw ~k* &c +@all -set\n1: AUTH alice no\n1: auth alice no\n1: AUTH alice pw\n1: GET x\n1: GET x\n" +
		"1: SET k 1\n1: PUBLISH d x\n1: MULTI\n1: GET x\n1: DISCARD\n1: EVAL return\\sredis.pcall('GET','y') 0\n1: EVAL return\\sredis.pcall('SET','k','1') 0\n1: GET x\n" +
		"1: MULTI\n1: EVAL return\\sredis.pcall('GET','y') 0\n1: GET k\n1: EXEC") {
		b.do(strings.TrimSpace(line))
	}
	theirs, ours := b.do("ACL LOG")
	told := func(reply string) (list []string) {
		for _, e := range parse(t, reply).([]any) {
			f := dictionary(e)
			if !strings.Contains(f["client-info"].(string), " user=") || f["age-seconds"] == nil {
				t.Errorf("an entry without its client: %v", f)
			}
			list = append(list, strings.Join([]string{fmt.Sprint(f["count"]), f["reason"].(string), f["context"].(string), f["object"].(string), f["username"].(string)}, " "))
		}
		return list
	}
	first := dictionary(parse(t, ours).([]any)[4]) // the oldest that is left; 7.0 has no such fields
	created, updated := first["timestamp-created"].(int), first["timestamp-last-updated"].(int)
	if first["entry-id"] != 4 || created < 1e12 || created >= 1e13 || updated < created {
		t.Errorf("the oldest entry is %v", first)
	}
	if a, b := strings.Join(told(theirs), "\n"), strings.Join(told(ours), "\n"); a != b {
		t.Errorf("redis-server notes\n%s\nLarder\n%s", a, b)
	}
	b.do("ACL LOG RESET")
	if theirs, ours := b.do("ACL LOG"); theirs != ours {
		t.Errorf("after RESET: %q, %q", theirs, ours)
	}
}

// TestUsersAreNotOutdatedAfterARestart: what was decided while a node was away holds there from the first client on. Without a majority it
// cannot know, and asks those whom it has let in once it does.
func TestUsersAreNotOutdatedAfterARestart(t *testing.T) {
	long.Test(t, "waits for several elections")
	t.Parallel()
	const noAuth = "-NOAUTH Authentication required.\r\n"
	list := startThree(t)
	for _, ts := range list {
		servertest.Eventually(t, "the cluster's document has three voters", func() bool {
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	again := func(i int) { list[i] = startFile(t, list[i].host.Config.File()) }
	list[2].end(false)
	list[0].dial().Must("ACL SETUSER default >old", "+OK\r\n")
	list[0].end(false)
	list[1].end(false)
	again(2)
	c, hears := list[2].dial(), list[2].dial()
	c.Must("PING", "+PONG\r\n")
	hears.Must("SUBSCRIBE a", "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n")
	again(0)
	servertest.Eventually(t, "who came in by outdated users has to log in", func() bool { return c.Do("PING") == noAuth })
	hears.WantEnd()
	c.Must("AUTH old", "+OK\r\n")

	again(1)
	list[2].end(false)
	admin := list[0].dial()
	admin.Must("AUTH old", "+OK\r\n")
	servertest.Eventually(t, "the password is changed", func() bool { return admin.Do("ACL", "SETUSER", "default", "resetpass", ">new") == "+OK\r\n" })
	again(2)
	c = list[2].dial()
	c.Must("AUTH old", wrongPass)
	c.Must("AUTH new", "+OK\r\n")
}
