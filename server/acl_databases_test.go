package server

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

const noDatabase = "-NOPERM No permissions to access database\r\n"

// databaseRules is a script in the format of usersSay.
const databaseRules = `
ACL SETUSER x reset db=3,1,1
ACL GETUSER x
ACL SETUSER x db=
ACL SETUSER x db=1,
ACL SETUSER x db=,1
ACL SETUSER x db=1,,2
ACL SETUSER x db=a
ACL SETUSER x db=1x
ACL SETUSER x db=-1
ACL SETUSER x db=2147483648
ACL SETUSER x db=99999999999999999999
ACL SETUSER x (db=-1)
ACL GETUSER x
ACL SETUSER x DB=2147483647,01,+2,\s3,-0
ACL GETUSER x
ACL SETUSER x resetdbs (+get) (db=4 ~a +set) (resetdbs)
ACL GETUSER x
ACL SETUSER x alldbs &c ~k
ACL GETUSER x
ACL SETUSER u reset on nopass ~* &* +@all db=1,2
ACL LIST
1: AUTH u any
1: PING
1: GET a
1: DBSIZE
1: WATCH a
1: PUBLISH c m
1: EVAL return\s1 0
1: FLUSHDB
1: SWAPDB 1 2
1: SWAPDB 1 3
1: SWAPDB 3 1
1: SWAPDB 3 x
1: SWAPDB 3 99
1: SELECT 0
1: SELECT 3
1: SELECT 99
1: SELECT -1
1: SELECT x
1: MULTI
1: SELECT 1
1: SET a 1
1: EXEC
1: GET a
1: MOVE a 3
1: MOVE a x
1: MOVE a 99
1: COPY a b DB 3
1: COPY a b DB 3 DB 2
1: COPY a b DB
1: COPY a b DB 2
1: COPY a b
1: MOVE a 2
1: FLUSHALL
1: FLUSHDB
1: EVAL return\sredis.pcall('SELECT',3) 0
1: EVAL return\sredis.pcall('FLUSHALL') 0
1: EVAL return\sredis.pcall('SWAPDB',1,3) 0
1: EVAL return\sredis.pcall('MOVE','a',0) 0
1: EVAL redis.call('SELECT',2)\sreturn\sredis.call('GET','a') 0
1: EVAL return\s{redis.acl_check_cmd('SELECT','2'),redis.acl_check_cmd('GET','a'),redis.acl_check_cmd('SELECT','3')} 0
1: MULTI
1: SELECT 3
1: GET a
1: EXEC
1: MULTI
1: SELECT 2
1: GET a
ACL SETUSER u db=1
1: EXEC
1: MULTI
1: GET a
1: SELECT 2
ACL SETUSER u db=2
1: DISCARD
1: GET a
1: SELECT 2
1: GET a
ACL DRYRUN u select 3
ACL DRYRUN u select 2
ACL DRYRUN u get a
ACL DRYRUN u FLUSHALL
ACL DRYRUN u swapdb 2 3
ACL DRYRUN u ping
ACL SETUSER u -select -get -flushall resetkeys
1: SELECT 3
1: GET a
1: FLUSHALL
1: SET a 1
1: MOVE a 3
ACL SETUSER u reset on nopass db=1 ~* +@all (db=2 ~public:* +get +select +eval)
1: GET a
1: GET public:a
1: SET public:a 1
1: EVAL return\sredis.pcall('GET','a') 0
1: SELECT 1
1: SET a 1
1: EVAL redis.call('SELECT',2)\sreturn\sredis.pcall('GET','a') 0
1: EVAL redis.call('SELECT',2)\sreturn\sredis.pcall('GET','public:a') 0
1: SELECT 5
`

