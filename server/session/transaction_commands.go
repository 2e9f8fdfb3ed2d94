package session

import (
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// transactionFlags are the flags of all transaction commands except EXEC.
const transactionFlags = command.NoScript | command.Loading | command.Stale | command.Fast | command.AllowBusy

// transactionRows describes the transaction commands. See transaction.go for their execution, and package waiting for
// watched keys.
var transactionRows = []Row{
	{Command: command.Command{Name: "MULTI", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "1.2.0",
		Summary: "Starts a transaction. Subsequent commands are queued until EXEC."}, Run: sessionHandler(multiCommand), Anytime: true, InMulti: true},
	{Command: command.Command{Name: execName, Arity: 1, Flags: command.NoScript | command.Loading | command.Stale | command.SkipSlowlog, Group: "transactions", Since: "1.2.0",
		Summary: "Runs the queued commands of a transaction atomically."}, handle: execCommand, InMulti: true},
	{Command: command.Command{Name: "DISCARD", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "2.0.0",
		Summary: "Abandons a transaction and its queued commands."}, Run: sessionHandler(discardCommand), Anytime: true, InMulti: true},
	{Command: command.Command{Name: watchName, Arity: -2, Flags: transactionFlags, Group: "transactions", Since: "2.2.0",
		Keys:    []command.KeySpec{{First: 1, Last: -1, Step: 1, Use: command.RO}},
		Summary: "Watches keys, so that the next EXEC aborts if any of them is modified."}, Run: sessionHandler(watchKeys), KeysOf: func(args [][]byte) [][]byte { return args[1:] }, InMulti: true},
	{Command: command.Command{Name: "UNWATCH", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "2.2.0",
		Summary: "Stops watching all keys."}, Run: sessionHandler(unwatchCommand), Anytime: true},
}

const execName, watchName = "EXEC", "WATCH"

// KeysRow is a descriptor whose arguments are all keys, for routing an arbitrary list of keys.
var KeysRow = &command.Command{Name: "WATCH", Keys: []command.KeySpec{{First: 1, Last: -1, Step: 1, Use: command.RO}}}

// sessionHandler adapts a function that takes a session to the signature of Row.Run.
func sessionHandler(run func(s *session, args [][]byte, w *resp.Writer)) func(c Client, args [][]byte, w *resp.Writer) {
	return func(c Client, args [][]byte, w *resp.Writer) { run(c.s, args, w) }
}

func multiCommand(s *session, _ [][]byte, w *resp.Writer) {
	if s.multi != nil {
		w.Error("ERR MULTI calls can not be nested")
		return
	}
	s.multi = s.newTransaction()
	w.Simple(reply.OK)
}

func discardCommand(s *session, _ [][]byte, w *resp.Writer) {
	if s.multi == nil {
		w.Error("ERR DISCARD without MULTI")
		return
	}
	s.discardTransaction()
	w.Simple(reply.OK)
}

// discardTransaction abandons the open transaction, if any, and unwatches all keys.
func (s *session) discardTransaction() {
	s.closeQueue()
	s.unwatch()
}

func unwatchCommand(s *session, _ [][]byte, w *resp.Writer) {
	s.unwatch()
	w.Simple(reply.OK)
}

// unwatch stops watching all keys, locally and at the leader.
func (s *session) unwatch() {
	for _, u := range s.upstreams {
		u.unwatch()
	}
	s.watched, s.watchLost = route.Footprint{}, false
	if s.watcher != nil {
		s.watcher.Unwatch()
		s.watcher = nil
	}
}

// loseWatches unwatches all keys, and makes the next EXEC abort.
func (s *session) loseWatches() {
	s.unwatch()
	s.watchLost = true
}

// maxWatched limits the keys that one client may watch or block on.
const maxWatched = 1 << 16

// watchKeys implements WATCH. All earlier calls of the connection have completed, so none of its own writes is still to
// be applied.
func watchKeys(s *session, args [][]byte, w *resp.Writer) {
	if s.multi != nil {
		w.Error("ERR WATCH inside MULTI is not allowed")
		return
	}
	if s.watchLost { // EXEC will abort in any case
		w.Simple(reply.OK)
		return
	}
	sh := s.home.shard
	term := sh.Group.LeaderTerm()
	watchesElsewhere := s.watcher != nil && s.watcher.Shard != sh
	switch {
	// The leadership was lost since the routing, or the watched keys may have migrated. EXEC must abort in both cases.
	case term == 0, watchesElsewhere && s.watcher.Spoilt(false):
		s.loseWatches()
		w.Simple(reply.OK)
		return
	case watchesElsewhere:
		w.Error(crossSlot.Error())
		return
	}
	// an entry's footprint lacks the streams that it appends to
	if slices.ContainsFunc(args[1:], func(key []byte) bool { return sh.Engine.Keys().Feeds().IsStream(s.db, key) }) {
		w.Error("ERR the stream of a feed cannot be watched")
		return
	}
	if s.watcher == nil {
		s.watcher = sh.Watch(term)
	}
	watcher := s.watcher
	if len(watcher.List)+len(args)-1 > maxWatched {
		w.Error("ERR too many watched keys")
		return
	}
	if watcher.Term != term || watcher.Dirty.Load() { // EXEC will abort in any case
		watcher.Dirty.Store(true)
		w.Simple(reply.OK)
		return
	}
	before := len(watcher.List)
	args = resp.CloneArgs(args[1:])
	keys := make([]keyspace.Key, len(args))
	for i, key := range args {
		keys[i] = keyspace.Key{DB: s.db, Key: key}
	}
	imports := s.isImporter()
	addWatches := func(wait bool) (bool, error) {
		return sh.Engine.Keys().States(keys, sh.Group.Now(), wait, func(states []keyspace.KeyState) {
			if imports { // no key expires for an importer
				clear(states)
			}
			sh.Watches.Add(watcher.Watcher, keys, states)
		})
	}
	done, err := addWatches(false)
	if err == nil && !done { // a key is cold, or a long entry has begun
		Client{s}.Work(func() {
			if err = node.ErrShardGone; sh.Use() {
				defer sh.Unuse()
				_, err = addWatches(true)
			}
		}, func(w *resp.Writer) { s.finishWatch(before, err, w) })
		return
	}
	s.finishWatch(before, err, w)
}

// finishWatch replies to WATCH. before is the number of keys that were already watched. It marks the watcher dirty if
// the slot of a new key is not owned, because a slot that was frozen before the key was watched sends no notification.
func (s *session) finishWatch(before int, err error, w *resp.Writer) {
	for _, x := range s.watcher.List[before:] {
		if s.watcher.Shard.Engine.SlotStateIn(s.db, keyspace.Slot([]byte(x.Key))) != keyspace.Owned {
			s.watcher.Dirty.Store(true)
		}
	}
	if err != nil {
		s.host.Log.Error("WATCH failed: stored data is unreadable", "error", err)
		s.watcher.Dirty.Store(true)
		w.Error(unreadableOn(s.watcher.Shard, err))
		return
	}
	w.Simple(reply.OK)
}
