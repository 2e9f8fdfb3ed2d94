package session

import "time"

// Traits holds the per-connection settings that CLIENT and REPLCONF set.
type Traits struct {
	Name, LibName, LibVer string
	NoEvict, NoTouch      bool // CLIENT NO-EVICT and CLIENT NO-TOUCH
	ImportSource          bool // CLIENT IMPORT-SOURCE; see session.isImporter
	Debugs                bool // SCRIPT DEBUG is on, so the next script is refused

	File FileWishes // REPLCONF options for SYNC

	connectedAt time.Time
	lastCommand *Entry
	// CLIENT REPLY state. replySkip is set while CLIENT REPLY SKIP runs, and becomes skipNext for the following
	// command.
	replyOff, replySkip, skipNext bool
}

// WantReplies implements CLIENT REPLY ON and OFF. It applies from the current command on.
func (t *Traits) WantReplies(on bool) {
	t.replyOff = !on
	if on {
		t.replySkip, t.skipNext = false, false
	}
}

// SkipReply implements CLIENT REPLY SKIP: it suppresses the reply to the next command.
func (t *Traits) SkipReply() { t.replySkip = !t.replyOff }

// FileWishes holds the REPLCONF options that affect the RDB transfer of SYNC and PSYNC.
type FileWishes struct {
	OpenEnd   bool // "capa eof": the client accepts an end marker instead of a length
	Alone     bool // "rdb-only": no command stream follows the file
	Functions bool // "rdb-filter-only functions": the file has no keys

	Port int // "listening-port" of a Redis replica
}
