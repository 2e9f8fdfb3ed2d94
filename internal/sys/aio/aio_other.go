//go:build !linux

package aio

import "errors"

type kernelQueue struct{}

// NewFile is supported only on Linux.
func NewFile(uintptr) (File, error) { return File{}, errors.ErrUnsupported }

func (q *Queue) open() error { return errors.ErrUnsupported }

// Submit is supported only on Linux.
func (q *Queue) Submit() {}

// Wait is supported only on Linux.
func (q *Queue) Wait() {}

// SyncData is supported only on Linux.
func SyncData(uintptr) error { return ErrNotStarted }
