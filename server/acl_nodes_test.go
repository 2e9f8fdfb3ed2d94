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
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
)

func init() { node.SpreadPatience = servertest.Timeout }

// TestAllNodesHaveTheSameUsers checks that creating, changing and deleting an ACL user on one node takes effect on all nodes, also after
// one node has stopped.
func TestAllNodesHaveTheSameUsers(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t)
	first := list[0].dial()
	changeUsersAt(t, list, 0, first, "ACL SETUSER alice on >pw ~* +@all")
	clients := make([]*servertest.Client, len(list))
	for i, ts := range list {
		clients[i] = ts.dial()
		clients[i].Must("AUTH alice pw", "+OK\r\n") // the reply came only after all nodes had the change
	}
	changeUsersAt(t, list, 2, clients[2], "ACL SETUSER alice -get")
	clients[2].Must("GET a", noCommand("get"))
	clients[1].Must("GET a", noCommand("get"))
	first.Must("MULTI", "+OK\r\n")
	first.Must("ACL DELUSER alice", "+QUEUED\r\n")
	first.Must("ACL SETUSER alice on >pw +@all", "+QUEUED\r\n")
	first.Must("EXEC", "*2\r\n:1\r\n+OK\r\n")
	for _, c := range clients {
		c.WantEnd() // the recreated user is a different one, even on nodes that never saw the deletion
	}
	for i := range clients {
		clients[i] = list[i].dial()
		servertest.Eventually(t, "the new user is known", func() bool { return clients[i].Do("AUTH", "alice", "pw") == "+OK\r\n" })
	}
	for _, ts := range list {
		servertest.Eventually(t, "the cluster metadata has three voters", func() bool {
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	list[0].end(false)
	clients[1].Must("ACL SETUSER bob on nopass", "+OK\r\n")
	again := list[2].dial()
	servertest.Eventually(t, "a user created while the first node is down is known", func() bool { return again.Do("AUTH", "bob", "x") == "+OK\r\n" })
	list[1].dial().Must("ACL DELUSER alice", ":1\r\n")
	clients[1].WantEnd()
	clients[2].WantEnd()
}

// changeUsersAt sends a change of users on c, a client of list[i]. The reply does not wait for a node that has been unresponsive for 2
// s, which can happen on a busy machine. Only in that case, changeUsersAt waits until all nodes have the change.
func changeUsersAt(t *testing.T, list []*testServer, i int, c *servertest.Client, command string) {
	t.Helper()
	at := list[i].host
	allAnswer := func() bool { // so recently that none can count as unresponsive within the next second
		for _, sh := range at.Node.All() {
			if slices.ContainsFunc(sh.Group.Followers(), func(f raftfsm.Follower) bool { return f.Silent >= time.Second }) {
				return false
			}
		}
		return !slices.ContainsFunc(at.Node.Member.Map().Nodes, func(n membership.ClusterNode) bool { return n.Down })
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
		servertest.Eventually(t, "an unresponsive node has the change", func() bool {
			return reflect.DeepEqual(ts.host.Accounts.Configured(), at.Accounts.Configured())
		})
	}
}

// TestSettingPasswordWithoutQuorumBlocksNoOtherConfigSet checks that CONFIG SET requirepass waits and then fails without a quorum,
// leaving the password unchanged, and that other directives can be set while it waits.
func TestSettingPasswordWithoutQuorumBlocksNoOtherConfigSet(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t)
	first, other, observer := list[0].dial(), list[0].dial(), list[0].dial()
	first.Must("ACL SETUSER default nopass +@all", "+OK\r\n")
	servertest.Eventually(t, "the cluster metadata has three voters", func() bool {
		return !slices.ContainsFunc(list[0].host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
	})
	list[1].end(false)
	list[2].end(false)
	answered := make(chan string, 1)
	go func() { answered <- first.Do("CONFIG", "SET", "requirepass", "new") }()
	servertest.Eventually(t, "the password is being set", func() bool { return strings.Contains(observer.Do("CLIENT", "LIST"), "cmd=config|set") })
	other.Must("CONFIG SET timeout 77", "+OK\r\n")
	other.Must("CONFIG GET timeout", "*2\r\n$7\r\ntimeout\r\n$2\r\n77\r\n")
	select {
	case got := <-answered:
		t.Errorf("CONFIG SET requirepass returned %q before the other CONFIG SET finished", got)
	default:
	}
	if got := <-answered; !strings.HasPrefix(got, "-ERR CONFIG SET failed (possibly related to argument 'requirepass')") {
		t.Errorf("without a majority: %q", got)
	}
	other.Must("CONFIG GET requirepass", "*2\r\n$11\r\nrequirepass\r\n$0\r\n\r\n")
}

// TestANodeThatJoinsHasTheUsers checks that a node that joins a cluster enforces the cluster's users and passwords from
// its first client on.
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

// TestSecurityPageIsTrue checks that the ACL and AUTH examples in docs/security.md succeed.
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

// TestUsersSurviveRestart checks that users and passwords that were set at run time survive a restart of a node without an ACL file, and
// override its unchanged requirepass directive.
func TestUsersSurviveRestart(t *testing.T) {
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

// TestACLFileAndUserDirectives checks that a single node takes its users from aclfile or from user directives when they change, that ACL
// SAVE and ACL LOAD use the file, and that errors in it name the line.
func TestACLFileAndUserDirectives(t *testing.T) {
	t.Parallel()
	dataDir := t.TempDir()
	dir, file := "dir "+dataDir, filepath.Join(dataDir, "users.acl")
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

// TestConfigRewriteSavesUsers checks that CONFIG REWRITE writes the current users to the configuration file, as Redis does, and that a
// restart with that file does not undo later changes.
func TestConfigRewriteSavesUsers(t *testing.T) {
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
	c.Must("ACL SETUSER alice off", "+OK\r\n")
	want := c.Do("ACL", "LIST")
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

// TestForwardedScriptsUseCallersPermissions checks that a script that a follower forwards runs on the leader with the current
// permissions of the client's user.
func TestForwardedScriptsUseCallersPermissions(t *testing.T) {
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
		t.Errorf("the leader's CLIENT LIST lacks the forwarded user: %s", got)
	}
	follower.dial().Must("ACL SETUSER alice ~x", "+OK\r\n")
	if got := call("x"); got != "$1\r\n1\r\n" {
		t.Errorf("a script after granting the key: %q", got)
	}
}

// TestRevokingChannelDisconnectsSubscribers checks that subscribers are disconnected when their user loses access to a subscribed
// channel or pattern, as in Redis. Other subscribers stay.
func TestRevokingChannelDisconnectsSubscribers(t *testing.T) {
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
			t.Errorf("%s: the remaining subscriber got %q", name, got)
		}
	}
}

// TestRevokingKeyUnblocksClients checks that a blocked client gets NOPERM when its user loses access to the key, on the leader and on a
// follower, and does not consume later elements.
func TestRevokingKeyUnblocksClients(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	admin := leader.dial()
	admin.Must("XGROUP CREATE s g $ MKSTREAM", "+OK\r\n")
	var revoked []*servertest.Client
	block := func(ts *testServer, line string) *servertest.Client {
		c := ts.dial()
		c.Must("AUTH alice x", "+OK\r\n")
		c.Send(servertest.Line(line))
		return c
	}
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice on nopass +@all ~q ~s ~own", "+OK\r\n")
		for _, line := range []string{"BLPOP own q 0", "XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"} {
			revoked = append(revoked, block(ts, line))
		}
	}
	permitted := block(follower, "BLPOP own 0")
	leader.waitsFor("keys", len(revoked)+1)
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice resetkeys ~own", "+OK\r\n")
	}
	for _, c := range revoked {
		c.Want(noKey)
		c.Must("PING", "+PONG\r\n")
	}
	admin.Must("RPUSH q 1", ":1\r\n")
	admin.Must("LPOP q", "$1\r\n1\r\n")
	admin.Must("RPUSH own 1", ":1\r\n")
	permitted.Want("*2\r\n$3\r\nown\r\n$1\r\n1\r\n")
}

