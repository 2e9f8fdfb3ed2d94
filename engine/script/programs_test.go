package script

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/internal/test/long"
)

// result records an integer reply.
type result struct {
	reply.Writer
	n int64
}

func (r *result) Int(n int64) { r.n = n }

// Runs the same programs on many States concurrently, while others are compiled and evicted.
func TestProgramsAreShared(t *testing.T) {
	t.Parallel()
	var joined sync.WaitGroup
	for g := range 8 {
		joined.Go(func() {
			for i := range 200 {
				source := fmt.Sprintf("local t = {a = %d} t['b' .. ARGV[1]] = t.a return t.b1 + #KEYS", i%20)
				p := ProgramOf([]byte(source))
				s, out := Borrow(nil), &result{Writer: reply.Discard}
				err := s.Run(p.Proto, p.Hash, [][]byte{[]byte("k")}, [][]byte{[]byte("1")}, Limits{Budget: Budget{Steps: 10_000, Bytes: 1 << 20}}, out)
				if s.GiveBack(); err != nil || out.n != int64(i%20+1) {
					t.Errorf("goroutine %d: %d, %v", g, out.n, err)
				}
			}
		})
	}
	joined.Wait()
}

// The cache counts the size of a compiled script, not only of its source.
func TestTinyProgramsAreBounded(t *testing.T) {
	const many = maxCacheBytes/programOverhead + 100
	for i := range many {
		if p := ProgramOf([]byte("=" + strconv.Itoa(i))); p.Wrong == "" {
			t.Fatal("an invalid program compiled")
		}
	}
	compiledScripts.Lock()
	defer compiledScripts.Unlock()
	if n := compiledScripts.lru.Len(); n >= many-100 || n != len(compiledScripts.bySource) || compiledScripts.memory.Bytes() > maxCacheBytes {
		t.Errorf("the cache has %d programs of %d bytes, with %d indexed by source; want it within its limit and fully indexed", n, compiledScripts.memory.Bytes(), len(compiledScripts.bySource))
	}
}

// Compares a program's estimated size with its actual memory use.
func TestSizesOfPrograms(t *testing.T) {
	long.Costly(t, "compiles many programs to measure their memory")
	for _, source := range []string{"return 1", unlock, strings.Repeat("f()", 1000), strings.Repeat("local a = {b = 1} a.c = a.b + 2 ", 100)} {
		all := make([]*Program, 500)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for i := range all {
			all[i] = compileScript(strings.Clone(source))
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		actual := int(after.HeapAlloc-before.HeapAlloc) / len(all)
		if estimated := all[0].size; estimated < actual || estimated > 3*actual+programOverhead {
			t.Errorf("%.40q uses %d bytes, but its estimate is %d", source, actual, estimated)
		}
	}
}

func TestCacheMemoryMatchesTheHeap(t *testing.T) {
	var c programCache
	heapsize.Check(t, c.memory.Bytes, func() {
		for i := range 5000 {
			c.getOrCompile(fmt.Appendf(nil, "return redis.call('GET', 'user:%d')", i), compileScript)
		}
	}, func() { c.table().SetLimit(100 << 10) })
	if c.memory.IsOver() || c.lru.Len() < 10 {
		t.Errorf("the cache has %d programs of %d bytes, want about 100 KB", c.lru.Len(), c.memory.Bytes())
	}
}
