// Package scratch holds the temporary data of a command in bounded memory. Data beyond the bound goes to files that have no name and are
// never synced: the system reclaims them when they are closed or the process ends, and a replay of the command creates them again.
//
// The contents and the order of a List, an Array or a Set never depend on the bound, so Apply may use them. If a file cannot be created or written,
// as on a full disk, the data stays in memory: a committed entry must not fail on one replica only.
package scratch

import (
	"fmt"
	"io"
	"os"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// Space specifies where temporary data goes. The zero value keeps all data in memory.
type Space struct {
	Dir       string // directory of the files; "": none are created
	MaxMemory int    // bytes that one List, Array or Set keeps in memory
	Owner     *Owner // required if Dir is set
}

// Owner tracks the files of one command, and its errors.
type Owner struct {
	Fail   func(error) // is called if a file cannot be read; the command's result is then incomplete
	Pauser Pauser      // may be nil
	files  []*os.File
}

// Pauser lets a command admit readers while it works on its lists.
type Pauser interface {
	// SafePoint is called regularly while a list is read.
	SafePoint()
	// Pause and Resume surround long work that uses only a list.
	Pause()
	Resume()
}

const (
	// bytesPerSafePoint is the size of the records, with their overhead, between two safe points.
	bytesPerSafePoint = 4 << 10
	// minUnlatchedBytes is the size from which work on a list is long.
	minUnlatchedBytes = 256 << 10
)

// unlatched calls work, which processes the given number of bytes.
func (s Space) unlatched(bytes int, work func()) {
	if bytes >= minUnlatchedBytes && s.Owner != nil && s.Owner.Pauser != nil {
		s.Owner.Pauser.Pause()
		defer s.Owner.Pauser.Resume()
	}
	work()
}

// Close closes all files. The lists, arrays and sets that had any are invalid afterwards.
func (o *Owner) Close() {
	if len(o.files) > 0 && o.Pauser != nil { // freeing the pages of a large file takes long
		o.Pauser.Pause()
		defer o.Pauser.Resume()
	}
	for _, f := range o.files {
		_ = f.Close() // the contents are no longer needed
	}
	o.files = nil
}

func (s Space) exceeds(size int) bool { return s.Dir != "" && size > s.MaxMemory }

func (s Space) fail(err error) {
	s.Owner.Fail(fmt.Errorf("read a temporary file in %s: %w", s.Dir, err))
}

// create returns a new file, or nil if none can be created.
func (s Space) create() *os.File {
	f, err := Create(s.Dir)
	if err != nil {
		return nil
	}
	s.Owner.files = append(s.Owner.files, f)
	return f
}

// Create returns an empty file without a name in the file system of dir.
func Create(dir string) (*os.File, error) { return fsutil.CreateUnlinked(dir, "scratch-*.tmp") }

// tape is an append-only sequence of bytes: a file, followed in memory by the bytes that could not be written to the file.
type tape struct {
	file     *os.File // nil: it could not be created
	fileSize int64
	tail     []byte
}

func (s Space) newTape() *tape { return &tape{file: s.create()} }

func (t *tape) size() int64 { return t.fileSize + int64(len(t.tail)) }

// Write implements io.Writer. It never fails.
func (t *tape) Write(p []byte) (int, error) {
	n := 0
	if t.file != nil && len(t.tail) == 0 {
		n, _ = t.file.WriteAt(p, t.fileSize)
		t.fileSize += int64(n)
	}
	t.tail = append(t.tail, p[n:]...)
	return len(p), nil
}

// ReadAt implements io.ReaderAt.
func (t *tape) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < t.fileSize {
		if n, err = t.file.ReadAt(p[:min(int64(len(p)), t.fileSize-offset)], offset); err != nil {
			return n, err
		}
	}
	if n < len(p) {
		n += copy(p[n:], t.tail[min(offset+int64(n)-t.fileSize, int64(len(t.tail))):])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (t *tape) close() {
	if t != nil && t.file != nil {
		_ = t.file.Close() // the contents are no longer needed
	}
}
