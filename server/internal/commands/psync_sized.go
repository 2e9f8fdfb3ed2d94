package commands

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

var errNoRoomForSnapshot = errors.New("the replica has not sent REPLCONF capa eof, so its snapshot needs a temporary file, " +
	"which would take more than half of the disk's free space")

// sizedSnapshot collects an RDB file on disk for a replica that needs its length in advance. Meanwhile the replica gets a
// newline every second, as from Redis.
type sizedSnapshot struct {
	replica   io.Writer
	dir       string
	file      *os.File
	size      int64
	checkedAt time.Time
	maxSize   int64 // as of checkedAt
}

func newSizedSnapshot(replica io.Writer, dir string) (*sizedSnapshot, error) {
	file, err := fsutil.CreateUnlinked(dir, "snapshot-*.tmp")
	return &sizedSnapshot{replica: replica, dir: dir, file: file}, err
}

// Write implements io.Writer.
func (s *sizedSnapshot) Write(b []byte) (int, error) {
	if time.Since(s.checkedAt) >= replicaTick {
		usage, err := vfs.Default.GetDiskUsage(s.dir)
		if err == nil && s.size > 0 {
			_, err = io.WriteString(s.replica, "\n")
		}
		if err != nil {
			return 0, err
		}
		s.checkedAt, s.maxSize = time.Now(), (int64(usage.AvailBytes)+s.size)/2
	}
	if s.size += int64(len(b)); s.size > s.maxSize {
		return 0, errNoRoomForSnapshot
	}
	return s.file.Write(b)
}

// send sends the length and the contents of the complete file.
func (s *sizedSnapshot) send() error {
	_, err := fmt.Fprintf(s.replica, "$%d\r\n", s.size)
	if err == nil {
		_, err = io.Copy(s.replica, io.NewSectionReader(s.file, 0, s.size))
	}
	return err
}
