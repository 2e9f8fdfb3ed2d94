package damage

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Part is a part of a data directory.
type Part string

// The parts that a node repairs without an operator.
const (
	Stores  Part = "store" // of the shards and of the meta group
	Indexes Part = "index"
	Log     Part = "log"
)

// Parts lists all parts.
var Parts = []Part{Stores, Indexes, Log}

// files returns the files of the part whose names match one of the patterns.
func (p Part) files(fs vfs.FS, dir string, patterns ...string) []string {
	return slices.DeleteFunc(Files(fs, dir, patterns...), func(path string) bool {
		parent := filepath.Base(filepath.Dir(path))
		return !(p == Stores && (parent == "meta" || strings.HasPrefix(parent, "shard-")) || p == Indexes && parent == "search" || p == Log && parent == "log")
	})
}

// byType returns the files of the part, grouped by type. Those that only a start reads, and no scrub, are included if
// atStart is set.
func (p Part) byType(fs vfs.FS, dir string, atStart bool) (groups [][]string) {
	patterns := map[Part][]string{Stores: {"*.sst", "*.val", "MANIFEST-*"}, Indexes: {"*.sst", "MANIFEST-*"}, Log: {"*.log"}}[p]
	for _, pattern := range patterns {
		groups = append(groups, p.files(fs, dir, pattern))
	}
	if atStart {
		groups = append(groups, p.files(fs, dir, "OPTIONS-*", "marker.*"))
	}
	return slices.DeleteFunc(groups, func(paths []string) bool { return len(paths) == 0 })
}

// Random damages a random file of the part, and describes what it did. stopped reports that no server uses the directory.
func (p Part) Random(fs vfs.FS, dir string, stopped bool, rng *rand.Rand) string {
	groups := p.byType(fs, dir, stopped)
	if len(groups) == 0 {
		return fmt.Sprintf("no %s to damage", p)
	}
	paths := groups[rng.IntN(len(groups))]
	path, kind := paths[rng.IntN(len(paths))], Kinds[rng.IntN(len(Kinds))]
	if p == Log && kind == Truncate && !stopped { // the server would reuse its descriptor of the replaced file, which no disk causes
		kind = Flip
	}
	_ = File(fs, path, kind, rng) // the server may have removed the file, or the disk may be full
	description := fmt.Sprintf("%s %s", kind, strings.TrimPrefix(path, dir+"/"))
	if p == Stores && rng.IntN(2) == 0 { // so that the repair needs another replica
		_ = RemoveCopies(fs, filepath.Dir(path))
		description += " and the store's copies"
	}
	return description
}

// Half returns a random half of the part's files.
func (p Part) Half(fs vfs.FS, dir string, stopped bool, rng *rand.Rand) []string {
	return slices.DeleteFunc(slices.Concat(p.byType(fs, dir, stopped)...), func(string) bool { return rng.IntN(2) == 0 })
}
