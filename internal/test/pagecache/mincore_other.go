//go:build !linux

package pagecache

import (
	"errors"
	"unsafe"
)

func mincore(unsafe.Pointer, int, []byte) error { return errors.ErrUnsupported }
