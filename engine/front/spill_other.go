//go:build !linux

package front

import (
	"errors"
	"os"
)

func allocateFile(f *os.File, offset, n int64) error { return writeZeros(f, offset, n) }

func mappedFileBytes() int64 { return 0 }

func punchHole(*os.File, int64, int64) error { return errors.ErrUnsupported }

func openPagemap() (*os.File, error) { return nil, errors.ErrUnsupported }

func mayCopyOnWrite(*os.File) bool { return false }
