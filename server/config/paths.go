package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// resolvePath makes a path absolute. A relative path is resolved against the current value of dir, as in redis-server, which
// changes directory as soon as it reads that line. If the file is not there, the working directory at startup is tried.
func (l *loader) resolvePath(path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	inDir := filepath.Join(l.values.Dir, path)
	if inStartDir := filepath.Join(l.startDir, path); !exists(inDir) && exists(inStartDir) {
		return inStartDir
	}
	return inDir
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// globEscaper escapes the glob metacharacters in a path.
var globEscaper = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`)

// glob lists the files that match a pattern, searching the same directories as resolvePath.
func (l *loader) glob(pattern string) ([]string, error) {
	if filepath.IsAbs(pattern) {
		return filepath.Glob(pattern)
	}
	paths, err := filepath.Glob(filepath.Join(globEscaper.Replace(l.values.Dir), pattern))
	if len(paths) == 0 && err == nil {
		paths, err = filepath.Glob(filepath.Join(globEscaper.Replace(l.startDir), pattern))
	}
	return paths, err
}

// resolveFilePaths makes the paths of aclfile and the tls-* and jwt-* directives absolute if their files are found only in the working
// directory at startup. Other relative paths are resolved against dir when they are used.
func (l *loader) resolveFilePaths() {
	t, j := &l.values.TLS, &l.values.JWT
	for _, path := range []*string{&l.values.ACLFile, &t.CertFile, &t.KeyFile, &t.ClientCertFile, &t.ClientKeyFile, &t.CACertFile, &t.CACertDir,
		&j.Keys, &j.KeysCAFile, &j.KeysTokenFile} {
		if *path == "" || filepath.IsAbs(*path) {
			continue
		}
		if found := l.resolvePath(*path); found != filepath.Join(l.values.Dir, *path) {
			*path = found
		}
	}
}

// CheckDir fails if a configuration file names a data directory that does not exist. Its volume may not be mounted, and a new
// directory would serve an empty database. A node that can only join a cluster is exempt, because it gets its data from there.
func (c *Config) CheckDir() error {
	v := c.Load()
	onlyJoins := v.Cluster.Join != "" && v.Cluster.Expect == 0 && v.Backup.Founding() == ""
	if !c.isDirFromFile || onlyJoins {
		return nil
	}
	if _, err := os.Stat(v.Dir); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("the configuration's dir does not exist: mount its volume, or for a new database run mkdir -p %s", Quote(v.Dir))
}
