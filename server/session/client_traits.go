package session

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

// Traits holds the per-connection settings that CLIENT and REPLCONF set.
type Traits struct {
	Name, LibName, LibVer string
	NoEvict, NoTouch      bool // CLIENT NO-EVICT and CLIENT NO-TOUCH
	ImportSource          bool // CLIENT IMPORT-SOURCE; see isImporter
	ClaimsDatabases       bool // its argument was DATABASES
	Debugs                bool // SCRIPT DEBUG is on, so the next script is refused
	Console               bool // the client is the web console, of this node or another; see ConsoleClient

	File FileWishes // REPLCONF options for SYNC

	connectedAt time.Time
	lastCommand *Entry
	// CLIENT REPLY state. silent applies to the server command whose handler is running, and skipNext to the next request.
	replyOff, silent, skipNext bool
}

// WantReplies implements CLIENT REPLY ON and OFF. It applies from the current command on.
func (t *Traits) WantReplies(on bool) {
	t.replyOff, t.silent, t.skipNext = !on, !on, false
}

// SkipReply implements CLIENT REPLY SKIP: it suppresses the reply to the next command.
func (t *Traits) SkipReply() { t.skipNext = !t.replyOff }

// FileWishes holds the REPLCONF options that affect the RDB transfer of SYNC and PSYNC.
type FileWishes struct {
	OpenEnd   bool // "capa eof": the client accepts an end marker instead of a length
	Alone     bool // "rdb-only": no command stream follows the file
	Functions bool // "rdb-filter-only functions": the file has no keys

	Shard uint32 // "rdb-shard": the file has only this shard, which the node must lead; 0 for all
	// Databases is "rdb-databases": the file has only their keys. It is empty for all.
	Databases keyspace.DatabaseSet

	Port int // "listening-port" of a Redis replica
}

// isImporter reports whether the client is an importer, for which keys never expire (keyspace.Tx.SetImporter). That
// requires CLIENT IMPORT-SOURCE, and with ON also import-mode. For a forwarded client, the forwarding node has checked that.
func (t *Traits) isImporter(forwarded bool, c *config.Config) bool {
	return t.ImportSource && (forwarded || t.ClaimsDatabases || c.Load().ImportMode)
}

// isBackup reports whether a command with the given name asks for one RDB file of all shards. A SYNC without options does so too.
func (f FileWishes) isBackup(name string) bool {
	return name == "SYNC" && f == FileWishes{} || (name == "SYNC" || name == "PSYNC") && f.Alone && f.Shard == 0
}