// TestDatabaseRulesMatchValkey checks that ACL rules that restrict a user to databases give the same replies as in Valkey, and that the
// same commands require access to a database, apart from documented exceptions.
func TestDatabaseRulesMatchValkey(t *testing.T) {
	t.Parallel()
	b := &both{theirs: redistest.Valkey.Start(t).Dial, ours: start(t).dial, theirC: map[string]*servertest.Client{}, ourC: map[string]*servertest.Client{}}
	for line := range strings.Lines(strings.TrimSpace(databaseRules)) {
		line = strings.TrimSpace(line)
		theirs, ours := b.do(line)
		if line == "ACL LIST" { // skip the default user, whose line has Redis's format
			theirs, ours = fmt.Sprint(parse(t, theirs).([]any)[1:]), fmt.Sprint(parse(t, ours).([]any)[1:])
		}
		if theirs != ours {
			t.Errorf("%s\n ours   %q\n theirs %q", line, ours, theirs)
		}
	}

	// Each command that both servers have requires database access in both or in neither, except for those in docs/security.md.
	stricter := strings.Fields(`copy move monitor slowlog|get commandlog|get acl|log function|stats debug sync psync replicaof slaveof cluster|getkeysinslot cluster|countkeysinslot`)
	b.do("ACL SETUSER none reset ~* &* +@all resetdbs")
	for _, c := range parse(t, b.theirC["0"].Do("COMMAND")).([]any) {
		list := c.([]any)[9].([]any)
		if len(list) == 0 {
			list = []any{c}
		}
		for _, c := range list {
			name, arity := c.([]any)[0].(string), c.([]any)[1].(int)
			words := strings.Split(name, "|")
			for len(words) < max(arity, -arity) {
				words = append(words, "1")
			}
			theirs, ours := b.do("ACL DRYRUN none " + strings.Join(words, " "))
			if slices.Contains(stricter, name) {
				theirs = redistest.Bulk("User none has no permissions to access database " + words[0])
			}
			if theirs != ours && !strings.HasPrefix(ours, "-ERR") {
				t.Errorf("%s\n ours   %q\n theirs %q", words, ours, theirs)
			}
		}
	}
}

