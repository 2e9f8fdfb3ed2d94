// Package script runs Lua 5.1, as provided by redis-server 7.0, inside a replicated state machine. Everything that a
// script can observe is a function of its source, its arguments and the host's replies. Clocks, memory addresses, the
// iteration order of Go maps and the Go version have no visible effect.
package script

import (
	"errors"
	"strconv"
	"strings"
)

// Compile compiles Lua source code. name is the chunk name in error messages, where a leading @ or = is omitted. A
// syntax error has Lua's text, including the source position.
func Compile(source, name string) (*Proto, error) { return compileSource(source, name, compileNesting) }

// compileNesting is redis-server's call depth when it compiles a script. It counts against maxNesting.
const compileNesting = 1

// compileSource is Compile with the given initial nesting level.
func compileSource(source, name string, nesting int) (p *Proto, err error) {
	defer func() {
		if r := recover(); r != nil {
			e, ok := r.(syntaxError)
			if !ok {
				panic(r)
			}
			err = errors.New(string(e))
		}
	}()
	if len(source) > maxSource {
		return nil, errors.New("the source has more than " + strconv.Itoa(maxSource) + " bytes")
	}
	chunk := chunkName(name, syntaxNameSize)
	segmentSize := 0
	if len(source) > maxWholeSource {
		segmentSize = segmentBytes
	}
	return compile(parse(source, chunk, nesting, segmentSize), &compileUnit{chunk, chunkName(name, runtimeNameSize), name, 0}), nil
}

// maxSource limits the size of a source, because compilation can need a hundred times as much memory.
const maxSource = 4 << 20

// The sizes of Lua's buffers for a chunk name, including the terminating zero byte, in syntax errors and in runtime
// errors.
const (
	syntaxNameSize  = 80
	runtimeNameSize = 60
)

// chunkName formats a chunk name for error messages as Lua does, shortened to fit a buffer of the given size.
func chunkName(name string, size int) string {
	switch {
	case strings.HasPrefix(name, "="):
		return name[1:min(len(name), size)]
	case strings.HasPrefix(name, "@"):
		name = name[1:]
		if limit := size - 8; len(name) > limit {
			return "..." + name[len(name)-limit:]
		}
		return name
	}
	line, _, cut := strings.Cut(name, "\n")
	if before, _, found := strings.Cut(line, "\r"); found {
		line, cut = before, true
	}
	if limit := size - 17; len(line) > limit {
		line, cut = line[:limit], true
	}
	if cut {
		line += "..."
	}
	return `[string "` + line + `"]`
}
