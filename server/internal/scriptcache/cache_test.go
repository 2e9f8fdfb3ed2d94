package scriptcache

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/internal/test/long"
)

func sourceNumber(i int) (hash, source string) {
	source = fmt.Sprintf("return redis.call('GET', 'user:%d')", i)
	return script.Hash([]byte(source)), source
}

func TestScriptMemoryMatchesTheHeap(t *testing.T) {
	var x Cache
	heapsize.Check(t, func() int64 { return x.HeapBytes(Evaluated) + x.HeapBytes(Loaded) }, func() {
		for i := range 20_000 {
			hash, source := sourceNumber(i)
			x.Add(hash, source, Origin(i%2))
		}
	}, func() {
		x.LimitMemory(1)
		x.LimitMemory(1)
	}, x.Flush)
}

func TestOnlyEvalSourcesAreShed(t *testing.T) {
	t.Parallel()
	var x Cache
	add := func(i int, origin Origin) []byte {
		hash, source := sourceNumber(i)
		x.Add(hash, source, origin)
		return []byte(hash)
	}
	x.LimitMemory(10 << 10)
	first, loadedLater, old, used := add(0, Loaded), add(1, Evaluated), add(2, Evaluated), add(3, Evaluated)
	add(0, Evaluated)
	add(1, Loaded)
	for i := 4; i < 1000; i++ {
		add(i, Evaluated)
		x.Knows(used)
	}
	if !x.Knows(first) || !x.Knows(loadedLater) || !x.Knows(used) || x.Knows(old) || x.memory[Evaluated].IsOver() {
		t.Errorf("known: loaded %v, loaded later %v, recently used %v, old %v; want all but the old one, within the limit",
			x.Knows(first), x.Knows(loadedLater), x.Knows(used), x.Knows(old))
	}
	padding := strings.Repeat(" ", maxBytes-scriptOverhead)
	if x.Add(script.Hash(nil), padding, Loaded); x.Knows(first) || x.Knows(used) {
		t.Error("the limit of the whole cache has not evicted the other scripts")
	}
}

// The script cache stays within its limit even if the scripts are very short.
func TestScriptCacheIsBoundedWithTinyScripts(t *testing.T) {
	long.Test(t, "fills the whole script cache")
	var x Cache
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	first := script.ProgramOf([]byte("return 0"))
	x.Load(first)
	for i := range maxBytes / scriptOverhead {
		x.Load(script.ProgramOf([]byte("return -" + strconv.Itoa(i))))
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if used := after.HeapAlloc - before.HeapAlloc; used > 2*maxBytes { // includes the compiled scripts
		t.Errorf("the cache uses %d bytes, want at most %d", used, 2*maxBytes)
	}
	count, bytes := x.Figures()
	if count >= maxBytes/scriptOverhead || bytes > maxBytes || x.Knows([]byte(first.Hash)) {
		t.Errorf("the cache has %d scripts of %d bytes, want it within its limit and without the first script", count, bytes)
	}
}

func TestHashesIgnoreCase(t *testing.T) {
	var c Cache
	p := script.ProgramOf([]byte("return 1"))
	c.Load(p)
	upper := []byte(strings.ToUpper(p.Hash))
	if got := c.HashOf(upper); got != p.Hash || c.Program(upper).Source() != "return 1" {
		t.Errorf("HashOf(%s) = %q, want %q and its program", upper, got, p.Hash)
	}
	if c.Flush(); c.HashOf(upper) != "" || c.Program(upper) != nil {
		t.Error("the script has survived Flush")
	}
}

func TestCacheRecordsWhichLeaderHasAScript(t *testing.T) {
	var c Cache
	hash, source := sourceNumber(0)
	c.Add(hash, source, Evaluated)
	c.EndEra()
	c.MarkLoaded([]string{hash, "unknown"}, c.Era()+1)
	c.MarkLoaded([]string{hash}, 1) // a late reply of an earlier leader
	c.NoteLocalRun(hash)
	if got := c.Peek(hash); got.Era != 2 || got.LocalRuns != 1 || got.Source != source {
		t.Errorf("Peek returned %+v, want era 2 and one local run", got)
	}
	if got := c.Peek("unknown"); got != (Script{}) {
		t.Errorf("Peek of an unknown script returned %+v", got)
	}
}
