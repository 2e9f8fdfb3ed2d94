package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

const (
	noKey     = "-NOPERM No permissions to access a key\r\n"
	noChannel = "-NOPERM No permissions to access a channel\r\n"
	wrongPass = "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
)

func noCommand(name string) string { return noCommandFor("alice", name) }

func noCommandFor(user, name string) string {
	return "-NOPERM User " + user + " has no permissions to run the '" + name + "' command\r\n"
}

// TestUserPermissionsAreEnforced checks that a new user can log in and run only the permitted commands on the permitted keys, that
// changes apply at once, and that deleting the user closes its connection.
func TestUserPermissionsAreEnforced(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin, alice := ts.dial(), ts.dial()
	admin.Must("ACL SETUSER alice on >pw ~k:* +get", "+OK\r\n")
	alice.Must("AUTH alice wrong", wrongPass)
	alice.Must("AUTH alice pw", "+OK\r\n")
	alice.Must("GET k:1", "$-1\r\n")
	alice.Must("GET x", noKey)
	alice.Must("SET k:1 1", noCommand("set"))
	alice.Must("ACL WHOAMI", noCommand("acl|whoami"))
	admin.Must("ACL SETUSER alice +set +acl|whoami", "+OK\r\n")
	alice.Must("SET k:1 1", "+OK\r\n")
	alice.Must("ACL WHOAMI", "$5\r\nalice\r\n")
	admin.Must("ACL DELUSER alice bob", ":1\r\n")
	alice.WantEnd()
	admin.Must("ACL USERS", "*1\r\n$7\r\ndefault\r\n")
}

// TestPausedExecUsesLatestPermissions checks that an EXEC that waits for CLIENT PAUSE is checked against the user's permissions at the
// time when it finally runs.
func TestPausedExecUsesLatestPermissions(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin, alice := ts.dial(), ts.dial()
	admin.Must("MSET a 1 secret:1 x", "+OK\r\n")
	admin.Must("RPUSH l 1", ":1\r\n")
	admin.Must("ACL SETUSER alice on >pw ~* +@all", "+OK\r\n")
	alice.Must("AUTH alice pw", "+OK\r\n")
	alice.Must("MULTI", "+OK\r\n")
	for _, line := range []string{"GET a", "STRLEN a", "SORT l BY nosort GET secret:*", "SET b 1"} {
		alice.Must(line, "+QUEUED\r\n")
	}
	admin.Must("CLIENT PAUSE 600000 WRITE", "+OK\r\n")
	admin.Must("ACL SETUSER alice -get -strlen", "+OK\r\n")
	alice.Send(servertest.Line("EXEC"))
	ts.waitsFor("pause", 1)
	admin.Must("ACL SETUSER alice +strlen resetkeys ~a ~b ~l", "+OK\r\n")
	admin.Must("CLIENT UNPAUSE", "+OK\r\n")
	if got, want := alice.Reply(), "*4\r\n-NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. "+
		"This command is no longer allowed for the following reason: no permission to execute the command or subcommand\r\n"+
		":1\r\n-ERR GET option of SORT denied due to insufficient ACL permissions.\r\n+OK\r\n"; got != want {
		t.Errorf("EXEC answers %q, want %q", got, want)
	}
}

// TestFailedConfigSetKeepsDefaultPassword checks that a CONFIG SET of requirepass and an invalid directive changes nothing, including a
// password that was set by ACL SETUSER.
func TestFailedConfigSetKeepsDefaultPassword(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin := ts.dial()
	admin.Must("ACL SETUSER default >a", "+OK\r\n")
	if got := admin.Do("CONFIG", "SET", "requirepass", "b", "maxclients", "100000000"); !strings.HasPrefix(got, "-ERR CONFIG SET failed") {
		t.Fatalf("CONFIG SET answers %q", got)
	}
	c := ts.dial()
	c.Must("PING", "-NOAUTH Authentication required.\r\n")
	c.Must("AUTH b", wrongPass)
	c.Must("AUTH a", "+OK\r\n")
}

// TestKeysNamedLikeOptionsDoNotBypassACL checks that key permissions are checked on the right arguments of SORT, XREADGROUP and MIGRATE,
// even if other arguments look like option names.
func TestKeysNamedLikeOptionsDoNotBypassACL(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin, alice := ts.dial(), ts.dial()
	admin.Must("XGROUP CREATE other g 0 MKSTREAM", "+OK\r\n")
	admin.Must("XGROUP CREATE streams g 0 MKSTREAM", "+OK\r\n")
	admin.Must("ACL SETUSER alice on >pw ~mine ~by ~streams +@all", "+OK\r\n")
	alice.Must("AUTH alice pw", "+OK\r\n")
	alice.Must("SORT mine STORE by STORE other", noKey)
	alice.Must("SORT mine STORE other STORE by", ":0\r\n")
	alice.Must("XREADGROUP NOACK GROUP g streams streams other >", noKey)
	alice.Must("XREADGROUP GROUP streams streams streams other >", noKey)
	alice.Must("XREADGROUP NOACK GROUP g streams streams streams >", "*-1\r\n")
	for keys, want := range map[string]string{
		"KEYS other KEYS mine": "$55\r\nUser alice has no permissions to access the 'other' key\r\n", "AUTH keys KEYS mine by": "+OK\r\n",
	} {
		words := append([]string{"ACL", "DRYRUN", "alice", "MIGRATE", "host", "1", "", "0", "1"}, strings.Fields(keys)...)
		if got := admin.Do(words...); got != want {
			t.Errorf("MIGRATE %s: %q, want %q", keys, got, want)
		}
	}
}

// TestRulesForSearch checks that ACL categories and subcommand rules apply to the FT.* commands, and that rules for search commands that
// Larder lacks are accepted.
func TestRulesForSearch(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	for _, test := range []struct {
		rules, command string
		allowed        bool
	}{
		{"+@search", "FT.SEARCH a *", true},
		{"+@all -@search", "FT.CURSOR READ a 1", false},
		{"+@read", "FT.AGGREGATE a *", true},
		{"+@read", "FT.CREATE a SCHEMA f TAG", false},
		{"+@all -@dangerous", "FT.DROPINDEX a", false},
		{"+ft.search|a", "FT.SEARCH a *", true},
		{"+ft.search|a", "FT.SEARCH b *", false},
		{"+ft.cursor|read", "FT.CURSOR READ a 1", true},
		{"+ft.cursor|gc +ft.sugadd +ft.config|get +_ft.debug +search.clusterinfo +ft.explain|a +ft.search|a|b", "FT.SEARCH a *", false},
		{"+@all -ft.cursor|gc -ft.sugadd -ft.config|set -ft.info|a", "FT.CURSOR READ a 1", true},
	} {
		c.Must("ACL SETUSER u reset on ~* "+test.rules, "+OK\r\n")
		got := c.Do(strings.Fields("ACL DRYRUN u " + test.command)...)
		if (got == "+OK\r\n") != test.allowed {
			t.Errorf("%s with %s: got %q, want allowed = %v", test.command, test.rules, got, test.allowed)
		}
	}
}