// boundClient returns a client in database 1, whose user has all permissions but only that database.
func boundClient(admin *servertest.Client, ts *testServer) *servertest.Client {
	admin.Must("ACL SETUSER bound on nopass ~* &* +@all db=1", "+OK\r\n")
	c := ts.dial()
	c.Must("AUTH bound any", "+OK\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	return c
}

func TestFurtherDatabasesMoveNoClient(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin := ts.dial()
	for db := range 5 {
		dialIn(ts, db).Must(fmt.Sprint("SET db ", db), "+OK\r\n")
	}
	for _, step := range [][2]string{
		{"db=3", "3"}, {"db=0,3", "3"}, {"reset alldbs", "3"}, {"db=4", "4"}, {"db=3,4", "4"}, {"startdb=3", "3"},
		{"db=0,1", "0"}, {"db=1", "1"}, {"db=0,1 startdb=0", "0"}, {"reset alldbs", "0"},
	} {
		admin.Must("ACL SETUSER app "+step[0]+" on nopass ~* +@all", "+OK\r\n")
		c := ts.dial()
		c.Must("AUTH app any", "+OK\r\n")
		if got := c.Do("GET", "db"); got != servertest.Bulk(step[1]) {
			t.Errorf("after %s, a client is in database %q, want %s", step[0], got, step[1])
		}
	}
}

func TestUserWithOneDatabaseStartsInIt(t *testing.T) {
	t.Parallel()
	_, ts := startPair(t) // a follower, which forwards the database
	admin := ts.dial()
	for db := range 4 {
		dialIn(ts, db).Must(fmt.Sprint("SET db ", db), "+OK\r\n")
	}
	for _, user := range []string{"one db=1", "two db=2 (db=2 +ping)", "both db=1,2", "absent db=500", "all"} {
		admin.Must("ACL SETUSER "+user+" on nopass ~* +@all", "+OK\r\n")
	}
	c := ts.dial()
	wantIn := func(db string) {
		t.Helper()
		c.Must("GET db", servertest.Bulk(db))
	}
	c.Must("AUTH one any", "+OK\r\n")
	wantIn("1")
	admin.Must("ACL SETUSER one alldbs", "+OK\r\n")
	c.Must("AUTH one any", "+OK\r\n")
	wantIn("1")
	admin.Must("ACL SETUSER one resetdbs db=1", "+OK\r\n")
	c.Do("HELLO", "2", "AUTH", "two", "any")
	wantIn("2")
	for _, user := range []string{"both", "absent"} {
		c.Must("AUTH "+user+" any", "+OK\r\n")
		c.Must("GET db", noDatabase)
	}
	c.Must("AUTH all any", "+OK\r\n")
	wantIn("0")
	c.Must("SELECT 3", "+OK\r\n")
	c.Must("AUTH one any", "+OK\r\n")
	c.Must("GET db", noDatabase) // the client expects to be in database 3

	admin.Must("ACL SETUSER default db=2", "+OK\r\n")
	c.Must("RESET", "+RESET\r\n")
	wantIn("2")
	c = ts.dial()
	wantIn("2")
}

// TestBoundUserCannotReachOtherDatabases checks that a user who is restricted to one database cannot reveal or change others through any
// command. Denials are logged and counted, and losing access ends a MONITOR or a blocked BLPOP.
func TestBoundUserCannotReachOtherDatabases(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	admin := ts.dial()
	c := boundClient(admin, ts)
	for _, command := range []string{
		"MONITOR", "SLOWLOG GET", "COMMANDLOG GET 1 slow", "HOTKEYS GET", "ACL LOG", "FUNCTION STATS", "CACHE.LIST LOCKS", "DB.CONFIG 0", "DEBUG RELOAD", "SYNC", "PSYNC ? -1", "REPLICAOF NO ONE",
		"FT._LIST", "FT.SEARCH index *", "CLUSTER GETKEYSINSLOT 0 1", "SELECT +0", "SELECT 00", "COPY a b REPLACE DB 0", "COPY a b DB 1 DB 0",
	} {
		c.Must(command, noDatabase)
	}
	fresh := dialIn(ts, 0)
	fresh.Must("AUTH bound any", "+OK\r\n")
	for _, command := range []string{"COPY secret mine DB 1", "MOVE secret 1", "RANDOMKEY", "SCAN 0", "BLPOP secret 0", "CACHE.FETCH secret", "MEMORY USAGE secret"} {
		fresh.Must(command, noDatabase)
	}
	if log := admin.Do("ACL", "LOG", "1"); !strings.Contains(log, "\r\ndatabase\r\n") || !strings.Contains(log, "memory|usage") {
		t.Errorf("ACL LOG is %q", log)
	}
	if stats := admin.Do("INFO", "stats"); !strings.Contains(stats, "acl_access_denied_db:26\r\n") {
		t.Errorf("want 26 denials in %s", stats)
	}
	if why := ts.host.ForbidsAdmin(ts.host.Accounts.Find("bound"), true); why == "" {
		t.Error("a bound user may take backups")
	}

	admin.Must("ACL SETUSER bound alldbs", "+OK\r\n")
	fresh.Must("MONITOR", "+OK\r\n")
	admin.Must("ACL SETUSER bound db=1", "+OK\r\n")
	fresh.WantEnd()
	c.Send(redistest.Line("BLPOP queue 0"))
	servertest.Eventually(t, "the client blocks", func() bool { return strings.Contains(admin.Do("INFO", "clients"), "\nblocked_clients:1\r") })
	admin.Must("ACL SETUSER bound db=2", "+OK\r\n")
	c.Want(noDatabase)
}

// TestBoundUserGetsNoMessagesAboutOtherDatabases checks that a user who is restricted to one database receives keyspace notifications
// and tracking invalidations only for that database.
func TestBoundUserGetsNoMessagesAboutOtherDatabases(t *testing.T) {
	t.Parallel()
	ts := start(t, "notify-keyspace-events KEASTIV")
	admin, other := ts.dial(), ts.dial()
	events, broadcast, tracking := boundClient(admin, ts), boundClient(admin, ts), boundClient(admin, ts)
	admin.Must("ACL SETUSER bound (+ping)", "+OK\r\n") // all databases, but no keys or channels
	events.Do("PSUBSCRIBE", "*")
	other.Do("SUBSCRIBE", "__keyspace@0__:secret")
	tracking.Must("PUBSUB CHANNELS", "*0\r\n")
	broadcast.Do("HELLO", "3")
	broadcast.Must("CLIENT TRACKING ON BCAST", "+OK\r\n")
	tracking.Do("HELLO", "3")
	tracking.Must("CLIENT TRACKING ON", "+OK\r\n")
	tracking.Do("MGET", "secret", "mine")

	admin.Must("HSET secret field value", ":1\r\n")
	admin.Must("SELECT 1", "+OK\r\n")
	admin.Must("SET mine value", "+OK\r\n")
	invalidation := func(key string) string { return ">2\r\n$10\r\ninvalidate\r\n*1\r\n" + redistest.Bulk(key) }
	events.Want(redistest.Encode("pmessage", "*", "__keyspace@1__:mine", "set"))
	broadcast.Want(invalidation("mine"))
	tracking.Want(invalidation("mine"))
	admin.Must("SET secret value", "+OK\r\n")
	tracking.Want(invalidation("secret")) // the hidden change has not ended the tracking
	if got := other.Reply(); !strings.Contains(got, "hset") {
		t.Errorf("an unbound subscriber got %q", got)
	}
}

// TestSelectorsApplyInTheirDatabases checks that a selector's key patterns apply only in its databases, also for FT.SEARCH and SORT BY,
// which read keys that their arguments do not name.
func TestSelectorsApplyInTheirDatabases(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin := ts.dial()
	c := boundClient(admin, ts)
	admin.Must("ACL SETUSER bound (db=0 ~public:* +@all)", "+OK\r\n")
	admin.Must("FT.CREATE index SCHEMA n NUMERIC", "+OK\r\n")
	admin.Must("HSET secret n 1", ":1\r\n")
	admin.Must("HSET public:a n 1", ":1\r\n")
	c.Must("FT.SEARCH index * NOCONTENT", "*2\r\n:1\r\n$8\r\npublic:a\r\n")
	c.Must("SORT list BY x*", "*0\r\n")
	c.Must("SELECT 0", "+OK\r\n")
	for _, got := range []string{c.Do("SORT", "public:list", "BY", "x*"), c.Do("EVAL", "return redis.pcall('SORT', 'public:list', 'BY', 'x*')", "0")} {
		if !strings.Contains(got, "denied due to insufficient ACL permissions") {
			t.Errorf("SORT BY in database 0: %q", got)
		}
	}
}

// TestForwardedScriptsAreBound checks that a script that a follower forwards to the leader is still restricted to its user's databases.
func TestForwardedScriptsAreBound(t *testing.T) {
	t.Parallel()
	_, follower := startPair(t)
	c := boundClient(follower.dial(), follower)
	c.Must("EVAL return(redis.call('INCR','a')) 0", ":1\r\n")
	c.Must("EVAL redis.call('INCR','a')return(redis.pcall('SELECT',0)) 0", "-ERR ACL failure in script: No permissions to access database\r\n")
}

// userStat returns a field of a user's line in INFO userstats, or "".
func userStat(c *servertest.Client, user, part string) string {
	found := regexp.MustCompile(`userstat_` + user + `:(?:.*,)?` + part + `=(\d+)`).FindStringSubmatch(c.Do("INFO", "userstats"))
	return append(found, "", "")[1]
}

// TestConnectionsPerUser checks that a user's max-connections rule rejects further logins until a connection closes or resets, and that
// per-user connections and commands appear in INFO and the metrics.
func TestConnectionsPerUser(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("metrics-port ", port))
	admin, first, second := ts.dial(), ts.dial(), ts.dial()
	admin.Must("ACL SETUSER a:b on nopass +@all max-connections=1", "+OK\r\n")
	admin.Must("ACL SETUSER a:b max-connections=2 max-connections=many", "-ERR Error in ACL SETUSER modifier 'max-connections=many': the limit must be a number from 1 to 10000000, or 0 for no limit\r\n")
	if got := admin.Do("ACL", "GETUSER", "a:b"); !strings.HasSuffix(got, "max-connections\r\n:1\r\n$23\r\nmax-commands-per-second\r\n:0\r\n") {
		t.Errorf("ACL GETUSER is %q", got)
	}
	const full = "-ERR max number of clients reached for user 'a:b': close connections, or raise its max-connections=1\r\n"
	first.Must("AUTH a:b any", "+OK\r\n")
	first.Must("AUTH a:b any", "+OK\r\n")
	second.Must("AUTH a:b any", full)
	second.Must("HELLO 2 AUTH a:b any", full)
	second.Must("ACL WHOAMI", "$7\r\ndefault\r\n")
	_, metrics := get(t, port, "/metrics")
	for _, want := range []string{`connections{user="a:b"} 1`, `connections{user="default"} 2`, `commands_total{user="a:b"} 2`, `rejected_connections_total{user="a:b"} 2`} {
		if !strings.Contains(metrics, "\nlarder_user_"+want+"\n") {
			t.Errorf("the metrics lack larder_user_%s", want)
		}
	}
	first.Must("RESET", "+RESET\r\n")
	second.Must("AUTH a:b any", "+OK\r\n")
	second.Must("QUIT", "+OK\r\n")
	servertest.Eventually(t, "the closed connection is not counted", func() bool { return userStat(admin, "a%3Ab", "connections") == "0" })

	admin.Must("ACL SETUSER default max-connections=2", "+OK\r\n")
	late := ts.dial()
	late.Must("PING", strings.NewReplacer("a:b", "default", "=1", "=2").Replace(full))
	late.Must("AUTH a:b any", "+OK\r\n")
	admin.Must("CONFIG RESETSTAT", "+OK\r\n")
	if got := userStat(admin, "a%3Ab", "commands"); got != "0" {
		t.Errorf("%s commands after CONFIG RESETSTAT", got)
	}
}

