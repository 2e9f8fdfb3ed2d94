package script

import (
	"bytes"
	"container/list"
	"crypto/sha1"
	"encoding/hex"
	"sync"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/tables"
)

// Program is a compiled script or function library. Any number of States may run it concurrently.
type Program struct {
	Proto *Proto
	Hash  string // a script's SHA-1, in hexadecimal
	Name  string // a library's name; empty if its shebang line is invalid
	Wrong string // the error reply if the source is invalid, otherwise empty
	Flags Flags  // the flags in a script's shebang line

	source         string
	size           int // estimated memory, in bytes
	mentionsPubSub bool
	hasWritten     atomic.Bool
}

// MarkWritten records that a run of the program has modified data, or has attempted that.
func (p *Program) MarkWritten() {
	if !p.hasWritten.Load() { // the load keeps the cache line shared
		p.hasWritten.Store(true)
	}
}

// HasWritten reports whether any run of the program is known to have modified data, or to have attempted that.
func (p *Program) HasWritten() bool { return p.hasWritten.Load() }

// MentionsPubSub reports whether the source contains PUBLISH or PUBSUB, in any case.
func (p *Program) MentionsPubSub() bool { return p.mentionsPubSub }

// programCache is an LRU cache of compiled programs. A hit or a miss affects only speed, never a result.
type programCache struct {
	lock.Shared
	bySource             map[string]*list.Element
	byHash               map[string]*list.Element // for scripts
	lru                  list.List                // of *Program, most recently used first
	memory               tables.Meter
	sourcePeak, hashPeak tables.Peak
}

const (
	// maxCacheBytes limits the memory of each programCache.
	maxCacheBytes = 64 << 20
	// programOverhead is a program's memory apart from its source and code: its entries in the maps and the list.
	programOverhead = 512
	// maxEvictions limits the programs that are evicted at a time.
	maxEvictions = 8192
)

var compiledScripts, compiledLibraries programCache

// ProgramOf returns the compiled script for source, from the cache if possible. Program.Wrong reports compile errors.
func ProgramOf(source []byte) *Program { return compiledScripts.getOrCompile(source, compileScript) }

// KeptProgram is like ProgramOf for a script whose hash is known. If source is the string that Program.Source returned,
// a cached program is found without reading the source.
func KeptProgram(hash, source string) *Program {
	c := &compiledScripts
	c.Lock()
	e := c.byHash[hash]
	if e != nil {
		if p, _ := e.Value.(*Program); p.source == source {
			c.lru.MoveToFront(e)
			c.Unlock()
			return p
		}
	}
	c.Unlock()
	return ProgramOf([]byte(source))
}

// Source returns the program's source code.
func (p *Program) Source() string { return p.source }

// Size returns the estimated memory of the program and its source, in bytes.
func (p *Program) Size() int { return p.size }

// LibraryOf is like ProgramOf for the source of a function library.
func LibraryOf(source []byte) *Program { return compiledLibraries.getOrCompile(source, compileLibrary) }

// getOrCompile returns the cached program for source. On a miss it compiles and caches it, and evicts the least
// recently used programs.
func (c *programCache) getOrCompile(source []byte, compile func(source string) *Program) *Program {
	c.Lock()
	e := c.bySource[string(source)]
	if e != nil {
		c.lru.MoveToFront(e)
	}
	c.Unlock()
	if e != nil {
		p, _ := e.Value.(*Program)
		return p
	}
	p := compile(string(source))
	lower := bytes.ToLower(source)
	p.mentionsPubSub = bytes.Contains(lower, []byte("publish")) || bytes.Contains(lower, []byte("pubsub"))
	c.Lock()
	defer c.Unlock()
	if c.bySource[p.source] != nil { // another goroutine cached it first
		return p
	}
	if c.bySource == nil {
		c.bySource, c.byHash = map[string]*list.Element{}, map[string]*list.Element{}
	}
	e = c.lru.PushFront(p)
	c.bySource[p.source], c.byHash[p.Hash] = e, e
	c.memory.Add(p.size)
	c.evictLocked(maxEvictions)
	return p
}

// evictLocked evicts up to count of the least recently used programs while the cache is too large. The newest one stays.
func (c *programCache) evictLocked(count int) {
	for ; count > 0 && c.lru.Len() > 1 && (c.memory.Bytes() > maxCacheBytes || c.memory.IsOver()); count-- {
		old, _ := c.lru.Remove(c.lru.Back()).(*Program)
		tables.Delete(&c.bySource, &c.sourcePeak, old.source)
		if c.byHash[old.Hash] != nil && c.byHash[old.Hash].Value == old {
			tables.Delete(&c.byHash, &c.hashPeak, old.Hash)
		}
		c.memory.Add(-old.size)
	}
}

// FlushCompiled empties the process's cache of compiled scripts. Programs that are in use stay valid.
func FlushCompiled() {
	c := &compiledScripts
	c.Lock()
	defer c.Unlock()
	c.bySource, c.byHash = nil, nil
	c.sourcePeak, c.hashPeak = 0, 0
	c.lru.Init()
	c.memory.Add(-int(c.memory.Bytes()))
}

// CacheTables describes the memory of the process's compiled scripts and libraries.
func CacheTables() []tables.Table {
	return []tables.Table{compiledScripts.table(), compiledLibraries.table()}
}

func (c *programCache) table() tables.Table {
	return tables.Table{Kind: tables.CompiledScripts, Bytes: c.memory.Bytes(), SetLimit: c.limitMemory}
}

func (c *programCache) limitMemory(bytes int64) {
	c.memory.SetLimit(bytes)
	c.Lock()
	defer c.Unlock()
	c.evictLocked(maxEvictions)
}

// Hash returns the hexadecimal SHA-1 of source, which identifies a script in EVALSHA.
func Hash(source []byte) string {
	sum := sha1.Sum(source)
	return hex.EncodeToString(sum[:])
}

func compileScript(source string) *Program {
	p := &Program{source: source, Hash: Hash([]byte(source)), size: programOverhead + len(source)}
	flags, flagged, body, err := SplitScript(source)
	if err != nil {
		p.Wrong = "ERR " + err.Error()
		return p
	}
	if flagged {
		p.Flags = FlagsOf(flags)
	}
	if p.Proto, err = Compile(body, "@user_script"); err != nil {
		p.Wrong = "ERR Error compiling script (new function): " + err.Error()
		return p
	}
	p.size += p.Proto.size()
	return p
}

func compileLibrary(source string) *Program {
	p := &Program{source: source, size: programOverhead + len(source)}
	name, body, err := SplitLibrary(source)
	if err != nil {
		p.Wrong = "ERR " + err.Error()
		return p
	}
	p.Name = name
	if p.Proto, err = Compile(body, "@user_function"); err != nil {
		p.Wrong = "ERR Error compiling function: " + err.Error()
		return p
	}
	p.size += p.Proto.size()
	return p
}

// states holds idle States for reuse.
var states = sync.Pool{New: func() any { return NewState(nil) }}

// Borrow returns an idle or a new State that uses host. Calling GiveBack is optional: the garbage collector frees a
// State that is not returned.
func Borrow(host Host) *State {
	s, _ := states.Get().(*State)
	s.host = host
	return s
}

// GiveBack returns a State from Borrow to the pool. No script may be running.
func (s *State) GiveBack() {
	s.host = nil
	states.Put(s)
}
