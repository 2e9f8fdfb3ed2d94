package startup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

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

	paths []string
}

// FindRedisFiles looks for the files that dbfilename, appenddirname, appendfilename and cluster-config-file name.
func FindRedisFiles(v *config.Values) (files RedisFiles) {
	files.ClusterPeer = findClusterPeer(v)
	var dump, aof string
	if path := filepath.Join(v.Dir, v.RedisFiles.RDB); hasContent(path) {
		dump, files.paths = path, append(files.paths, path)
	}
	if path := filepath.Join(v.Dir, v.RedisFiles.AOF); hasContent(path) { // before Redis 7.0
		aof, files.paths = path, append(files.paths, path)
	}
	if path := filepath.Join(v.Dir, v.RedisFiles.AOFDir); path != filepath.Clean(v.Dir) && hasManifest(path) {
		aof, files.paths = path, append(files.paths, path)
	}
	switch {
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

func hasContent(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

func hasManifest(dir string) bool {
	entries, _ := os.ReadDir(dir) // it usually does not exist
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".manifest") })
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

// AreOld returns Facts.FilesAreOld. imported is the result of Versions at the node's import, if it has had one.
func (files RedisFiles) AreOld(imported []string) bool {
	mayBeNewer := func(path string) bool { return !slices.Contains(imported, versionOf(path)) && !isExport(path) }
	return files.State != InUse && !slices.ContainsFunc(files.regularFiles(), mayBeNewer)
}

// isExport reports whether a file is an RDB file that Larder has written.
func isExport(path string) bool {
	in, err := os.Open(path)
	if err != nil {
		return false
	}
	defer in.Close()
	f, err := rdb.NewFile(in)
	if err != nil {
		return false
	}
	_, _ = f.Next() // the auxiliary fields precede the first item
	return f.FromLarder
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
