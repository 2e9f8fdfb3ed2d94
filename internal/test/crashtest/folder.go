package crashtest

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"
)

// CopyFolder copies a directory that is in use to a new directory, to simulate a process crash. A store removes files
// in the background, so CopyFolder retries until no file changes during the copy.
func CopyFolder(to, from string) error {
	var err error
	for range 500 {
		var before, after map[string]fileState
		if before, err = statFiles(from); err == nil {
			if err = os.CopyFS(to, os.DirFS(from)); err == nil {
				after, err = statFiles(from)
			}
		}
		if err == nil && maps.Equal(before, after) {
			return nil
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.RemoveAll(to); err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.Join(errors.New("the directory changed during every attempt to copy it"), err)
}

type fileState struct {
	size    int64
	modTime time.Time
}

// statFiles returns the size and modification time of each file under dir.
func statFiles(dir string) (map[string]fileState, error) {
	files := map[string]fileState{}
	return files, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			files[name] = fileState{info.Size(), info.ModTime()}
		}
		return err
	})
}