// TestPipelineContinuesAfterRevokedBlock checks that the commands pipelined behind a blocked command whose key is revoked get the same
// replies, in order, on the leader and on a follower.
func TestPipelineContinuesAfterRevokedBlock(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	admin := leader.dial()
	var revoked []*servertest.Client
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice on nopass +@all ~q ~other ~own", "+OK\r\n")
		c := ts.dial()
		c.Must("AUTH alice x", "+OK\r\n")
		c.Send(servertest.Line("BLPOP q 0") + servertest.Line("SET own 1") + servertest.Line("BLPOP other 0") + servertest.Line("SET q 1") +
			servertest.Line("GET own") + servertest.Line("PING"))
		revoked = append(revoked, c)
	}
	leader.waitsFor("keys", len(revoked))
	for _, ts := range []*testServer{leader, follower} {
		ts.dial().Must("ACL SETUSER alice resetkeys ~own", "+OK\r\n")
	}
	for _, c := range revoked {
		for _, want := range []string{noKey, "+OK\r\n", noKey, noKey, "$1\r\n1\r\n", "+PONG\r\n"} {
			c.Want(want)
		}
	}
	admin.Must("RPUSH other 1", ":1\r\n")
	admin.Must("LLEN other", ":1\r\n")
	admin.Must("EXISTS q", ":0\r\n")
}