// TestCommandsBeyondTheRateAreDelayed checks that commands beyond a user's max-commands-per-second are delayed rather than dropped or
// reordered, and do not delay other clients of the same event loop.
func TestCommandsBeyondTheRateAreDelayed(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	admin, c := ts.dial(), ts.dial()
	admin.Must("ACL SETUSER slow on nopass ~* +@all max-commands-per-second=1", "+OK\r\n")
	c.Must("AUTH slow any", "+OK\r\n")
	const n = 1000 // more than can run before the test times out
	c.Send(strings.Repeat(redistest.Line("INCR a")+redistest.Line("GET a"), n/2))
	servertest.Eventually(t, "the client waits for its rate", func() bool { return strings.Contains(admin.Do("INFO"), "rate=1") })
	admin.Must("SET b 1", "+OK\r\n") // on the same event loop
	if got := userStat(admin, "slow", "delayed_commands"); got == "0" || got == "" {
		t.Errorf("%q commands were delayed", got)
	}
	admin.Must("ACL SETUSER slow max-commands-per-second=900", "+OK\r\n")
	for i := 1; i <= n/2; i++ {
		c.Want(fmt.Sprintf(":%d\r\n", i))
		c.Want(redistest.Bulk(fmt.Sprint(i)))
	}
	if got := userStat(admin, "slow", "commands"); got != fmt.Sprint(n+1) {
		t.Errorf("%s commands were counted, want %d", got, n+1)
	}
}
