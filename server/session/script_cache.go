package session

import (
	"container/list"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/node"
)

// Scripts is the script cache for EVALSHA: the sources that this node has received through EVAL or SCRIPT LOAD, with
// LRU eviction. As in Redis, it is local to the node and not persistent, and clients resend unknown scripts. The log
// never depends on it. If memory is short, only the sources from EVAL are shed, because their clients have not asked to keep them.
type Scripts struct {
	Evicted atomic.Int64 // scripts evicted because of maxScriptCacheBytes or maxmemory

	era    atomic.Int64    // incremented whenever the next link may reach a leader with an empty cache
	memory [2]tables.Meter // by scriptOrigin
	mu     struct {
		lock.Leaf
		byHash map[string]*list.Element
		peak   tables.Peak
		recent [2]list.List // by scriptOrigin; of *cachedScript, most recently used first
		uses   uint64
		bytes  int // as counted for maxScriptCacheBytes
	}
}

// scriptOrigin is how a script has entered the cache.
type scriptOrigin uint8

const (
	evaluated scriptOrigin = iota // only by EVAL
	loaded                        // by SCRIPT LOAD
)

type cachedScript struct {
	hash, source string
	origin       scriptOrigin
	lastUse      uint64 // the value of Scripts.mu.uses
	era          int64  // the latest era whose leader has the script, or 0; see script_forward.go
	localRuns    int64  // how often a client has sent the source, and this node has run it as a follower
}

const (
	// maxScriptCacheBytes limits the cache. Beyond it, the least recently used scripts are evicted.
	maxScriptCacheBytes = 64 << 20
	// cachedScriptOverhead is what a script counts towards that limit beyond its source.
	cachedScriptOverhead = 384
	// cachedScriptBytes is the memory of a script beyond its source: the hash, and the map and list entries.
	cachedScriptBytes = 200
	// maxShedScripts limits the scripts that are shed at a time.
	maxShedScripts = 8192
)

func (k *cachedScript) size() int { return cachedScriptOverhead + len(k.source) }

func (k *cachedScript) heapBytes() int { return cachedScriptBytes + tables.TextBytes(len(k.source)) }

// Load adds a script to the cache as SCRIPT LOAD does, or marks it as recently used.
func (x *Scripts) Load(p *script.Program) { x.add(p.Hash, p.Source(), loaded) }

// add adds a script to the cache, or marks it as recently used.
func (x *Scripts) add(hash, source string, origin scriptOrigin) {
	x.mu.Lock()
	defer x.mu.Unlock()
	known := x.mu.byHash[hash]
	if known == nil {
		x.insertLocked(&cachedScript{hash: hash, source: source, origin: origin})
	} else if k := x.touchLocked(known); origin == loaded && k.origin != loaded {
		x.removeLocked(k)
		k.origin = loaded
		x.insertLocked(k)
	}
	for x.mu.bytes > maxScriptCacheBytes && len(x.mu.byHash) > 1 {
		oldest := x.oldestLocked(evaluated)
		if other := x.oldestLocked(loaded); oldest == nil || other != nil && other.lastUse < oldest.lastUse {
			oldest = other
		}
		x.removeLocked(oldest)
		x.Evicted.Add(1)
	}
	x.shedLocked()
}

func (x *Scripts) insertLocked(k *cachedScript) {
	if x.mu.byHash == nil {
		x.mu.byHash = map[string]*list.Element{}
	}
	e := x.mu.recent[k.origin].PushFront(k)
	x.mu.byHash[k.hash] = e
	x.touchLocked(e)
	x.mu.bytes += k.size()
	x.memory[k.origin].Add(k.heapBytes())
}

func (x *Scripts) removeLocked(k *cachedScript) {
	x.mu.recent[k.origin].Remove(x.mu.byHash[k.hash])
	tables.Delete(&x.mu.byHash, &x.mu.peak, k.hash)
	x.mu.bytes -= k.size()
	x.memory[k.origin].Add(-k.heapBytes())
}

// touchLocked marks a script as recently used, and returns it.
func (x *Scripts) touchLocked(e *list.Element) *cachedScript {
	k, _ := e.Value.(*cachedScript)
	x.mu.uses++
	k.lastUse = x.mu.uses
	x.mu.recent[k.origin].MoveToFront(e)
	return k
}

// oldestLocked returns the least recently used script of an origin, or nil.
func (x *Scripts) oldestLocked(origin scriptOrigin) (k *cachedScript) {
	if e := x.mu.recent[origin].Back(); e != nil {
		k, _ = e.Value.(*cachedScript)
	}
	return k
}

// shedLocked evicts sources of EVAL while they exceed their limit of memory. The newest one stays.
func (x *Scripts) shedLocked() {
	for n := 0; n < maxShedScripts && x.memory[evaluated].IsOver() && x.mu.recent[evaluated].Len() > 1; n++ {
		x.removeLocked(x.oldestLocked(evaluated))
		x.Evicted.Add(1)
	}
}

// limitMemory implements tables.Table.SetLimit for the sources of EVAL.
func (x *Scripts) limitMemory(bytes int64) {
	x.memory[evaluated].SetLimit(bytes)
	x.mu.Lock()
	defer x.mu.Unlock()
	x.shedLocked()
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
	return x.touchLocked(e)
}

// Flush empties the cache.
func (x *Scripts) Flush() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.byHash = nil
	for origin := range x.mu.recent {
		x.mu.recent[origin].Init()
		x.memory[origin].Add(-int(x.memory[origin].Bytes()))
	}
	x.mu.bytes = 0
}

// Figures returns the number of cached scripts and their memory in bytes.
func (x *Scripts) Figures() (count, bytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.mu.byHash), x.mu.bytes
}

// loggedScript rewrites a script command into its form in the log: with the source in place of the hash, and with this
// node's options and subscribers, the user's limits and the resource budget. p is nil for a function and for an unknown script, for
// which the engine reports the error. db is the selected database, and options has those of hashOptions and the allowance, or is 0.
func (s *session) loggedScript(ls *loopShard, db int, row *command.Command, args [][]byte, p *script.Program, options command.ScriptOptions) (*command.Command, [][]byte) {
	if row.Do == nil || len(args) < 3 {
		return row, args
	}
	o := options | ls.shard.ScriptOptionsIn(db)
	o = s.scriptHeadroom(o | ls.shard.Internal().DrainOption(db, o))
	if s.inCluster() {
		o |= command.InCluster
		if s.host.Node.Internal().Supports(command.ScriptNodeStateLevel) && s.servesOtherShards(ls.shard) {
			o |= command.SeveralShards
		}
	} else if !s.host.Node.Routing.Load().IsWhole(db) && s.host.Node.Internal().Supports(command.SpreadLevel) {
		o |= command.SeveralShards
	}
	v := s.host.Config.Load()
	if v.ScriptMaxSteps == 0 && s.host.Node.Internal().Supports(command.FinishesWritesLevel) {
		o |= command.FinishesWrites
	}
	loggedRow, logged := command.LoggedScriptWithBudget(row, args, p, o, s.scriptLimits(), v.ScriptSteps(), v.ScriptMemory())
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
