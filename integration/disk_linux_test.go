package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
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
		limitFileSize(s, 900)
		fillDiskAndRecover(t, s, func() { s.Wrapper = nil })
		return
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := newLarder(t, disk, "--checkpoint-log-bytes", "1mb")
	fillDiskAndRecover(t, s, func() {
		if err := syscall.Mount("larder-test", disk, "tmpfs", syscall.MS_REMOUNT, "size=512m"); err != nil {
			t.Fatal(err)
		}
	})
}

// A server with an eviction policy never rejects a write for lack of disk space.
func TestCacheOnASmallDisk(t *testing.T) {
	long.Test(t, "fills a disk")
	t.Parallel()
	disk := smallDisk(t, "64m")
	s := startLarderIn(t, disk, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru", "--appendfsync", "everysec")
	conn := connect(t, s)
	value := make([]byte, 10_000)
	random := rand.NewChaCha8([32]byte{})
	for i := range 10_000 { // 100 MB
		_, _ = random.Read(value)
		conn.want(t, "+OK\r\n", "SET", fmt.Sprint("key:", i), string(value))
	}
	if info := conn.do(t, "INFO", "stats"); strings.Contains(info, "\nevicted_keys:0\r") {
		t.Errorf("got evicted_keys:0, want evictions:\n%s", info)
	}
}

// Starts new servers on disks of increasing size, until one is large enough. Whichever write found the disk full, the next start must
// succeed once there is space.
func TestFullDiskAtTheFirstStart(t *testing.T) {
	long.Test(t, "starts a process for each disk size")
	t.Parallel()
	const maxPages = 500
	for pages := 1; pages < maxPages; pages++ {
		disk := smallDisk(t, strconv.Itoa(pages*os.Getpagesize()))
		s := newLarder(t, disk, "--cluster-port", "-1", "--admin-port", "-1")
		s.Launch()
		fits := s.AwaitReady() == nil
		if fits {
			conn := connect(t, s)
			fits = conn.do(t, "SET", "first", "x") == "+OK\r\n"
		}
		s.Kill()
		if err := syscall.Mount("larder-test", disk, "tmpfs", syscall.MS_REMOUNT, "size=64m"); err != nil {
			t.Fatal(err)
		}
		s.Start()
		conn := connect(t, s)
		if fits {
			conn.want(t, bulk("x"), "GET", "first")
		}
		conn.want(t, "+OK\r\n", "SET", "next", "x")
		s.Kill()
		if fits {
			t.Logf("the server fits into %d pages", pages)
			return
		}
	}
	t.Fatalf("the server does not fit into %d pages", maxPages)
}

// On a full disk, a server can restart repeatedly, serves reads and rejects writes. It accepts writes again automatically once there is
// space.
func TestStartsOnAFullDisk(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "48m")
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
		s.Terminate()
		s.Start()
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
