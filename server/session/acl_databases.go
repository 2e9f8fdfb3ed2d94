package session

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
)

// A user with db= rules must not learn the key names of other databases. Commands that report on the whole node are
// therefore denied. Keyspace notifications and invalidations are filtered by the node that delivers them.

const deniedDatabase = "NOPERM No permissions to access database"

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

func databaseScopeOf(e *Entry) databaseScope {
	if scope, ok := scopeByCommand[e.Name]; ok {
		return scope
	}
	isData := func(category string) bool { return category == "read" || category == "write" || category == "keyspace" }
	switch hasKeys := len(e.Row.Keys) > 0 && e.Row.Flags&command.PubSub == 0; {
	case !hasKeys && e.Row.Flags&command.RunsScript == 0 && !slices.ContainsFunc(e.Categories(), isData):
		return noDatabase
	case e.Row.Group == "search":
		return firstDatabase
	}
	return selectedDatabase
}

// databaseAccess appends the databases that a call needs permission for. db is the selected database.
func (h *Host) databaseAccess(e *Entry, args [][]byte, db int, dst []rights.DatabaseUse) []rights.DatabaseUse {
	switch e.databases {
	case selectedDatabase:
		return e.Row.DatabaseAccess(args, db, h.Config.Load().Databases, dst)
	case firstDatabase:
		return append(dst, rights.DatabaseUse{DB: keyspace.IndexedDB})
	case everyDatabase:
		return append(dst, rights.DatabaseUse{DB: rights.AllDatabases})
	}
	return dst
}

// nextDB returns the database in which the client's next command runs, taking queued SELECTs into account.
func (s *session) nextDB() int {
	if s.multi != nil {
		return s.multi.DB
	}
	return s.db
}

// selectedAfter returns the selected database after a queued command, given the one before it.
func (s *session) selectedAfter(db int, q *queuedCommand) int {
	if q.Entry.Row.Has(command.SelectsDatabase) {
		if next, errText := s.parseDBIndex(q.Args[1]); errText == "" {
			return next
		}
	}
	return db
}

// lostStream reports whether the session is a monitor or a Redis replica whose user may no longer see all databases.
func (s *session) lostStream(u *acl.User) bool {
	if !u.Rights.Bound() || !s.isMonitor && s.replicaGone == nil {
		return false
	}
	name := "psync"
	if s.isMonitor {
		name = "monitor"
	}
	denied, _ := s.loop.checkACL(u, s.db, s.host.Table.byOriginalName[name], [][]byte{[]byte(name)})
	return denied != rights.Allowed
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

// Hides implements pubsub.Screen.
func (s subscriber) Hides(channel []byte) bool {
	u := s.account.User()
	return u.Rights.Bound() && HidesChannel(u, string(channel))
}

// hides reports whether a change of a key in db must be concealed from the client.
func (c *trackingClient) hides(db int, key []byte) bool {
	if c.account == nil {
		return false
	}
	r := c.account.User().Rights
	return r.Bound() && !r.MayKnowIn(db, key)
}

// checkUserLevels returns an error if another node of the cluster could not enforce the rules of one of the users. This
// node's own entry may still have the level of its previous release.
func checkUserLevels(v *cluster.View, self string, users []*acl.User) error {
	if v == nil {
		return nil
	}
	if i := slices.IndexFunc(users, func(u *acl.User) bool { return u.Level() > cluster.LastAutomaticLevel }); i >= 0 {
		return v.Document.RequireLevel(users[i].Level(), fmt.Sprintf("a rule of user '%s'", users[i].Name))
	}
	for _, n := range v.Document.Nodes {
		i := slices.IndexFunc(users, func(u *acl.User) bool { return u.Level() > n.FeatureLevel })
		if i >= 0 && n.State != cluster.NodeGone && string(n.ID) != self {
			return fmt.Errorf("node %s does not support the database rules or limits of user '%s' yet: upgrade all nodes to this release first", n.Client, users[i].Name)
		}
	}
	return nil
}
