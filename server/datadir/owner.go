package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// KeepOwner gives root's files among the node's data to the owner of the data directory. An offline command calls it at its end,
// so that the server can open the files that it has created. It does nothing unless the process runs as root. A failure does not
// undo the command, so it is only reported to out, which may be nil.
func KeepOwner(dir string, out io.Writer) {
	info, err := os.Stat(dir)
	if os.Geteuid() != 0 || err != nil { // the command reports a missing directory
		return
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return
	}
	root, err := os.OpenRoot(dir) // the owner's symbolic links must not lead elsewhere
	if err == nil {
		err = errors.Join(chownData(root, int(owner.Uid), int(owner.Gid)), root.Close())
	}
	if err != nil && out != nil {
		_, _ = fmt.Fprintf(out, "Cannot keep the owner of the files (%v). Run chown -R %d:%d %s before you start the server.\n", err, owner.Uid, owner.Gid, dir)
	}
}

func chownData(root *os.Root, uid, gid int) error {
	return fs.WalkDir(root.FS(), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		if path == e.Name() && !IsData(path) && !isAppliedFile(path) {
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		info, err := root.Lstat(path)
		if err != nil {
			return err
		}
		if s, ok := info.Sys().(*syscall.Stat_t); ok && s.Uid == 0 {
			return root.Lchown(path, uid, gid)
		}
		return nil
	})
}
