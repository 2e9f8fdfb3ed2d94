package aof

import (
	"errors"
	"fmt"
	"syscall"
)

var (
	// ErrDamaged is what every report of damage wraps; see DamageError.
	ErrDamaged = errors.New("the log is damaged")
	// ErrDead is returned by every call after a write or a sync has failed.
	ErrDead = errors.New("the log has failed and accepts no more entries")
	// ErrClosed is returned by every call after Close.
	ErrClosed = errors.New("the log is closed")
	// ErrNotContiguous is returned for entries that do not follow the shard's last one, and for the
	// deletion of a range inside the log.
	ErrNotContiguous = errors.New("the log would have a gap")
	// ErrTooLarge is returned for an entry above MaxEntrySize.
	ErrTooLarge = errors.New("the entry is too large for the log")
)

// IsNoSpace returns whether a write failed because the disk is full, or the quota of the user, group or project is used up.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// DamageError says where the log's files contradict what was once synced.
type DamageError struct {
	Path   string
	Offset int64 // bytes from the start of the file
	Detail string
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%s is damaged at offset %d: %s; run `larder aof check` on the directory for a full report",
		e.Path, e.Offset, e.Detail)
}

// Unwrap makes errors.Is(err, ErrDamaged) true.
func (e *DamageError) Unwrap() error { return ErrDamaged }
