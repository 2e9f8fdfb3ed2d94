package script

import (
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// result keeps an integer.
type result struct {
	reply.Writer
	n int64
}

func (r *result) Int(n int64) { r.n = n }

// TestProgramsAreShared runs the same programs on many States at a time, while others are compiled and forgotten.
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

// TestTinyProgramsAreBounded: what counts is what a compiled script takes, and not its source alone.
func TestTinyProgramsAreBounded(t *testing.T) {
	const many = maxCacheBytes/programOverhead + 100
	for i := range many {
		if p := ProgramOf([]byte("=" + strconv.Itoa(i))); p.Wrong == "" {
			t.Fatal("it is no program")
		}
	}
	compiledScripts.Lock()
	defer compiledScripts.Unlock()
	if n := compiledScripts.lru.Len(); n >= many-100 || n != len(compiledScripts.bySource) || compiledScripts.bytes > maxCacheBytes {
		t.Errorf("%d programs of %d bytes are kept, %d of them known by their source", n, compiledScripts.bytes, len(compiledScripts.bySource))
	}
}

// TestSizesOfPrograms compares what a program is said to take with the memory that it takes.
func TestSizesOfPrograms(t *testing.T) {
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
		takes := int(after.HeapAlloc-before.HeapAlloc) / len(all)
		if said := all[0].size; said < takes || said > 3*takes+programOverhead {
			t.Errorf("%.40q takes %d bytes, and is said to take %d", source, takes, said)
		}
	}
}
