package uncached

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// badSectorFile fails the reads that include an offset.
type badSectorFile struct {
	vfs.File
	bad int64
	err error
}

func (f badSectorFile) ReadAt(p []byte, offset int64) (int, error) {
	if offset <= f.bad && f.bad < offset+int64(len(p)) {
		return 0, f.err
	}
	return len(p), nil
}

// readAllPages reads a file with a bad sector in page 20. It returns the pages whose reads have failed, and File.Err.
func readAllPages(cause error) (failed []int64, err error) {
	const pages = 40
	f := &File{file: badSectorFile{bad: 20 * alignment, err: cause}, size: pages * alignment, pace: func(int) error { return nil }}
	for page := range int64(pages) {
		if _, err := f.ReadAt(make([]byte, alignment), page*alignment); err != nil {
			failed = append(failed, page)
		}
	}
	return failed, f.Err()
}

func TestBadSectorDamagesOnlyItsPage(t *testing.T) {
	for _, cause := range fsutil.MediaErrors {
		if failed, err := readAllPages(cause); err != nil || !slices.Equal(failed, []int64{20}) {
			t.Errorf("%v: pages %v have failed, and Err is %v; want page 20 and nil", cause, failed, err)
		}
	}
}

func TestUnreachableDeviceIsNotDamage(t *testing.T) {
	for _, cause := range []error{syscall.ETIMEDOUT, syscall.ENOLINK, syscall.ENODEV, syscall.ENOMEM} {
		if _, err := readAllPages(cause); !errors.Is(err, cause) {
			t.Errorf("Err is %v, want %v", err, cause)
		}
	}
}