// TestKillByUserMatchesForwardedClients checks that CLIENT KILL USER on the leader closes the connections that a follower forwards for
// that user, and no others.
func TestKillByUserMatchesForwardedClients(t *testing.T) {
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
		t.Errorf("remaining clients: %s", got)
	}
}

func TestKillDisconnectsABlockedForwardedClient(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"BLPOP jobs 0", "XREAD BLOCK 0 STREAMS events 0"} {
		leader, follower := startPair(t)
		admin, worker := leader.dial(), follower.dial()
		worker.Send(servertest.Line(command))
		servertest.Eventually(t, "the worker waits", func() bool { return infoOf(admin, "blocked_clients") == 1 })
		admin.Must("CLIENT KILL TYPE normal", ":1\r\n")
		worker.WantEnd()
	}
}

// TestACLLogMatchesRedis checks that ACL LOG has the same entries as in Redis after failed logins and denied commands, also in
// transactions and scripts. Client details are not compared.
func TestACLLogMatchesRedis(t *testing.T) {
	t.Parallel()
	b := newBoth(t, "acllog-max-len 5")
	b.do("CONFIG SET acllog-max-len 5")
	for line := range strings.Lines("ACL SETUSER alice on >pw ~k* &c +@all -set\n1: AUTH alice no\n1: auth alice no\n1: AUTH alice pw\n1: GET x\n1: GET x\n" +
		"1: SET k 1\n1: PUBLISH d x\n1: MULTI\n1: GET x\n1: DISCARD\n1: EVAL return\\sredis.pcall('GET','y') 0\n1: EVAL return\\sredis.pcall('SET','k','1') 0\n1: GET x\n" +
		"1: MULTI\n1: EVAL return\\sredis.pcall('GET','y') 0\n1: GET k\n1: EXEC") {
		b.do(strings.TrimSpace(line))
	}
	theirs, ours := b.do("ACL LOG")
	summarize := func(reply string) (list []string) {
		for _, e := range parse(t, reply).([]any) {
			f := dictionary(e)
			if !strings.Contains(f["client-info"].(string), " user=") || f["age-seconds"] == nil {
				t.Errorf("an entry without its client: %v", f)
			}
			list = append(list, strings.Join([]string{fmt.Sprint(f["count"]), f["reason"].(string), f["context"].(string), f["object"].(string), f["username"].(string)}, " "))
		}
		return list
	}
	first := dictionary(parse(t, ours).([]any)[4]) // the oldest remaining entry; Redis 7.0 lacks these fields
	created, updated := first["timestamp-created"].(int), first["timestamp-last-updated"].(int)
	if first["entry-id"] != 4 || created < 1e12 || created >= 1e13 || updated < created {
		t.Errorf("the oldest entry is %v", first)
	}
	if a, b := strings.Join(summarize(theirs), "\n"), strings.Join(summarize(ours), "\n"); a != b {
		t.Errorf("redis-server logs\n%s\nLarder\n%s", a, b)
	}
	b.do("ACL LOG RESET")
	if theirs, ours := b.do("ACL LOG"); theirs != ours {
		t.Errorf("after RESET: %q, %q", theirs, ours)
	}
}

