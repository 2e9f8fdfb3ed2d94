package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value/rdb"
)

// survey summarizes the contents of an RDB file.
type survey struct {
	keys int // number of supported keys, including expired ones
	// number of keys per database
	databases   map[int]int
	skipped     map[string]*unsupported // unsupported data, by description
	libraries   []library
	search      rdb.SearchData
	feeds       []rdb.Feed
	fromLarder  bool
	hasChecksum bool // the file has a checksum
	version     int  // RDB version
}

// unsupported counts data of one kind that Larder does not support.
type unsupported struct {
	count int
	first string // the first such key, quoted
}

type library struct {
	name   string
	source []byte
}

// survey reads the whole file and decodes every value, as the target will, so that errors are found before the import
// begins.
func (s *source) survey(progress func(read uint64)) (*survey, error) {
	v := &survey{databases: map[int]int{}, skipped: map[string]*unsupported{}}
	size := 0
	f, err := s.forEachItem(func(f *rdb.File, it *rdb.Item) error {
		progress(f.Offset())
		switch {
		case it.Key != nil && s.ownsKey != nil && !s.ownsKey(it.Key):
			return fmt.Errorf("%s: key %.100q belongs to another master: %w", s.path, it.Key, errSlotsMoved)
		case it.Foreign != "":
			v.recordUnsupported(it)
			return nil
		case it.Key == nil:
			if size += len(it.Library); size > keyspace.MostLibraries {
				return fmt.Errorf("%s: the function libraries are larger than %d bytes", s.path, keyspace.MostLibraries)
			}
			v.libraries = append(v.libraries, library{libraryName(it.Library), slices.Clone(it.Library)})
			return nil
		case !it.Further:
			v.keys++
			v.databases[it.DB]++
		}
		if _, err := it.Part.Object(); err != nil && !errors.Is(err, rdb.ErrEmpty) {
			return fmt.Errorf("%s: key %.100q: %w", s.path, it.Key, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	v.hasChecksum, v.version, v.search = f.Sealed, f.Version, f.Search
	if v.fromLarder = f.FromLarder; s.match == nil {
		v.feeds = s.databases.feeds(f.Feeds)
	}
	return v, nil
}

// recordUnsupported counts an unsupported item.
func (v *survey) recordUnsupported(it *rdb.Item) {
	kind := v.skipped[it.Foreign]
	if kind == nil {
		kind = &unsupported{first: fmt.Sprintf("%.100q", it.Key)}
		v.skipped[it.Foreign] = kind
	}
	kind.count++
}

// mergeUnsupported adds the counts in from to those in to.
func mergeUnsupported(to, from map[string]*unsupported) {
	for name, more := range from {
		if kind := to[name]; kind != nil {
			kind.count += more.count
		} else {
			to[name] = more
		}
	}
}

// unsupportedList formats the unsupported data with one indented line per kind. It returns "" if there is none.
func (v *survey) unsupportedList() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(v.skipped)) {
		kind := v.skipped[name]
		fmt.Fprintf(&b, "\n  %d × %s", kind.count, name)
		if kind.first != `""` {
			fmt.Fprintf(&b, ", the first is %s", kind.first)
		}
	}
	return b.String()
}

// libraryName returns the name in the first line of a function library, such as x in "#!lua name=x".
func libraryName(source []byte) string {
	if name, _, err := script.SplitLibrary(string(source)); err == nil { // also handles quotes and NAME=
		return name
	}
	line, _, _ := strings.Cut(string(source), "\n")
	for word := range strings.FieldsSeq(line) {
		if name, ok := strings.CutPrefix(word, "name="); ok {
			return name
		}
	}
	return ""
}
