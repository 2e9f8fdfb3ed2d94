// Package scriptcache is the script cache for EVALSHA: the sources that a node has received through EVAL or SCRIPT LOAD, with LRU
// eviction. As in Redis, it is local to the node and not persistent, and clients resend unknown scripts. The log never depends on it.
//
// The cache also records which leader has a script. Leaders are identified by an era: a counter that the node increments whenever the
// leader changes or a link to it is lost.
//
// Invariants:
//
//   - The cache holds at most maxBytes, or a single script.
//   - If memory is short, only the sources from EVAL are shed, because their clients have not asked to keep them.
//   - The era of a script never falls.
package scriptcache

import (
	"container/list"
	"sync/atomic"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Cache holds the scripts of a node. The zero value is empty, and safe for concurrent use.
type Cache struct {
	Evicted atomic.Int64 // scripts evicted because of maxBytes or maxmemory

	era    atomic.Int64    // incremented whenever the next link may reach a leader with an empty cache
	memory [2]tables.Meter // by Origin
	mu     struct {
		lock.Leaf
		byHash map[string]*list.Element
		peak   tables.Peak
		recent [2]list.List // by Origin; of *Script, most recently used first
		uses   uint64
		bytes  int // as counted for maxBytes
	}
}

// Origin is how a script has entered the cache.
type Origin uint8

// The origins.
const (
	Evaluated Origin = iota // only by EVAL
	Loaded                  // by SCRIPT LOAD
)

// Script is an entry of the cache.
type Script struct {
	Hash, Source string
	origin       Origin
	lastUse      uint64 // the value of Cache.mu.uses
	Era          int64  // the latest era whose leader has the script, or 0
	LocalRuns    int64  // how often a client has sent the source, and this node has run it as a follower
}

const (
	// maxBytes limits the cache. Beyond it, the least recently used scripts are evicted.
	maxBytes = 64 << 20
	// scriptOverhead is what a script counts towards that limit beyond its source.
	scriptOverhead = 384
	// scriptHeapBytes is the memory of a script beyond its source: the hash, and the map and list entries.
	scriptHeapBytes = 200
	// maxShedScripts limits the scripts that are shed at a time.
	maxShedScripts = 8192
)

func (k *Script) size() int { return scriptOverhead + len(k.Source) }

func (k *Script) heapBytes() int { return scriptHeapBytes + tables.TextBytes(len(k.Source)) }

// Load adds a script to the cache as SCRIPT LOAD does, or marks it as recently used.
func (c *Cache) Load(p *script.Program) { c.Add(p.Hash, p.Source(), Loaded) }

// Add adds a script to the cache, or marks it as recently used.
func (c *Cache) Add(hash, source string, origin Origin) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.mu.byHash[hash]
	if known == nil {
		c.insertLocked(&Script{Hash: hash, Source: source, origin: origin})
	} else if k := c.touchLocked(known); origin == Loaded && k.origin != Loaded {
		c.removeLocked(k)
		k.origin = Loaded
		c.insertLocked(k)
	}
	for c.mu.bytes > maxBytes && len(c.mu.byHash) > 1 {
		oldest := c.oldestLocked(Evaluated)
		if other := c.oldestLocked(Loaded); oldest == nil || other != nil && other.lastUse < oldest.lastUse {
			oldest = other
		}
		c.removeLocked(oldest)
		c.Evicted.Add(1)
	}
	c.shedLocked()
}

func (c *Cache) insertLocked(k *Script) {
	if c.mu.byHash == nil {
		c.mu.byHash = map[string]*list.Element{}
	}
	e := c.mu.recent[k.origin].PushFront(k)
	c.mu.byHash[k.Hash] = e
	c.touchLocked(e)
	c.mu.bytes += k.size()
	c.memory[k.origin].Add(k.heapBytes())
}

func (c *Cache) removeLocked(k *Script) {
	c.mu.recent[k.origin].Remove(c.mu.byHash[k.Hash])
	tables.Delete(&c.mu.byHash, &c.mu.peak, k.Hash)
	c.mu.bytes -= k.size()
	c.memory[k.origin].Add(-k.heapBytes())
	invariants.Check(c.mu.bytes >= 0 && (c.mu.bytes == 0) == (len(c.mu.byHash) == 0), "the size of the script cache does not match its entries")
}

