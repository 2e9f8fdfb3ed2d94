package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A netDisk is ext4 on a loop device, whose image a child process serves from memory through FUSE.

const (
	netDiskSize = 8 << 30
	// maxDeviceRequest is the size up to which network volumes count a request as one operation.
	maxDeviceRequest = 256 << 10
	imageName        = "image"
	// imageDirVariable is the environment variable that makes this program serve an image in the given directory.
	imageDirVariable = "LARDER_BENCHMARKS_IMAGE_DIR"
)

// diskProfile describes the speed of a netDisk. The zero value has no limits.
type diskProfile struct {
	delayMicros    int // of each request; with the overhead of FUSE and of timers, a request takes about twice as long
	readsPerSecond int
}

var networkVolume = diskProfile{delayMicros: 700}

type netDisk struct {
	server   *exec.Cmd
	profiles io.WriteCloser
	confirms *bufio.Reader
	device   string // empty until it is attached
	dir      string // the mount point; empty until it is mounted
}

// open creates an empty file system without delays below parent. The caller calls close, also after an error.
func (d *netDisk) open(parent string) error {
	dir, err := os.MkdirTemp(parent, "netdisk-")
	if err != nil {
		return err
	}
	imageDir, volume := filepath.Join(dir, "fuse"), filepath.Join(dir, "volume")
	if err := errors.Join(os.Mkdir(imageDir, 0o700), os.Mkdir(volume, 0o700), d.startServer(imageDir)); err != nil {
		return err
	}
	if d.device, err = runTool("losetup", "--find", "--show", "--direct-io=on", filepath.Join(imageDir, imageName)); err != nil {
		return err
	}
	if err := os.WriteFile(d.sysFile("queue/read_ahead_kb"), []byte("128"), 0); err != nil {
		return err
	}
	if _, err := runTool("mkfs.ext4", "-q", "-N", "20000", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard", d.device); err != nil {
		return err
	}
	if _, err := runTool("mount", d.device, volume); err != nil {
		return err
	}
	d.dir = volume
	return nil
}

func (d *netDisk) startServer(imageDir string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(program)
	cmd.Env, cmd.Stderr = append(os.Environ(), imageDirVariable+"="+imageDir), os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // it must outlive an interrupt, so that the volume can be unmounted
	profiles, inErr := cmd.StdinPipe()
	confirms, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	d.server, d.profiles, d.confirms = cmd, profiles, bufio.NewReader(confirms)
	return d.setProfile(diskProfile{})
}

func (d *netDisk) setProfile(p diskProfile) error {
	if _, err := fmt.Fprintln(d.profiles, p.delayMicros, p.readsPerSecond); err != nil {
		return err
	}
	_, err := d.confirms.ReadString('\n')
	return err
}

func (d *netDisk) sysFile(name string) string {
	return filepath.Join("/sys/block", filepath.Base(d.device), name)
}

// diskCounts are the kernel's totals for a device.
type diskCounts struct {
	reads        int64
	readTime     time.Duration // the sum over all reads
	writtenBytes int64
}

func (d *netDisk) counts() (c diskCounts, err error) {
	text, err := os.ReadFile(d.sysFile("stat"))
	if err != nil {
		return c, err
	}
	var fields [7]int64 // see Documentation/block/stat.rst of Linux
	for i, word := range strings.Fields(string(text))[:len(fields)] {
		if fields[i], err = strconv.ParseInt(word, 10, 64); err != nil {
			return c, err
		}
	}
	return diskCounts{reads: fields[0], readTime: time.Duration(fields[3]) * time.Millisecond, writtenBytes: fields[6] * 512}, nil
}

// close releases the disk, whose users must have exited.
func (d *netDisk) close() error {
	if d.server == nil {
		return nil
	}
	errs := []error{d.setProfile(diskProfile{})}
	if d.dir != "" {
		_, err := runTool("umount", d.dir)
		errs = append(errs, err)
	}
	if d.device != "" {
		_, err := runTool("losetup", "--detach", d.device)
		errs = append(errs, err)
	}
	return errors.Join(append(errs, d.profiles.Close(), d.server.Wait())...)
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
