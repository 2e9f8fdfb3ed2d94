//go:build !linux

package diskspace

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// AllocateSegment fails, so the log fills its segments with zeros.
func AllocateSegment(vfs.File, int64, int64) error { return errors.ErrUnsupported }
