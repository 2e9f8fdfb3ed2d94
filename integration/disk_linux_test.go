package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Writes until the disk is full. The server may then reject writes or exit, but it must restart with all acknowledged writes once there is
// space.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("larder-test", disk, "tmpfs", 0, "size=24m"); err != nil {
		if os.Getenv("CI") != "true" {
			t.Skipf("no small disk can be mounted: %v", err)
		}
		t.Logf("cannot mount a small disk (%v); using a file size limit instead", err)
		s := newLarder(t, disk, "--checkpoint-log-bytes", "1mb")
		boundFiles(s, 900)
		fillUp(t, s, func() { s.program, s.args = larderProgram, newLarder(t, disk).args })
		return
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := newLarder(t, disk, "--checkpoint-log-bytes", "1mb")
	fillUp(t, s, func() {
		if err := syscall.Mount("larder-test", disk, "tmpfs", syscall.MS_REMOUNT, "size=512m"); err != nil {
			t.Fatal(err)
		}
	})
}

// A server with an eviction policy never rejects a write for lack of disk space.
func TestCacheOnASmallDisk(t *testing.T) {
	long.Test(t, "fills a disk")
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("larder-test", disk, "tmpfs", 0, "size=64m"); err != nil {
		t.Skipf("no small disk can be mounted: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := startLarderIn(t, disk, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru", "--appendfsync", "everysec")
	conn := connect(t, s)
	value := make([]byte, 10_000)
	random := rand.NewChaCha8([32]byte{})
	for i := range 10_000 { // 100 MB
		_, _ = random.Read(value)
		conn.want(t, "+OK\r\n", "SET", fmt.Sprint("key:", i), string(value))
	}
	if info := conn.do(t, "INFO", "stats"); strings.Contains(info, "\nevicted_keys:0\r") {
		t.Errorf("nothing was evicted: %s", info)
	}
}

// Starts new servers on disks of increasing size, until one is large enough. Whichever write found the disk full, the next start must
// succeed once there is space.
func TestFullDiskAtTheFirstStart(t *testing.T) {
	long.Test(t, "starts a process for each disk size")
	t.Parallel()
	const log, maxPages = 1 << 20, 200
	for pages := 0; pages < maxPages; pages++ {
		disk := t.TempDir()
		if err := syscall.Mount("larder-test", disk, "tmpfs", 0, fmt.Sprintf("size=%d", log+pages*os.Getpagesize())); err != nil {
			t.Skipf("no small disk can be mounted: %v", err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
		s := newLarder(t, disk, "--cluster-port", "-1", "--admin-port", "-1")
		s.port = freePort(t)
		s.process = startProcess(t, s.command())
		sufficed := s.await(s.port) == nil
		if sufficed {
			conn := connect(t, s)
			sufficed = conn.do(t, "SET", "first", "x") == "+OK\r\n"
		}
		s.kill()
		if err := syscall.Mount("larder-test", disk, "tmpfs", syscall.MS_REMOUNT, "size=64m"); err != nil {
			t.Fatal(err)
		}
		s.start()
		conn := connect(t, s)
		if sufficed {
			conn.want(t, bulk("x"), "GET", "first")
		}
		conn.want(t, "+OK\r\n", "SET", "next", "x")
		s.kill()
		if sufficed {
			t.Logf("%d pages suffice", pages)
			return
		}
	}
	t.Fatalf("%d pages do not suffice", maxPages)
}

// On a full disk, a server can restart repeatedly, serves reads and rejects writes. It accepts writes again automatically once there is
// space.
func TestStartsOnAFullDisk(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("larder-test", disk, "tmpfs", 0, "size=48m"); err != nil {
		t.Skipf("no small disk can be mounted: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := startLarderIn(t, filepath.Join(disk, "data"))
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "kept", "value")
	other, err := os.Create(filepath.Join(disk, "other"))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	block := make([]byte, 4096)
	for err == nil {
		_, err = other.Write(block)
	}
	full := func(want string) func() bool {
		return func() bool {
			_, _ = other.Write(block) // takes any space that was freed temporarily
			return strings.Contains(conn.do(t, "INFO", "persistence"), "larder_disk_full:"+want+"\r\n")
		}
	}
	for range 6 {
		s.terminate()
		s.restart()
		conn = connect(t, s)
		eventually(t, "the server reports a full disk", full("1"))
		conn.want(t, bulk("value"), "GET", "kept")
		if reply := conn.do(t, "SET", "new", "x"); !strings.HasPrefix(reply, "-MISCONF ") {
			t.Errorf("SET on a full disk returned %q, want MISCONF", reply)
		}
	}
	if err := other.Truncate(0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "writes are accepted again", func() bool { return conn.do(t, "SET", "new", "x") == "+OK\r\n" })
}
