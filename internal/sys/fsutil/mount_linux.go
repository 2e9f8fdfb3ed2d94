package fsutil

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// MountID identifies the mounted instance of an open file's file system within one boot, or returns 0 if it cannot. The ID
// lasts as long as the file system's page cache: all bind mounts and containers see the same one, and it changes when the
// volume is unmounted everywhere and mounted again.
//
// It is the inode number of the directory that the kernel creates in sysfs for the instance. Those numbers increase.
func MountID(fd uintptr) uint64 {
	var stat unix.Stat_t
	if dir := sysfsDir(int(fd)); dir == "" || unix.Stat(dir, &stat) != nil {
		return 0
	}
	return stat.Ino
}

// sysfsDir returns the directory in sysfs that would belong to an open file's file system, or "".
func sysfsDir(fd int) string {
	var file unix.Stat_t
	var system unix.Statfs_t
	if unix.Fstat(fd, &file) != nil || unix.Fstatfs(fd, &system) != nil {
		return ""
	}
	device := fmt.Sprintf("%d:%d", unix.Major(uint64(file.Dev)), unix.Minor(uint64(file.Dev)))
	switch uint32(system.Type) {
	case unix.EXT4_SUPER_MAGIC:
		return deviceDir("/sys/fs/ext4", device)
	case unix.XFS_SUPER_MAGIC:
		return deviceDir("/sys/fs/xfs", device)
	case unix.BTRFS_SUPER_MAGIC:
		return btrfsDir(fd)
	}
	return "/sys/class/bdi/" + device // NFS and FUSE register one for each instance
}

// deviceDir returns the subdirectory of parent that is named after the block device MAJOR:MINOR, or "". It avoids
// /sys/dev/block, which some container runtimes hide.
func deviceDir(parent, device string) string {
	entries, _ := os.ReadDir(parent) // sysfs may not be mounted
	for _, entry := range entries {
		number, err := os.ReadFile(filepath.Join("/sys/class/block", entry.Name(), "dev"))
		if err == nil && strings.TrimSpace(string(number)) == device {
			return filepath.Join(parent, entry.Name())
		}
	}
	return ""
}

// btrfsDir implements sysfsDir for Btrfs, which names the directory after its UUID.
func btrfsDir(fd int) string {
	const request = 0x8400941f // BTRFS_IOC_FS_INFO, which needs no privileges
	var info [1024]byte
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(unsafe.Pointer(&info))); errno != 0 {
		return ""
	}
	id := info[16:32]
	return fmt.Sprintf("/sys/fs/btrfs/%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
