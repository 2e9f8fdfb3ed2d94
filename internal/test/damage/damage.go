// Package damage corrupts, truncates and removes a node's files, as faulty disks and operators do.
package damage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Kind is a way to damage a file.
type Kind string

// The kinds of damage.
const (
	Flip     Kind = "flip"
	Truncate Kind = "truncate"
	Remove   Kind = "remove"
)

// Kinds lists all kinds.
var Kinds = []Kind{Flip, Truncate, Remove}

// Files returns the sorted paths of the files below dir whose names match one of the patterns.
func Files(fs vfs.FS, dir string, patterns ...string) (paths []string) {
	names, _ := fs.List(dir) // a running node may have removed it
	slices.Sort(names)
	for _, name := range names {
		path := filepath.Join(dir, name)
		if info, err := fs.Stat(path); err != nil || strings.HasPrefix(name, "damaged-") {
			continue
		} else if info.IsDir() {
			paths = append(paths, Files(fs, path, patterns...)...)
		} else if slices.ContainsFunc(patterns, func(p string) bool { ok, _ := filepath.Match(p, name); return ok }) {
			paths = append(paths, path)
		}
	}
	return paths
}

// StoreFiles returns the tables, value files and MANIFESTs of a data directory's stores and search indexes, without
// those of changes in progress.
func StoreFiles(fs vfs.FS, dir string) []string {
	return slices.DeleteFunc(Files(fs, dir, "*.sst", "*.val", "MANIFEST-*"), func(path string) bool {
		parent := filepath.Base(filepath.Dir(path))
		return parent != "meta" && parent != "search" && !strings.HasPrefix(parent, "shard-")
	})
}

// RemoveCopies removes the files below dir from which a store restores its damaged files without another replica.
func RemoveCopies(fs vfs.FS, dir string) (err error) {
	for _, path := range Files(fs, dir, "*.copy") {
		err = errors.Join(err, fs.Remove(path))
	}
	return err
}

// LogFiles returns the log segments of a data directory.
func LogFiles(fs vfs.FS, dir string) []string { return Files(fs, filepath.Join(dir, "log"), "*.log") }

func read(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	return b, errors.Join(err, f.Close())
}

func write(fs vfs.FS, path string, b []byte, offset int) error {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, int64(offset))
	return errors.Join(err, f.Close())
}

// File damages a file at a random offset before its trailing zeros. A process that has the file open keeps seeing the
// old contents after Truncate and Remove.
func File(fs vfs.FS, path string, kind Kind, rng *rand.Rand) error {
	if kind == Remove {
		return fs.Remove(path)
	}
	b, err := read(fs, path)
	used := len(bytes.TrimRight(b, "\x00"))
	if err != nil || used == 0 {
		return err
	}
	at := rng.IntN(used)
	if kind == Flip {
		return write(fs, path, []byte{b[at] ^ 1<<rng.IntN(8)}, at)
	}
	if err := fs.Remove(path); err != nil {
		return err
	}
	return write(fs, path, b[:at], 0)
}

// Contents returns the concatenated contents of the files that can be read.
func Contents(fs vfs.FS, paths []string) string {
	var all strings.Builder
	for _, path := range paths {
		b, _ := read(fs, path) // a running node may have removed it
		all.Write(b)
	}
	return all.String()
}

// Text flips a bit in each copy of text in the files. It fails if there is none.
func Text(fs vfs.FS, paths []string, text string) error {
	err := fmt.Errorf("%.40q is in none of the files %q", text, paths)
	for _, path := range paths {
		b, _ := read(fs, path) // a running node may have removed it
		for at := 0; bytes.Contains(b[at:], []byte(text)); {
			at += bytes.Index(b[at:], []byte(text)) + len(text)/2
			if err = write(fs, path, []byte{b[at] ^ 1}, at); err != nil {
				return err
			}
		}
	}
	return err
}
