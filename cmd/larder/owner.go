package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// serverUserEnv is the environment variable with the UID:GID to switch to if the server is started as root. The
// container image sets it, because a directory that Docker creates for a volume belongs to root.
const serverUserEnv = "LARDER_USER"

// dropRoot makes the user in serverUserEnv the owner of the data directory, and re-executes the program as that user.
// It returns only if there is nothing to do, or with an error.
func dropRoot(args []string) error {
	text, ok := os.LookupEnv(serverUserEnv)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	user, group, _ := strings.Cut(text, ":")
	uid, err := strconv.ParseUint(user, 10, 31)
	gid, e := strconv.ParseUint(group, 10, 31)
	if err != nil || e != nil || uid == 0 {
		return fmt.Errorf("invalid %s %q: expected the UID:GID of a non-root user, such as 65532:65532", serverUserEnv, text)
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	if dir, ok := dataDir(args); ok {
		chownTree(dir, int(uid), int(gid))
	}
	for _, err := range []error{syscall.Setgroups([]int{int(gid)}), syscall.Setgid(int(gid)), syscall.Setuid(int(uid))} {
		if err != nil {
			return fmt.Errorf("cannot switch from root to user %s (%w): start the container with --user %s, and make that user the owner of the data directory", text, err, text)
		}
	}
	_ = os.Unsetenv(serverUserEnv) // cannot fail for a valid name
	return fmt.Errorf("restart as user %s: %w", text, syscall.Exec(program, os.Args, os.Environ()))
}

// dataDir returns the dir directive from the server's arguments and configuration files. ok is false if that directory is
// missing and must not be created.
func dataDir(args []string) (dir string, ok bool) {
	if c, _, err := config.Load(config.Options{Version: node.Version, Args: args, Environ: os.Environ()}); err == nil {
		return c.Load().Dir, c.CheckDir() == nil
	}
	return ".", true // the server reports the configuration error later
}

// chownTree creates a directory if necessary, and changes the owner of everything in it. It ignores errors: the server
// reports any file that it cannot open.
func chownTree(dir string, uid, gid int) {
	if full, err := filepath.Abs(dir); err != nil || full == "/" {
		return
	}
	_ = os.MkdirAll(dir, 0o750)
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		about, err := e.Info()
		if err != nil {
			return nil
		}
		if s, ok := about.Sys().(*syscall.Stat_t); ok && (int(s.Uid) != uid || int(s.Gid) != gid) {
			_ = os.Lchown(path, uid, gid)
		}
		return nil
	})
}