// touchLocked marks a script as recently used, and returns it.
func (c *Cache) touchLocked(e *list.Element) *Script {
	k, _ := e.Value.(*Script)
	c.mu.uses++
	k.lastUse = c.mu.uses
	c.mu.recent[k.origin].MoveToFront(e)
	return k
}

// oldestLocked returns the least recently used script of an origin, or nil.
func (c *Cache) oldestLocked(origin Origin) (k *Script) {
	if e := c.mu.recent[origin].Back(); e != nil {
		k, _ = e.Value.(*Script)
	}
	return k
}

// shedLocked evicts sources of EVAL while they exceed their limit of memory. The newest one stays.
func (c *Cache) shedLocked() {
	for n := 0; n < maxShedScripts && c.memory[Evaluated].IsOver() && c.mu.recent[Evaluated].Len() > 1; n++ {
		c.removeLocked(c.oldestLocked(Evaluated))
		c.Evicted.Add(1)
	}
}

// LimitMemory implements tables.Table.SetLimit for the sources of EVAL.
func (c *Cache) LimitMemory(bytes int64) {
	c.memory[Evaluated].SetLimit(bytes)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shedLocked()
}

// Program returns the compiled script for a SHA-1 hash in either case, or nil if it is not cached.
func (c *Cache) Program(hash []byte) *script.Program {
	if known := c.find(hash); known != nil {
		return script.KeptProgram(known.Hash, known.Source)
	}
	return nil
}

// Knows reports whether the script with the given hash is cached.
func (c *Cache) Knows(hash []byte) bool { return c.find(hash) != nil }

// find returns the cached script for a hash in either case and marks it as recently used. It returns nil if there is
// none.
func (c *Cache) find(hash []byte) *Script {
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
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.mu.byHash[string(lower[:])]
	if e == nil {
		return nil
	}
	return c.touchLocked(e)
}

// Flush empties the cache.
func (c *Cache) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.byHash = nil
	for origin := range c.mu.recent {
		c.mu.recent[origin].Init()
		c.memory[origin].Add(-int(c.memory[origin].Bytes()))
	}
	c.mu.bytes = 0
}

// Figures returns the number of cached scripts and their memory in bytes.
func (c *Cache) Figures() (count, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.byHash), c.mu.bytes
}

// Peek returns a copy of a cached script without marking it as used, or the zero value.
func (c *Cache) Peek(hash string) Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.mu.byHash[hash]; e != nil {
		known, _ := e.Value.(*Script)
		return *known
	}
	return Script{}
}

// NoteLocalRun records that this node runs a script as a follower, so that its leader does not receive the source.
func (c *Cache) NoteLocalRun(hash string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.mu.byHash[hash]; e != nil {
		known, _ := e.Value.(*Script)
		known.LocalRuns++
	}
}

// MarkLoaded records that the leader of the given era has these scripts.
func (c *Cache) MarkLoaded(hashes []string, era int64) {
	if len(hashes) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, hash := range hashes {
		if e := c.mu.byHash[hash]; e != nil {
			known, _ := e.Value.(*Script)
			known.Era = max(known.Era, era)
		}
	}
}

// HashOf returns the canonical form of a hash in either case and marks its script as recently used. It returns "" if the script is
// not cached.
func (c *Cache) HashOf(hash []byte) string {
	if known := c.find(hash); known != nil {
		return known.Hash
	}
	return ""
}

// Era returns the number of eras that have ended. A link that is opened now belongs to the next higher number.
func (c *Cache) Era() int64 { return c.era.Load() }

// EndEra records that the next link may reach a leader with an empty cache.
func (c *Cache) EndEra() { c.era.Add(1) }

// HeapBytes returns the memory of the scripts of an origin.
func (c *Cache) HeapBytes(origin Origin) int64 { return c.memory[origin].Bytes() }
