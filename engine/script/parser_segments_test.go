package script

import (
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/heapsize"
)

// listing returns all contents of a compiled function in a form that can be compared.
func listing(p *Proto) []any {
	rest := *p
	rest.constants, rest.inner = nil, nil
	all := []any{rest}
	for _, v := range p.constants {
		if v.isString() {
			all = append(all, v.str())
		} else {
			all = append(all, v)
		}
	}
	for _, inner := range p.inner {
		all = append(all, listing(inner))
	}
	return all
}

func compileInSegments(source string, segmentBytes int) (result any) {
	defer func() {
		if r := recover(); r != nil {
			result = r.(syntaxError)
		}
	}()
	return listing(compile(parse(source, "test", compileNesting, segmentBytes), &compileUnit{chunk: "test"}))
}

func TestSegmentsCompileToTheSameCode(t *testing.T) {
	t.Parallel()
	sources := append(programsOf(t),
		"local a, b = 1, 2; a = b; b = a; do local a = b; f(function() return a end) end; return function() return b end",
		"repeat local x = f(); g(x); g(x); if x then break end; g(x) until function() return x end",
		"local function f(...) g(arg); g(...); g(arg) end; local t = {a\n,\nb.c\n;\n[d]\n=\ne,\nf(),\ng\n,\n}; t = {1, 2, f()}; t = {1, ...,}",
		"return {"+strings.Repeat("x, 1, k = y, ", 120)+"f()}")
	for seed := range uint64(20) {
		sources = append(sources, program(seed))
	}
	for _, source := range sources {
		want := compileInSegments(source, 0)
		for _, size := range []int{1, 4, 16, 100} {
			if got := compileInSegments(source, size); !reflect.DeepEqual(got, want) {
				t.Fatalf("segments of %d bytes change the code of:\n%s", size, source)
			}
		}
	}
}

func TestTreeOfLargeSourceIsSmall(t *testing.T) {
	const size = 256 << 10
	repeat := func(text string, bytes int) string { return strings.Repeat(text, bytes/len(text)) }
	for name, source := range map[string]string{
		"statements":      repeat("x = x + 1\n", size),
		"one function":    "local function g() " + repeat("f()", size) + " end",
		"local functions": repeat("local function g() "+repeat("f()", size/16)+" end ", size),
		"fields":          repeat("function t.g() "+repeat("f()", 1900)+" end ", size),
		"table":           fmt.Sprintf("local t = {{%s}, %s}", repeat("1,", size/2), repeat("{a = 1},", size/2)),
	} {
		t.Run(name, func(t *testing.T) {
			before := heapsize.Live()
			tree := parse(source, "test", compileNesting, segmentBytes)
			if grown := heapsize.Live() - before; grown > 4*size {
				t.Errorf("the tree of %d bytes of source takes %d bytes, want at most four times as many", len(source), grown)
			}
			runtime.KeepAlive(tree)
		})
	}
}
