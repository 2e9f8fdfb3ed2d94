package fsutil

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
)

func TestMountIDEndsWithTheLastMount(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("mounts loop devices, which needs root")
	}
	for _, kind := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			image, volume, container := filepath.Join(t.TempDir(), "image"), t.TempDir(), t.TempDir()
			run := func(fail func(string, ...any), args ...string) {
				t.Helper()
				if output, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
					fail("%v: %v: %s", args, err, output)
				}
			}
			runtime.LockOSThread() // the thread and its mounts end with the subtest
			if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
				t.Skip(err)
			}
			run(t.Skipf, "mount", "--make-rprivate", "/")
			run(t.Skipf, "truncate", "-s", "300M", image)
			run(t.Skipf, "mkfs."+kind, "-q", image)
			run(t.Skipf, "mount", "-o", "loop", image, volume)
			defer run(t.Errorf, "umount", volume)
			first := mountIDOf(t, volume)

			run(t.Fatalf, "mount", "--bind", volume, container)
			bound := mountIDOf(t, container)
			run(t.Fatalf, "umount", container)

			run(t.Fatalf, "umount", volume)
			run(t.Fatalf, "mount", "-o", "loop", image, volume)
			if second := mountIDOf(t, volume); first == 0 || bound != first || second == 0 || second == first {
				t.Errorf("the ID is %d, %d in a bind mount, and %d in a new mount; want only the last to differ", first, bound, second)
			}
		})
	}
}

func mountIDOf(t *testing.T, path string) uint64 {
	dir, err := os.Open(path)
	if err != nil {
		t.Error(err)
		return 0
	}
	defer dir.Close()
	return MountID(dir.Fd())
}