// TestUsersAreNotOutdatedAfterARestart checks that a restarted node enforces the password changes that it missed, from its first client
// on. If it starts without a quorum, it admits clients by its old users, and requires them to log in once it has caught up.
func TestUsersAreNotOutdatedAfterARestart(t *testing.T) {
	long.Test(t, "waits for several elections")
	t.Parallel()
	const noAuth = "-NOAUTH Authentication required.\r\n"
	list := startThree(t)
	for _, ts := range list {
		servertest.Eventually(t, "the cluster metadata has three voters", func() bool {
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	restart := func(i int) { list[i] = startFile(t, list[i].host.Config.File()) }
	list[2].end(false)
	list[0].dial().Must("ACL SETUSER default >old", "+OK\r\n")
	list[0].end(false)
	list[1].end(false)
	restart(2)
	c, subscriber := list[2].dial(), list[2].dial()
	c.Must("PING", "+PONG\r\n")
	subscriber.Must("SUBSCRIBE a", "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n")
	restart(0)
	servertest.Eventually(t, "a client admitted under outdated users must log in", func() bool { return c.Do("PING") == noAuth })
	subscriber.WantEnd()
	c.Must("AUTH old", "+OK\r\n")

	restart(1)
	list[2].end(false)
	admin := list[0].dial()
	admin.Must("AUTH old", "+OK\r\n")
	servertest.Eventually(t, "the password is changed", func() bool { return admin.Do("ACL", "SETUSER", "default", "resetpass", ">new") == "+OK\r\n" })
	restart(2)
	c = list[2].dial()
	c.Must("AUTH old", wrongPass)
	c.Must("AUTH new", "+OK\r\n")
}

// A node that starts without a quorum may accept a revoked password, so it serves no stale reads and no messages until it has one.
func TestOutdatedUsersGetNoData(t *testing.T) {
	long.Test(t, "waits for several elections")
	t.Parallel()
	list := startThree(t, "linearizable-replica-reads no")
	for _, ts := range list {
		servertest.Eventually(t, "the cluster metadata has three voters", func() bool {
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	list[2].dial().Must("CONFIG SET requirepass secret", "+OK\r\n")
	for _, ts := range list {
		ts.end(false)
	}
	c := startFile(t, list[2].host.Config.File()).dial()
	c.Must("PING", "-NOAUTH Authentication required.\r\n")
	c.Must("AUTH secret", "+OK\r\n")
	for _, command := range []string{"READONLY", "SUBSCRIBE news", "MONITOR"} {
		if got := c.Do(strings.Fields(command)...); !strings.Contains(got, "its users may be outdated") {
			t.Errorf("%s: got %q, want a refusal", command, got)
		}
	}
	startFile(t, list[0].host.Config.File())
	servertest.Eventually(t, "the users are current", func() bool { return c.Do("READONLY") == "+OK\r\n" })
}
