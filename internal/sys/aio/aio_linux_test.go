package aio

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/test/pagecache"
)

// openRandomFile returns a queue, and a file of random bytes whose size is not aligned.
func openRandomFile(t *testing.T) (*Queue, *os.File, File, []byte) {
	content := make([]byte, 1<<20+77)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // it never fails
	path := filepath.Join(pagecache.DiskDir(t), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	f, err := NewFile(file.Fd())
	if err != nil {
		t.Skip(err)
	}
	q, err := Acquire()
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(q.Release)
	return q, file, f, content
}

func TestRoundsReturnTheRequestedRanges(t *testing.T) {
	q, _, f, content := openRandomFile(t)
	files := []File{f, {fd: f.fd, alignment: maxAlignment}}
	random := rand.New(rand.NewPCG(1, 2))
	for _, maxSize := range []int{1, 600, 9000, MaxReadSize} {
		var want [][]byte
		for size, offset := maxSize, len(content)-maxSize; ; size, offset = 1+random.IntN(maxSize), random.IntN(len(content)-maxSize) {
			if _, ok := q.Add(files[random.IntN(2)], int64(offset), size); !ok {
				break
			}
			want = append(want, content[offset:offset+size])
		}
		if len(want) == 0 {
			t.Fatalf("an empty queue refused a read of %d bytes", maxSize)
		}
		q.Submit()
		q.Wait()
		for i := range want {
			if got, err := q.Result(i); err != nil || !bytes.Equal(got, want[i]) {
				t.Fatalf("read %d of %d bytes returned %d other bytes, error %v", i, len(want[i]), len(got), err)
			}
		}
		q.Reset()
	}
}

func TestFailedAndShortReadsDoNotAffectOthers(t *testing.T) {
	q, _, f, content := openRandomFile(t)
	q.Add(f, 5, 10)
	q.Add(File{fd: 1 << 30, alignment: f.alignment}, 0, 10)
	q.Add(f, int64(len(content))-5, 10)
	q.Add(f, 2*int64(len(content)), 10)
	q.Add(f, 5, 10)
	q.Submit()
	q.Wait()
	for i, want := range []error{nil, syscall.EBADF, io.ErrUnexpectedEOF, io.ErrUnexpectedEOF, nil} {
		if got, err := q.Result(i); !errors.Is(err, want) || err == nil && !bytes.Equal(got, content[5:15]) {
			t.Errorf("read %d returned %x, %v; want error %v", i, got, err, want)
		}
	}
}

func TestFileMayBeClosedAndDeletedDuringARead(t *testing.T) {
	q, file, f, content := openRandomFile(t)
	q.Add(f, 1, MaxReadSize)
	q.Submit()
	if err := errors.Join(file.Close(), os.Remove(file.Name())); err != nil {
		t.Fatal(err)
	}
	q.Wait()
	if got, err := q.Result(0); err != nil || !bytes.Equal(got, content[1:1+MaxReadSize]) {
		t.Errorf("the read returned %d other bytes, error %v", len(got), err)
	}
}

func TestNumberOfQueuesIsLimited(t *testing.T) {
	for range MaxQueues + 1 {
		q, err := Acquire()
		if errors.Is(err, ErrBusy) {
			return
		} else if err != nil {
			t.Skip(err)
		}
		defer q.Release()
	}
	t.Errorf("acquired more than %d queues", MaxQueues)
}

func TestSyncDataWritesDirtyPages(t *testing.T) {
	file, err := os.Create(filepath.Join(pagecache.DiskDir(t), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Write(make([]byte, 1<<20)); err != nil {
		t.Fatal(err)
	}
	if err := SyncData(file.Fd()); errors.Is(err, ErrNotStarted) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(file.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skip(err) // before Linux 6.5
	}
	if stat.Dirty != 0 || stat.Writeback != 0 {
		t.Errorf("%d pages are dirty, and %d are being written", stat.Dirty, stat.Writeback)
	}
}

func TestSyncDataLeavesOtherFilesToTheCaller(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	if err := SyncData(w.Fd()); !errors.Is(err, ErrNotStarted) {
		t.Errorf("the sync of a pipe returned %v", err)
	}
}
