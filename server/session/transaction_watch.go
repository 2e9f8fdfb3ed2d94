package session

import (
	"log/slog"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// maxWatched limits the keys that one client may watch or block on.
const maxWatched = 1 << 16

// watchSet has the keys that a client watches on this node. Package waiting detects their modification. The keys of a forwarded
// WATCH are in the session at the leader.
type watchSet struct {
	local     *node.Watcher   // nil without keys
	footprint route.Footprint // of the local and the forwarded keys
	lost      bool            // watches were lost with a leader or link, so the next EXEC aborts
}

// isSpoilt is waiting.Watcher.Spoilt for the local keys, and false without any.
func (x *watchSet) isSpoilt(checkExpiry bool) bool {
	return x.local != nil && x.local.Spoilt(checkExpiry)
}

// clear stops watching all local keys, and forgets a loss.
func (x *watchSet) clear() {
	if x.local != nil {
		x.local.Unwatch()
	}
	*x = watchSet{}
}

// prepare checks whether keys may be watched in a shard, which this node leads in the given term. It returns the watcher to which
// to add them, or an error text. If it returns neither, EXEC will abort in any case.
func (x *watchSet) prepare(sh *node.Shard, term uint64, db int, keys [][]byte) (_ *node.Watcher, errText string) {
	if x.local != nil && x.local.Shard != sh {
		return nil, crossSlot.Error()
	}
	// an entry's footprint lacks the streams that it appends to
	if slices.ContainsFunc(keys, func(key []byte) bool { return sh.Engine.Keys().Feeds().IsStream(db, key) }) {
		return nil, "ERR the stream of a feed cannot be watched"
	}
	if x.local == nil {
		x.local = sh.Watch(term)
	}
	switch {
	case len(x.local.List)+len(keys) > maxWatched:
		return nil, "ERR too many watched keys"
	case x.local.Term != term || x.local.Dirty.Load():
		x.local.Dirty.Store(true)
		return nil, ""
	}
	return x.local, ""
}

// watchRequest adds the keys of one WATCH to a watcher.
type watchRequest struct {
	watcher  *node.Watcher
	before   int // the number of keys that were already watched
	db       int
	keys     []keyspace.Key
	importer bool
	err      error
}

func newWatchRequest(watcher *node.Watcher, db int, keys [][]byte, importer bool) watchRequest {
	r := watchRequest{watcher: watcher, before: len(watcher.List), db: db, keys: make([]keyspace.Key, len(keys)), importer: importer}
	for i, key := range resp.CloneArgs(keys) {
		r.keys[i] = keyspace.Key{DB: db, Key: key}
	}
	return r
}

// add watches the keys. Unless wait is set, it returns false if a key is cold, or a long entry has begun.
func (r *watchRequest) add(wait bool) (done bool) {
	sh := r.watcher.Shard
	done, r.err = sh.Engine.Keys().States(r.keys, sh.Group.Now(), wait, func(states []keyspace.KeyState) {
		if r.importer { // no key expires for an importer
			clear(states)
		}
		sh.Watches.Add(r.watcher.Watcher, r.keys, states)
	})
	return done || r.err != nil
}

// addOnWorker is add for a goroutine that may wait.
func (r *watchRequest) addOnWorker() {
	sh := r.watcher.Shard
	if !sh.Use() {
		r.err = node.ErrShardGone
		return
	}
	defer sh.Unuse()
	r.add(true)
}

// finish writes the reply. It marks the watcher dirty if the slot of a new key is not owned, because a slot that was frozen before
// the key was watched sends no notification.
func (r *watchRequest) finish(log *slog.Logger, w *resp.Writer) {
	for _, x := range r.watcher.List[r.before:] {
		if r.watcher.Shard.Engine.SlotStateIn(r.db, keyspace.Slot([]byte(x.Key))) != keyspace.Owned {
			r.watcher.Dirty.Store(true)
		}
	}
	if r.err != nil {
		log.Error("WATCH failed: stored data is unreadable", "error", r.err)
		r.watcher.Dirty.Store(true)
		w.Error(unreadableOn(r.watcher.Shard, r.err))
		return
	}
	w.Simple(reply.OK)
}

// watchKeys implements WATCH. All earlier calls of the connection have completed, so none of its own writes is still to
// be applied.
func watchKeys(s *session, args [][]byte, w *resp.Writer) {
	if s.multi != nil {
		w.Error("ERR WATCH inside MULTI is not allowed")
		return
	}
	if s.watches.lost { // EXEC will abort in any case
		w.Simple(reply.OK)
		return
	}
	sh := s.home.shard
	term := sh.Group.LeaderTerm()
	// The leadership was lost since the routing, or the watched keys may have migrated. EXEC must abort in both cases.
	if local := s.watches.local; term == 0 || local != nil && local.Shard != sh && local.Spoilt(false) {
		s.unwatch()
		s.watches.lost = true
		w.Simple(reply.OK)
		return
	}
	watcher, errText := s.watches.prepare(sh, term, s.db, args[1:])
	switch {
	case errText != "":
		w.Error(errText)
		return
	case watcher == nil:
		w.Simple(reply.OK)
		return
	}
	r := newWatchRequest(watcher, s.db, args[1:], s.caller().importer)
	if r.add(false) {
		r.finish(s.host.Log, w)
		return
	}
	onWorker := new(r)
	Client{s}.Work(onWorker.addOnWorker, func(w *resp.Writer) { onWorker.finish(s.host.Log, w) })
}

// unwatch stops watching all keys, locally and at the leader.
func (s *session) unwatch() {
	for _, u := range s.upstreams {
		u.unwatch()
	}
	s.watches.clear()
}
