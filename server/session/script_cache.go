package session

import (
	"container/list"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// Scripts is the script cache for EVALSHA: the sources that this node has received through EVAL or SCRIPT LOAD, with
// LRU eviction. As in Redis, it is local to the node and not persistent, and clients resend unknown scripts. The log
// never depends on it.
type Scripts struct {
	Evicted atomic.Int64 // scripts evicted because of maxScriptCacheBytes

	era atomic.Int64 // incremented whenever the next link may reach a leader with an empty cache
	mu  struct {
		lock.Leaf
		byHash map[string]*list.Element
		recent list.List // of *cachedScript, most recently used first
		bytes  int
	}
}

type cachedScript struct {
	hash, source string
	era          int64 // the latest era whose leader has the script, or 0; see script_forward.go
	localRuns    int64 // how often a client has sent the source, and this node has run it as a follower
}

const (
	// maxScriptCacheBytes limits the cache. Beyond it, the least recently used scripts are evicted.
	maxScriptCacheBytes = 64 << 20
	// cachedScriptOverhead is the memory of a script beyond its source: the hash, and the map and list entries.
	cachedScriptOverhead = 384
)

func (k *cachedScript) size() int { return cachedScriptOverhead + len(k.source) }

// Load adds a script to the cache, or marks it as recently used.
func (x *Scripts) Load(p *script.Program) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.mu.byHash[p.Hash]; e != nil {
		x.mu.recent.MoveToFront(e)
		return
	}
	if x.mu.byHash == nil {
		x.mu.byHash = map[string]*list.Element{}
	}
	known := &cachedScript{hash: p.Hash, source: p.Source()}
	x.mu.byHash[known.hash] = x.mu.recent.PushFront(known)
	x.mu.bytes += known.size()
	for x.mu.bytes > maxScriptCacheBytes && x.mu.recent.Len() > 1 {
		old, _ := x.mu.recent.Remove(x.mu.recent.Back()).(*cachedScript)
		delete(x.mu.byHash, old.hash)
		x.mu.bytes -= old.size()
		x.Evicted.Add(1)
	}
}

// Program returns the compiled script for a SHA-1 hash in either case, or nil if it is not cached.
func (x *Scripts) Program(hash []byte) *script.Program {
	if known := x.find(hash); known != nil {
		return script.KeptProgram(known.hash, known.source)
	}
	return nil
}

// Knows reports whether the script with the given hash is cached.
func (x *Scripts) Knows(hash []byte) bool { return x.find(hash) != nil }

// find returns the cached script for a hash in either case and marks it as recently used. It returns nil if there is
// none.
func (x *Scripts) find(hash []byte) *cachedScript {
	var lower [40]byte
	if len(hash) != len(lower) {
		return nil
	}
	for i, c := range hash {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.mu.byHash[string(lower[:])]
	if e == nil {
		return nil
	}
	x.mu.recent.MoveToFront(e)
	known, _ := e.Value.(*cachedScript)
	return known
}

// Flush empties the cache.
func (x *Scripts) Flush() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.byHash = nil
	x.mu.recent.Init()
	x.mu.bytes = 0
}

// Figures returns the number of cached scripts and their memory in bytes.
func (x *Scripts) Figures() (count, bytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.mu.recent.Len(), x.mu.bytes
}

// loggedScript rewrites a script command into its form in the log: with the source in place of the hash, and with this
// node's options and subscribers, the user's limits and the resource budget. p is nil for a function and for an unknown script, for
// which the engine reports the error. db is the selected database, and hashOptions the result of hashOptions, or 0.
func (s *session) loggedScript(ls *loopShard, db int, row *command.Command, args [][]byte, p *script.Program, hashOptions command.ScriptOptions) (*command.Command, [][]byte) {
	if row.Do == nil || len(args) < 3 {
		return row, args
	}
	o := hashOptions | ls.shard.ScriptOptionsIn(db)
	o = s.scriptHeadroom(o | ls.shard.Internal().DrainOption(db, o))
	if s.inCluster() {
		o |= command.InCluster
		if s.host.Node.Internal().Supports(command.ScriptNodeStateLevel) && s.servesOtherShards(ls.shard) {
			o |= command.SeveralShards
		}
	} else if !s.host.Node.Routing.Load().IsWhole(db) && s.host.Node.Internal().Supports(command.SpreadLevel) {
		o |= command.SeveralShards
	}
	loggedRow, logged := command.LoggedScript(row, args, p, o, s.scriptLimits())
	v := s.host.Config.Load()
	logged = command.WithScriptBudget(logged, v.ScriptMaxSteps, v.ScriptMemory())
	s.attachAudience(ls, row, args, p, logged)
	return loggedRow, logged
}

// hashOptions returns how an EVALSHA is logged: ByHash if the shard's replicated state already holds the script, Keeps
// if the entry should store it there, and otherwise 0. If the state drops the script first, the client gets NOSCRIPT. Other
// calls cannot accept that, and are left to abbreviate.
func (s *session) hashOptions(ls *loopShard, row *command.Command, p *script.Program) command.ScriptOptions {
	switch {
	case !row.BySHA() || p == nil || !command.MayKeep(p):
		return 0
	case ls.shard.Engine.KeepsScript(p.Hash):
		return command.ByHash
	}
	return command.Keeps
}

// abbreviate returns the arguments of a write for its entry, in which hashes replace the long constants of scripts.
func (ls *loopShard) abbreviate(w *write) ([][]byte, command.Abbreviations) {
	if w.row.Flags&command.RunsScript == 0 && w.row != command.Exec() {
		return w.args, nil
	}
	a := command.Abbreviator{Keys: ls.shard.Engine.Keys(), Now: node.Monotonic(), Limits: ls.loop.host.Node.Internal().Supports(command.HashedLimitsLevel)}
	return a.Abbreviate(w.row, w.args)
}
