package startup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// RedisFiles are the files of redis-server in a data directory.
type RedisFiles struct {
	State Files
	// Current is the path of the file or the directory that has Redis's data, if State is Loadable.
	Current string

	paths []string
}

// FindRedisFiles looks for the files that dbfilename, appenddirname and appendfilename name.
func FindRedisFiles(v *config.Values) (files RedisFiles) {
	var rdb, aof string
	if path := filepath.Join(v.Dir, v.Text("dbfilename")); hasContent(path) {
		rdb, files.paths = path, append(files.paths, path)
	}
	name := v.Text("appendfilename")
	if path := filepath.Join(v.Dir, name); hasContent(path) { // before Redis 7.0
		aof, files.paths = path, append(files.paths, path)
	}
	if path := filepath.Join(v.Dir, v.Text("appenddirname")); path != filepath.Clean(v.Dir) && hasManifest(path) {
		aof, files.paths = path, append(files.paths, path)
	}
	switch {
	case len(files.paths) == 0:
	case isRedisRunningIn(v.Dir):
		files.State = InUse
	case aof == "":
		files.State, files.Current = Loadable, rdb
	case v.AppendOnly && (v.HasAppendOnly || rdb == ""):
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

// isRedisRunningIn reports whether dir is the working directory of a Redis or a Valkey, which take no lock. It sees only the
// processes that /proc shows to this user. Larder itself can run under Redis's name.
func isRedisRunningIn(dir string) bool {
	own, err := os.Stat(dir)
	if err != nil {
		return false
	}
	processes, _ := os.ReadDir("/proc")
	for _, p := range processes {
		pid, err := strconv.Atoi(p.Name())
		if err != nil || pid == os.Getpid() || pid == os.Getppid() {
			continue
		}
		name, _ := os.ReadFile(filepath.Join("/proc", p.Name(), "comm")) // the process may have exited
		if !slices.Contains([]string{"redis-server\n", "valkey-server\n"}, string(name)) {
			continue
		}
		if theirs, err := os.Stat(filepath.Join("/proc", p.Name(), "cwd")); err == nil && os.SameFile(own, theirs) {
			return true
		}
	}
	return false
}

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
