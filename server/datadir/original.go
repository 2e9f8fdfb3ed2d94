package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// birthFile holds its own fsutil.BirthTime with a checksum. It is not synced, because its loss only weakens a safeguard.
const birthFile = IdentityFile + "-birth"

// IsCopy reports whether the files of a data directory were copied since MarkOriginal. It cannot tell on a file system without birth
// times, or after a snapshot of the whole volume.
func IsCopy(dir string) bool {
	recorded, actual := birthTimes(dir)
	return recorded != 0 && actual != 0 && recorded != actual
}

// MarkOriginal makes IsCopy false for a data directory, and true for its copies. It replaces birthFile, so that an earlier copy is
// also recognized after it has been written over the existing files, which keep their birth times.
func MarkOriginal(dir string) error {
	f, err := os.CreateTemp(dir, birthFile+".tmp-*") // see RemoveTemporaryFiles
	if err != nil {
		return err
	}
	_, err = f.Write(withChecksum(strconv.AppendInt(nil, fsutil.BirthTime(f.Name()), 10)))
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), filepath.Join(dir, birthFile))
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// birthTimes returns the content and the birth time of birthFile. Either is 0 if it is unknown.
func birthTimes(dir string) (recorded, actual int64) {
	path := filepath.Join(dir, birthFile)
	content, _ := os.ReadFile(path)
	recorded, _ = strconv.ParseInt(string(verifiedText(content)), 10, 64)
	return recorded, fsutil.BirthTime(path)
}
