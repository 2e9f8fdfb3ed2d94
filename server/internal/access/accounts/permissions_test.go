package accounts

import (
	"bytes"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// callOf returns a command of a user with the given rules, in database 1.
func callOf(t *testing.T, rules, line string) *Call {
	t.Helper()
	descs := []*command.Command{
		{Name: "MONITOR"}, {Name: "PSUBSCRIBE", Flags: command.PubSub}, {Name: "PING"},
		command.Lookup([]byte("GET")), command.Lookup([]byte("SET")), command.Lookup([]byte("MSET")), command.Lookup([]byte("MOVE")), command.Lookup([]byte("SORT")),
	}
	x := &Call{Args: bytes.Fields([]byte(line)), DB: 1, Databases: 16}
	var list []*rights.Command
	for _, desc := range descs {
		c := DescribeCommand(strings.ToLower(desc.Name), desc, desc.Categories())
		list = append(list, c.Rule)
		if desc.Name == string(x.Args[0]) {
			x.Command = &c
		}
	}
	parser := acl.Rules{Commands: rights.NewTable(list)}
	u, err := parser.Apply(parser.New("ann"), strings.Fields(rules))
	if err != nil {
		t.Fatal(err)
	}
	x.User = u
	return x
}

func TestChecks(t *testing.T) {
	var checker Checker // shared, so that a check would show what an earlier one has left behind
	for _, c := range []struct{ rules, line, why, object string }{
		{"+@all ~a*", "GET ab", "", ""},
		{"+@all ~a*", "MSET ab 1 b 2", deniedKey, "b"},
		{"+@all %R~a*", "SET ab 1", deniedKey, "ab"},
		{"+get ~*", "SET a 1", "NOPERM User ann has no permissions to run the 'set' command", "set"},
		{"+@all &news.*", "PSUBSCRIBE news.* news.a*", deniedChannel, "news.a*"},
		{"+@all ~* db=1", "GET a", "", ""},
		{"+@all ~* db=2", "GET a", deniedDatabase, "get"},
		{"+@all ~* db=2", "PING", "", ""},
		{"+@all ~* db=1", "MOVE a 2", deniedDatabase, "2"},
		{"+@all ~* db=1", "MONITOR", deniedDatabase, "monitor"},
		{"+@all ~a*", "SORT a GET b*", "ERR GET option of SORT denied due to insufficient ACL permissions.", ""},
		{"+@all ~*", "SORT a GET b*", "", ""},
	} {
		x := callOf(t, c.rules, c.line)
		why, object := x.Explain(checker.Check(x))
		if why != c.why || object != c.object {
			t.Errorf("%s with %s: got %q about %q, want %q about %q", c.line, c.rules, why, object, c.why, c.object)
		}
		if x.Command.AllowsKey(x.User, x.DB, x.Args) && why != "" {
			t.Errorf("%s with %s: the shortcut allows what the check denies", c.line, c.rules)
		}
		if later := checker.Recheck(x); (later == "") != (why == "") {
			t.Errorf("%s with %s: Recheck returned %q, but the check %q", c.line, c.rules, later, why)
		}
	}
}

func TestCommandWithOneKeyNeedsNoChecker(t *testing.T) {
	if x := callOf(t, "+@all ~a*", "GET ab"); !x.Command.AllowsKey(x.User, x.DB, x.Args) {
		t.Error("the shortcut does not allow GET of a permitted key")
	}
}

func TestNotificationsOfOtherDatabasesAreHidden(t *testing.T) {
	u := callOf(t, "+@all allchannels db=1", "PING").User
	for channel, want := range map[string]bool{"__keyspace@1__:k": false, "__keyspace@2__:k": true, "__subkeyevent@0__:hset": true, "news@2__:k": false} {
		if got := HidesChannel(u, channel); got != want {
			t.Errorf("HidesChannel(%q) = %v, want %v", channel, got, want)
		}
	}
}
