package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// The limits of the throttled device, which are those of a small network volume.
const (
	throttledWrites = 3000 // per second
	throttledBytes  = 125_000_000
)

const loopImageSize = 4 << 30

// loopDevice is an ext4 file system in an image file. Only the processes of its cgroup are throttled.
type loopDevice struct {
	path   string // empty until it is attached
	dir    string // the mount point; empty until it is mounted
	cgroup *controlGroup
}

// open mounts an image below parent, and first creates the image if it does not exist. The caller calls close, also after an error.
func (d *loopDevice) open(image, parent string) (err error) {
	if _, err := os.Stat(image); errors.Is(err, fs.ErrNotExist) {
		// Otherwise the kernel would initialize the file system during the measurement.
		if _, err := runTool("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image, fmt.Sprint(loopImageSize>>10, "k")); err != nil {
			return err
		}
	}
	if d.path, err = runTool("losetup", "--find", "--show", image); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, "volume-")
	if err != nil {
		return err
	}
	if _, err := runTool("mount", d.path, dir); err != nil {
		return err
	}
	d.dir = dir
	number, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(d.path), "dev"))
	if err != nil {
		return err
	}
	d.cgroup, err = newWriteCgroup(strings.TrimSpace(string(number)), throttledWrites, throttledBytes)
	return err
}

// close releases the device, whose users must have exited.
func (d *loopDevice) close() error {
	var unmountErr, detachErr error
	if d.dir != "" {
		_, unmountErr = runTool("umount", d.dir)
	}
	if d.path != "" {
		_, detachErr = runTool("losetup", "--detach", d.path)
	}
	return errors.Join(unmountErr, detachErr, d.cgroup.remove())
}

// runTool runs a program, and returns its output. It ignores the end of the benchmark, after which devices must still be released.
func runTool(name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// withSlowSyncs returns a command line that executes args with a delay before each sync. strace stops only those system calls, and
// runs as a grandchild, so that the process keeps its ID.
func withSlowSyncs(delay time.Duration, args []string) []string {
	if delay == 0 {
		return args
	}
	return append([]string{"strace", "-D", "-f", "-qq", "-o", os.DevNull, "--seccomp-bpf", "-e", "trace=fsync,fdatasync", "-e", "signal=none",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", delay.Microseconds())}, args...)
}
