package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// cloneDirName holds the clones of the store. Open removes it.
const cloneDirName = "clones"

// IsMediaError reports whether the operating system failed to read a file because of the device or the file system.
func IsMediaError(err error) bool {
	var failed *fs.PathError
	return errors.As(err, &failed) && failed.Op == "read" && fsutil.IsMediaError(err)
}

// noteDamage passes an error about damage to Options.Damaged. It returns err, wrapped in ErrCorrupt if it is a media error.
func (s *Store) noteDamage(err error) error {
	if err == nil {
		return nil
	}
	if !errors.Is(err, ErrCorrupt) {
		if !IsMediaError(err) {
			return err
		}
		err = fmt.Errorf("%w: %w; %s", ErrCorrupt, err, advice)
	}
	if s.options.Damaged != nil {
		s.options.Damaged(err)
	}
	return err
}

// retryDelay paces Pebble's collector of table statistics, and compactions of level 0. Both retry an unreadable table at once
// and forever. Neither holds a lock during the pause.
const retryDelay = 50 * time.Millisecond

// damageLogInterval is how many errors about damaged tables share one log line. Background work repeats them.
const damageLogInterval = 2048

// mayLogDamage counts an error about a damaged table, and reports whether to log it.
func (s *Store) mayLogDamage() bool { return s.tableErrors.Add(1)%damageLogInterval == 1 }

// tolerate returns nil if Open may continue despite err, which is then reported. Such an Open removes no files: the
// damage may be in the MANIFEST, and the files that look obsolete may be the intact ones.
func (s *Store) tolerate(err error) error {
	if s.options.Damaged == nil || !errors.Is(err, ErrCorrupt) {
		return err
	}
	s.openedDamaged = true
	s.options.Damaged(err)
	return nil
}

// openPebble opens the tables. It restores those that are missing or truncated. If that fails, and damage is tolerated,
// only reads of those fail.
func openPebble(s *Store, options *pebble.Options) error {
	var db kv.DB
	open := func() (err error) { db, err = kv.Open(s.options.Dir, options); return err }
	err := s.await("open", open)
	var damage error
	if errors.Is(err, ErrCorrupt) {
		options.DisableConsistencyCheck = true
		damage = err
		if err = s.createMissingTables(damage); err == nil {
			err = s.await("open", open)
		}
	}
	if err != nil {
		return err
	}
	if s.db = db; damage != nil && !s.ensureTablesIntact(s.mayHaveWrongSize) {
		return s.tolerate(damage)
	}
	if s.options.CopyAll {
		s.ensureTablesIntact(func(*pebble.SSTableInfo) bool { return true }) // reads report the remaining damage
	}
	return nil
}

// missingTablePattern matches Pebble's error for a table that is not in the directory.
var missingTablePattern = regexp.MustCompile(`file (\d+) \(type sstable\) unknown`)

// createMissingTables creates an empty file for each table that an error of pebble.Open reports as missing. Pebble neither
// lists its tables while one is missing, nor notices one that appears later.
func (s *Store) createMissingTables(damage error) error {
	for _, match := range missingTablePattern.FindAllStringSubmatch(damage.Error(), -1) {
		path := s.options.FS.PathJoin(s.options.Dir, match[1]+".sst")
		if err := s.overwrite(path, func(vfs.File) error { return nil }); err != nil {
			return errors.Join(damage, err)
		}
	}
	return nil
}

// AllowOlder lets the replacement have a lower index than the store. The caller must still have the log in between.
func (r *Replacement) AllowOlder() { r.mayBeOlder = true }

// lowerFloor prepares the commit of a replacement with a lower index. The caller holds the commit lock.
func (s *Store) lowerFloor(index uint64) (err error) {
	if old, ok := s.Meta(); !ok || old.Index <= index {
		return nil
	}
	defer s.recovered("mark the replacement", &err)
	if err := s.floor.Move(strconv.FormatUint(index, 16)); err != nil {
		return s.fail(fmt.Sprintf("mark index %d: %v", index, err))
	}
	return nil
}

// Clone copies the last checkpoint to a new directory inside the store's, with hard links where the file system has
// them. Damaged files stay damaged. The caller opens the directory as a store and removes it afterwards; the clone does
// not survive a crash.
func (s *Store) Clone(ctx context.Context) (dir string, err error) {
	if err := s.usable(); err != nil {
		return "", err
	}
	if err := s.lockCommits(ctx, true); err != nil {
		return "", err
	}
	defer s.unlockCommits()
	return s.cloneLocked()
}

// cloneLocked implements Clone. The caller holds the commit lock.
func (s *Store) cloneLocked() (dir string, err error) {
	on := s.options.FS
	dir = on.PathJoin(s.options.Dir, cloneDirName, strconv.FormatUint(s.clones.Add(1), 10))
	manifest, content := s.fs.manifest.current()
	if err = s.await("clone", func() error { return s.db.Checkpoint(dir) }); err == nil {
		err = s.fillEmptyManifest(on.PathJoin(dir, on.PathBase(manifest)), content)
	}
	for _, f := range s.values.current.Load().files {
		if err != nil {
			break
		}
		if err = vfs.LinkOrCopy(on, f.path, on.PathJoin(dir, filepath.Base(f.path))); isNotExist(err) {
			err = nil
		}
	}
	if err != nil {
		return "", errors.Join(err, on.RemoveAll(dir))
	}
	return dir, nil
}

// fillEmptyManifest writes the MANIFEST of a clone if Pebble has left it empty. Pebble copies as many bytes as it has written,
// and so none of the MANIFEST that Open has found, which stays current until the first version edit.
func (s *Store) fillEmptyManifest(path string, content []byte) error {
	if info, err := s.options.FS.Stat(path); isNotExist(err) || err == nil && info.Size() > 0 {
		return nil
	}
	file, err := s.options.FS.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.Write(bytes.Clone(content)) // Write may modify its argument
	return errors.Join(err, file.Close())
}
