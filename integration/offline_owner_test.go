package integration

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

func TestOfflineCommandsOfRootKeepTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const owner = 65532
	backups, dir := t.TempDir(), t.TempDir()
	source := startMembers(t, 1, "--backup-to", backups)[0]
	mustSet(t, source, "order", "paid")
	unrelated := filepath.Join(dir, "lost+found")
	if err := errors.Join(os.Chown(dir, owner, owner), os.Mkdir(unrelated, 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"backup", "now", "--addr", source.Addr()},
		{"restore", backups, "--dir", dir},
		{"repair", "--dir", dir},
		{"cluster", "recover", "--clone", "--dir", dir, "--accept-data-loss"},
	} {
		if out, err := exec.Command(larderProgram, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", args, err, out)
		}
		if err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil && (info.Sys().(*syscall.Stat_t).Uid == owner) == (path == unrelated) {
				t.Errorf("after %s, %s belongs to user %d", args, path, info.Sys().(*syscall.Stat_t).Uid)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
}
