package transfer

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// source is an RDB file that can be read repeatedly.
type source struct {
	path    string
	size    int64 // 0 if not known yet
	open    func() (io.ReadCloser, error)
	ownsKey func(key []byte) bool // reports whether a key may appear in the file; nil allows all keys
	match   []byte                // if not nil, forEachItem visits only the keys that match this glob pattern
	// databases selects the keys that forEachItem visits, and renumbers them.
	databases DatabaseMap
	// omitted is set once forEachItem has skipped a key of a database that is not selected.
	omitted bool
}

// openSource returns a source for the regular file at path. The file is opened for each read.
func openSource(path string) (*source, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return &source{path: path, size: info.Size(), open: func() (io.ReadCloser, error) { return os.Open(path) }}, nil
}

// errTrailingData means that there are bytes after the end of an RDB file.
var errTrailingData = errors.New("unexpected data after the end of the RDB file")

// forEachItem calls visit for every item of the file, and stops at the first error. The checksum is at the end, so a
// corrupt file may be detected only after items have been visited.
func (s *source) forEachItem(visit func(f *rdb.File, it *rdb.Item) error) (f *rdb.File, err error) {
	in, err := s.open()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if f, err = rdb.NewFile(in); err != nil {
		return nil, fmt.Errorf("%s: %w", s.path, err)
	}
	var renumbered rdb.Item
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.path, err)
		}
		if s.match != nil && (it.Key == nil || !value.Glob(s.match, it.Key)) {
			continue
		}
		if it.Key != nil && s.ownsKey != nil && it.DB != 0 {
			return nil, fmt.Errorf("%s: %w", s.path, errClusterDatabases)
		}
		if it = s.databases.item(it, &renumbered); it == nil {
			s.omitted = true
			continue
		}
		if err := visit(f, it); err != nil {
			return nil, err
		}
	}
	if n, err := io.CopyN(io.Discard, f.Rest(), 1); n > 0 || !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", s.path, errors.Join(errTrailingData, err))
	}
	return f, nil
}
