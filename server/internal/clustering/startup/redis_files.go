package startup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/server/config"
)

// RedisFiles are the files of redis-server in a data directory.
type RedisFiles struct {
	State Files
	// Current is the path of the file or the directory that has Redis's data, if State is Loadable.
	Current string
	// ClusterPeer is the address of another node of the Redis Cluster to which the directory belonged, or "".
	ClusterPeer string
	// Err is the cause if State is Inaccessible.
	Err error

	paths []string
}

// FindRedisFiles looks for the files that dbfilename, appenddirname, appendfilename and cluster-config-file name.
func FindRedisFiles(v *config.Values) (files RedisFiles) {
	files.ClusterPeer, files.Err = findClusterPeer(v)
	find := func(name string, exists func(path string) (bool, error)) (path string) {
		path = filepath.Join(v.Dir, name)
		found, err := exists(path)
		files.Err = errors.Join(files.Err, err)
		if !found || path == filepath.Clean(v.Dir) {
			return ""
		}
		files.paths = append(files.paths, path)
		return path
	}
	dump := find(v.RedisFiles.RDB, hasContent)
	singleAOF := find(v.RedisFiles.AOF, hasContent) // before Redis 7.0
	aof := cmp.Or(find(v.RedisFiles.AOFDir, hasManifest), singleAOF)
	switch {
	case files.Err != nil:
		files.State = Inaccessible
	case len(files.paths) == 0:
	case isRedisRunningIn(v.Dir), slices.ContainsFunc(files.regularFiles(), isOpenForWriting):
		files.State = InUse
	case aof == "":
		files.State, files.Current = Loadable, dump
	case v.AppendOnly && (v.HasAppendOnly || dump == ""):
		files.State, files.Current = Loadable, aof
	default: // even with appendonly no: Redis may have had yes from its arguments or CONFIG SET, and a copy changes the files' times
		files.State = Ambiguous
	}
	return files
}

func hasContent(path string) (bool, error) {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() > 0, unlessAbsent(err)
}

func hasManifest(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".manifest") }), unlessAbsent(err)
}

// unlessAbsent returns err, or nil if it shows that a path does not exist.
func unlessAbsent(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	return err
}

// regularFiles returns the paths of the files, including those in the directory of the AOF.
func (files RedisFiles) regularFiles() (paths []string) {
	for _, path := range files.paths {
		entries, err := os.ReadDir(path)
		if err != nil {
			paths = append(paths, path)
		}
		for _, e := range entries {
			if e.Type().IsRegular() {
				paths = append(paths, filepath.Join(path, e.Name()))
			}
		}
	}
	return paths
}

// Versions returns a text for each file, which changes when the file is written.
func (files RedisFiles) Versions() (versions []string) {
	for _, path := range files.regularFiles() {
		versions = append(versions, versionOf(path))
	}
	return versions
}

func versionOf(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%s %d %d", info.Name(), info.Size(), info.ModTime().UnixNano())
}

// Database is what is known of the node's own database, for Age.
type Database struct {
	Cluster string
	// Imported is the result of Versions at the node's import. Releases up to 0.14.0 have not recorded it.
	Imported []string
	// NamesExports means that every export of the database has named its cluster, unlike those of releases up to 0.14.0.
	NamesExports bool
	// Created is a time at which the database existed, or zero.
	Created time.Time
}

// Age returns Facts.FilesAge, which is that of the newest file.
func (files RedisFiles) Age(db Database) Age {
	if files.State == InUse || files.State == Inaccessible {
		return MayBeNewer
	}
	age := Older
	for _, path := range files.regularFiles() {
		age = min(age, files.ageOf(path, db))
	}
	return age
}

func (files RedisFiles) ageOf(path string, db Database) Age {
	if slices.Contains(db.Imported, versionOf(path)) {
		return Older
	}
	cluster, isExport := exporterOf(path)
	switch {
	case cluster != "" && cluster == db.Cluster:
		return Older
	case isExport && cluster == "" && !db.NamesExports:
		return MayBeOwn
	case slices.Contains(files.paths, filepath.Dir(path)) && !isUnchangedSince(filepath.Dir(path), db.Created):
		return MayBeNewer // moving a directory leaves the times of its files as they are
	case isUnchangedSince(path, db.Created):
		return OlderIfUsed
	}
	return MayBeNewer
}

// isUnchangedSince reports whether a file has been neither written nor put in its place since t. Unlike the time of modification,
// that of the last change of status survives neither mv nor cp -p. For a symbolic link, both the link and its target count.
func isUnchangedSince(path string, t time.Time) bool {
	var link, target unix.Stat_t
	return unix.Lstat(path, &link) == nil && time.Unix(link.Ctim.Unix()).Before(t) &&
		unix.Stat(path, &target) == nil && time.Unix(target.Ctim.Unix()).Before(t)
}

// exporterOf reports whether a file is an RDB file that Larder has written, and returns its rdb.File.Cluster.
func exporterOf(path string) (cluster string, isExport bool) {
	in, err := os.Open(path)
	if err != nil {
		return "", false
	}
	defer in.Close()
	f, err := rdb.NewFile(in)
	if err != nil {
		return "", false
	}
	_, _ = f.Next() // the auxiliary fields precede the first item
	return f.Cluster, f.FromLarder
}

// Names lists the files for a message.
func (files RedisFiles) Names() string { return strings.Join(files.paths, ", ") }

// SetAside renames the files, so that a job which copies them fails instead of saving stale data. Current gets the suffix
// .imported if imported is set, and all others get .ignored. It overwrites nothing, and leaves the files of a running Redis alone.
func (files RedisFiles) SetAside(imported bool) (renamed []string, err error) {
	if files.State == InUse {
		return nil, nil
	}
	for _, path := range files.paths {
		suffix := ".ignored"
		if imported && path == files.Current {
			suffix = ".imported"
		}
		target := unusedPath(path + suffix)
		if e := os.Rename(path, target); e != nil {
			err = errors.Join(err, e)
			continue
		}
		renamed = append(renamed, filepath.Base(target))
		err = errors.Join(err, config.SyncFolder(filepath.Dir(path)))
	}
	return renamed, err
}

// unusedPath returns path, with a number appended if it exists.
func unusedPath(path string) string {
	candidate := path
	for n := 2; ; n++ {
		if _, err := os.Lstat(candidate); err != nil {
			return candidate
		}
		candidate = fmt.Sprintf("%s-%d", path, n)
	}
}
