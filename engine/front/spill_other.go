//go:build !linux

package front

import "os"

func allocateFile(f *os.File, offset, n int64) error { return writeZeros(f, offset, n) }

func mappedFileBytes() int64 { return 0 }
