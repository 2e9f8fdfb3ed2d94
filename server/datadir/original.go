package datadir

import (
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

// MarkOriginal makes IsCopy false for a data directory, and true for its copies.
func MarkOriginal(dir string) error {
	if recorded, actual := birthTimes(dir); recorded == actual && actual != 0 {
		return nil
	}
	path := filepath.Join(dir, birthFile)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return os.WriteFile(path, withChecksum(strconv.AppendInt(nil, fsutil.BirthTime(path), 10)), 0o600)
}

// birthTimes returns the content and the birth time of birthFile. Either is 0 if it is unknown.
func birthTimes(dir string) (recorded, actual int64) {
	path := filepath.Join(dir, birthFile)
	content, _ := os.ReadFile(path)
	recorded, _ = strconv.ParseInt(string(verifiedText(content)), 10, 64)
	return recorded, fsutil.BirthTime(path)
}
