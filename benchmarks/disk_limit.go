package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// limitIOPS limits the reads of the running server per second, and separately its writes. 0 lifts the limit. With cgroup v1, the kernel
// does not count the writes that it flushes from the page cache in the background.
func (d *diskServer) limitIOPS(limit int) error {
	device, err := diskOf(d.server.dir)
	if err != nil {
		return err
	}
	group := d.cgroup
	if !group.v2 { // each controller has its own groups
		if group, err = d.joinIOCgroup(); err != nil {
			return err
		}
	}
	for file, value := range iopsLimits(group.v2, device, limit) {
		if err := group.set(file, value); err != nil {
			return err
		}
	}
	return nil
}

// joinIOCgroup moves the process to the server's group of the blkio controller, which it creates if necessary.
func (d *diskServer) joinIOCgroup() (_ *controlGroup, err error) {
	if d.ioCgroup == nil {
		if d.ioCgroup, err = newCgroup("blkio", "io"); err != nil {
			return nil, err
		}
	}
	return d.ioCgroup, d.ioCgroup.set("cgroup.procs", strconv.Itoa(d.server.cmd.Process.Pid))
}

// iopsLimits returns the contents of the files that limit the reads and the writes of a device. A limit of 0 means none.
func iopsLimits(v2 bool, device string, limit int) map[string]string {
	value := strconv.Itoa(limit)
	if !v2 {
		line := device + " " + value
		return map[string]string{"blkio.throttle.read_iops_device": line, "blkio.throttle.write_iops_device": line}
	}
	if limit == 0 {
		value = "max"
	}
	return map[string]string{"io.max": fmt.Sprintf("%s riops=%s wiops=%s", device, value, value)}
}

// diskOf returns the disk that holds a directory, as "major:minor". Limits do not apply to partitions.
func diskOf(dir string) (string, error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return "", err
	}
	number := uint64(stat.Dev)
	device, err := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(number), unix.Minor(number)))
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(device, "partition")); err == nil {
		device = filepath.Dir(device)
	}
	text, err := os.ReadFile(filepath.Join(device, "dev"))
	return strings.TrimSpace(string(text)), err
}
