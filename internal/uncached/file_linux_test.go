package uncached

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

func TestReadsLeaveThePageCacheAlone(t *testing.T) {
	path, content := filepath.Join(t.TempDir(), "file"), make([]byte, 3*windowSize+123)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // it never fails
	file, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Write(bytes.Clone(content)); errors.Join(err, file.Sync()) != nil {
		t.Fatal(err)
	}
	Drop(file, 0, int64(len(content)))
	mapped, err := unix.Mmap(int(file.Fd()), 0, len(content), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(mapped) }()
	before, paced := cachedPages(t, mapped), 0
	f, err := Open(vfs.Default, path, func(bytes int) error { paced += bytes; return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30))
	if err != nil || !bytes.Equal(got, content) || paced != len(content) {
		t.Errorf("read %d bytes and paced %d (%v), want the file's %d", len(got), paced, err, len(content))
	}
	if after := cachedPages(t, mapped); f.direct && after > before {
		t.Errorf("%d pages are cached after the reads, and %d before", after, before)
	}
}

func cachedPages(t *testing.T, mapped []byte) int {
	pages := make([]byte, len(mapped)/unix.Getpagesize()+1)
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		t.Fatal(errno)
	}
	return bytes.Count(pages, []byte{1})
}
