package accounts

import (
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// A Checker checks a command and its arguments against the rules of an ACL user, and words the denials.
//
// The node to which a client is connected checks the user's permissions before it routes a command. A leader or replica that runs the
// command relies on that check. Only the commands that scripts call are checked where they run, against the limits that accompany
// the script.
//
// Invariants:
//
//   - Command.AllowsKey is a shortcut: whatever it allows, Checker.Check allows too.
//   - A user with db= rules learns no key names of other databases. Commands that report on the whole node are therefore denied.
//     Keyspace notifications and invalidations are filtered by the node that delivers them.

// channelArgs specifies which arguments of a command are channels or patterns.
type channelArgs uint8

const (
	noChannels channelArgs = iota
	oneChannel
	allChannels
	allPatterns
)

// channelArgsByCommand lists the commands that need channel permissions.
var channelArgsByCommand = map[string]channelArgs{
	"PUBLISH": oneChannel, "SPUBLISH": oneChannel, "SUBSCRIBE": allChannels, "SSUBSCRIBE": allChannels, "PSUBSCRIBE": allPatterns,
}

// databaseScope specifies which databases a command needs permission for.
type databaseScope uint8

const (
	noDatabase       databaseScope = iota
	selectedDatabase               // and those in its arguments; see command.Command.DatabaseAccess
	firstDatabase                  // the only database with search indexes and slots, whichever is selected
	everyDatabase
)

// scopeByCommand has the commands whose scope does not follow from their descriptors.
var scopeByCommand = map[string]databaseScope{
	"select": selectedDatabase, "cluster|getkeysinslot": firstDatabase, "cluster|countkeysinslot": firstDatabase,
	"monitor": everyDatabase, "slowlog|get": everyDatabase, "hotkeys|get": everyDatabase, "acl|log": everyDatabase, "function|stats": everyDatabase,
	"cache.list": everyDatabase, "debug": everyDatabase, "sync": everyDatabase, "psync": everyDatabase, "replicaof": everyDatabase,
	"slaveof": everyDatabase, "import.get": everyDatabase, "import.set": everyDatabase, "db.config": everyDatabase, "commandlog|get": everyDatabase,
}

func databaseScopeOf(name string, desc *command.Command, categories []string) databaseScope {
	if scope, ok := scopeByCommand[name]; ok {
		return scope
	}
	isData := func(category string) bool { return category == "read" || category == "write" || category == "keyspace" }
	switch hasKeys := len(desc.Keys) > 0 && desc.Flags&command.PubSub == 0; {
	case !hasKeys && desc.Flags&command.RunsScript == 0 && !slices.ContainsFunc(categories, isData):
		return noDatabase
	case desc.Group == "search":
		return firstDatabase
	}
	return selectedDatabase
}

// Command describes the permissions that a command or subcommand needs.
type Command struct {
	// Rule is the command as ACL rules refer to it: by its original name, regardless of rename-command.
	Rule *rights.Command

	desc      *command.Command
	oneKey    bool          // a check involves only the selected database and the key at index 1
	access    rights.Access // the permission that this key needs
	channels  channelArgs
	databases databaseScope
}

// DescribeCommand returns the description of a command. name has the form "set" or "client|list".
func DescribeCommand(name string, desc *command.Command, categories []string) Command {
	c := Command{
		Rule: &rights.Command{Name: name, Categories: categories, Free: desc.Flags&command.NoAuth != 0},
		desc: desc, channels: channelArgsByCommand[desc.Name], databases: databaseScopeOf(name, desc, categories),
	}
	c.access, c.oneKey = desc.OneKey()
	c.oneKey = c.oneKey && c.databases == selectedDatabase && !desc.NamesDatabases()
	return c
}

// AllowsKey reports whether the command has one key, which u may use in db. If it returns false, the caller must use a Checker.
func (c *Command) AllowsKey(u *acl.User, db int, args [][]byte) bool {
	return c.oneKey && u.Rights.AllowsKeyIn(db, c.Rule, args[1], c.access)
}

// Database returns the database in which the command runs while selected is selected.
func (c *Command) Database(selected int) int {
	if c.databases == firstDatabase {
		return keyspace.IndexedDB
	}
	return selected
}

// Call is a command of a user, with a valid number of arguments.
type Call struct {
	Command   *Command
	Args      [][]byte
	User      *acl.User
	DB        int // the selected database
	Databases int // the configured number of databases
}

// Checker has the scratch space for checks. The zero value is ready, and only one goroutine may use it at a time.
type Checker struct {
	call rights.Call
}

// Check checks the command, its databases, keys and channels. at is the index of the denied argument.
func (k *Checker) Check(x *Call) (denied rights.Denial, at int) {
	c, call := x.Command, &k.call
	call.Args, call.Keys = x.Args, c.desc.KeyAccess(x.Args, call.Keys[:0])
	call.Channels, call.Patterns = [2]int{}, c.channels == allPatterns
	switch c.channels {
	case oneChannel:
		call.Channels = [2]int{1, 2}
	case allChannels, allPatterns:
		call.Channels = [2]int{1, len(x.Args)}
	}
	call.Databases = call.Databases[:0]
	if x.User.Rights.Bound() {
		call.Databases = x.appendDatabases(call.Databases)
	}
	denied, at = x.User.Rights.Check(c.Rule, call)
	call.Args = nil
	return denied, at
}

// appendDatabases appends the databases that the call needs permission for.
func (x *Call) appendDatabases(dst []rights.DatabaseUse) []rights.DatabaseUse {
	switch x.Command.databases {
	case selectedDatabase:
		return x.Command.desc.DatabaseAccess(x.Args, x.DB, x.Databases, dst)
	case firstDatabase:
		return append(dst, rights.DatabaseUse{DB: keyspace.IndexedDB})
	case everyDatabase:
		return append(dst, rights.DatabaseUse{DB: rights.AllDatabases})
	}
	return dst
}

// Error texts of redis-server and Valkey.
const (
	deniedKey      = "NOPERM No permissions to access a key"
	deniedChannel  = "NOPERM No permissions to access a channel"
	deniedDatabase = "NOPERM No permissions to access database"
	deniedLater    = "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: "
)

var laterReasons = map[rights.Denial]string{
	rights.DeniedCommand:  "no permission to execute the command or subcommand",
	rights.DeniedKey:      "no permission to touch the specified keys",
	rights.DeniedChannel:  "no permission to access one of the channels used as arguments",
	rights.DeniedDatabase: "no permission",
}

// Explain turns the result of Check into the error text for the client, which is "" if the call may run, and the object for ACL LOG.
// A SORT with patterns can have an error text although Check has allowed it.
func (x *Call) Explain(denied rights.Denial, at int) (why, object string) {
	name := x.Command.Rule.Name
	switch denied {
	case rights.Allowed:
		return x.sortDenied(), ""
	case rights.DeniedDatabase:
		if at == 0 {
			return deniedDatabase, name
		}
		return deniedDatabase, string(x.Args[at])
	case rights.DeniedKey:
		return deniedKey, string(x.Args[at])
	case rights.DeniedChannel:
		return deniedChannel, string(x.Args[at])
	}
	return "NOPERM " + x.User.Denied("run", name, "command"), name
}

// Recheck returns the error text for a queued command that its user may no longer run, or "".
func (k *Checker) Recheck(x *Call) string {
	if denied, _ := k.Check(x); denied != rights.Allowed {
		return deniedLater + laterReasons[denied]
	}
	return x.sortDenied()
}

// sortDenied returns the error text if the command is a SORT with patterns and the user may not read all keys, or "".
func (x *Call) sortDenied() string {
	why := x.Command.desc.DeniedToLimited(x.Args)
	if why != "" && x.User.Rights.In(x.DB).ReadsAll(x.Command.Rule, x.Args) {
		return ""
	}
	return why
}

// eventChannelKinds are the first words of the channels of keyspace notifications, such as __keyspace@0__:key.
var eventChannelKinds = []string{"__keyspace", "__keyevent", "__subkeyspace", "__subkeyevent", "__subkeyspaceitem", "__subkeyspaceevent"}

// HidesChannel reports whether a channel carries the notifications of a database that u may not access.
func HidesChannel(u *acl.User, channel string) bool {
	if !u.Rights.Bound() {
		return false
	}
	kind, rest, _ := strings.Cut(channel, "@")
	number, _, _ := strings.Cut(rest, "__:")
	db, err := strconv.Atoi(number)
	return err == nil && slices.Contains(eventChannelKinds, kind) && !u.Rights.MayHearIn(db, []byte(channel))
}
