//go:build !linux

package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// allocateSegment fails, so the log fills its segments with zeros.
func allocateSegment(vfs.File, int64, int64) error { return errors.ErrUnsupported }
