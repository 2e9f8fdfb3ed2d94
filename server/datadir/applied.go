package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
)

// appliedFile holds an AppliedFiles as JSON. Its copy has a checksum and is written first, so it prevails.
const (
	appliedFile     = "applied.json"
	appliedCopyFile = appliedFile + "-copy"
)

func isAppliedFile(name string) bool { return name == appliedFile || name == appliedCopyFile }

// AppliedFiles records what a node's configuration had when the node last applied it to the cluster. A nil map means that this is
// unknown, and an absent item that the configuration did not set it.
type AppliedFiles struct {
	// Users has digests of the declared users and passwords.
	Users map[string]string `json:"users"`
	// Directives has the declared values of the shared directives.
	Directives map[string]string `json:"directives"`
	// InForce has the cluster's values of the shared directives, which the node needs before it can read the metadata.
	InForce map[string]string `json:"in_force,omitempty"`
	// History is a copy of the metadata's, for the same reason.
	History metadata.FileHistory `json:"history,omitempty"`
	// DefaultUser is the cluster's line of the default user, for the same reason.
	DefaultUser []byte `json:"default_user,omitempty"`
}

const (
	// UsersItem is the key in AppliedFiles.Users for all users but the default one.
	UsersItem = "users"
	// UnknownDigest is recorded for the users of a node that has joined with a faulty aclfile. Its first usable file is only recorded too.
	UnknownDigest = "unknown"
)

// HasPassword reports whether the cluster's default user had a password.
func (f AppliedFiles) HasPassword() bool { return bytes.Contains(f.DefaultUser, []byte(" #")) }

// DeclaresUsers reports whether the configuration had other users than the default one. A single node that starts without them deletes them.
func (f AppliedFiles) DeclaresUsers() bool {
	return f.Users[UsersItem] != "" && f.Users[UsersItem] != UnknownDigest
}

// Applied is the record of one data directory. It is safe for concurrent use.
type Applied struct {
	dir string
	// files has the record, except while a goroutine uses it. Its maps are never modified in place.
	files chan AppliedFiles
	// needsSave is set while a file is damaged or outdated. It belongs to the goroutine that uses files.
	needsSave bool
}

func newApplied(dir string, files AppliedFiles, needsSave bool) *Applied {
	a := &Applied{dir: dir, files: make(chan AppliedFiles, 1), needsSave: needsSave}
	a.files <- files
	return a
}

// OpenApplied reads the record of a data directory, which need not exist yet. It fails if neither file of an existing record is
// readable: without one, the node would ignore changes of its configuration, such as a revoked password.
func OpenApplied(dir string) (*Applied, error) {
	path, copyPath := filepath.Join(dir, appliedFile), filepath.Join(dir, appliedCopyFile)
	text, err := os.ReadFile(path)
	content, _ := os.ReadFile(copyPath)
	var files AppliedFiles
	if copied := verifiedText(content); json.Unmarshal(copied, &files) == nil {
		return newApplied(dir, files, !bytes.Equal(text, copied)), nil
	}
	if isAbsent(path) && isAbsent(copyPath) {
		return newApplied(dir, AppliedFiles{}, false), nil
	}
	if err == nil {
		err = json.Unmarshal(text, &files)
	}
	if err != nil {
		return nil, fmt.Errorf("neither %s nor its copy is readable: %w. Repair their permissions. If they are damaged, run rm %s*, "+
			"and check the users and the shared directives after the start", path, err, path)
	}
	return newApplied(dir, files, true), nil
}

// isAbsent reports whether a file does not exist, or its directory is unusable, which others report.
func isAbsent(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)
}

// Load returns the record. The caller must not modify its maps.
func (a *Applied) Load() AppliedFiles {
	files := <-a.files
	a.files <- files
	return files
}

// Update lets change replace maps of the record, and saves the result if it differs. Load returns it even if that fails.
func (a *Applied) Update(change func(*AppliedFiles)) error {
	files := <-a.files
	defer func() { a.files <- files }()
	before, _ := json.Marshal(files) // cannot fail for maps of strings
	change(&files)
	after, _ := json.Marshal(files)
	if bytes.Equal(before, after) && !a.needsSave {
		return nil
	}
	err := config.ReplaceFile(filepath.Join(a.dir, appliedCopyFile), string(withChecksum(after)))
	if err == nil {
		err = config.ReplaceFile(filepath.Join(a.dir, appliedFile), string(after))
	}
	a.needsSave = err != nil
	return err
}

// MarkNothingApplied makes the next start apply all that the configuration sets. It is for a data directory that has the metadata of
// another cluster.
func MarkNothingApplied(dir string) error {
	return newApplied(dir, AppliedFiles{}, true).Update(func(f *AppliedFiles) {
		*f = AppliedFiles{Users: map[string]string{}, Directives: map[string]string{}}
	})
}
