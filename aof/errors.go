package aof

import (
	"errors"
	"fmt"
	"syscall"
)

var (
	// ErrDamaged is wrapped by every error that reports damage; see DamageError.
	ErrDamaged = errors.New("the log is damaged")
	// ErrDead is returned by every call after a write or a sync has failed.
	ErrDead = errors.New("the log has failed and accepts no more entries")
	// ErrClosed is returned by every call after Close.
	ErrClosed = errors.New("the log is closed")
	// ErrNotContiguous is returned for entries that do not directly follow the shard's last entry, and for an attempt
	// to delete a range in the middle of the log.
	ErrNotContiguous = errors.New("the log would have a gap")
	// ErrTooLarge is returned for an entry above MaxEntrySize.
	ErrTooLarge = errors.New("the entry is too large for the log")
)

// IsNoSpace reports whether err means that the disk is full or a user, group or project quota is exhausted.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// DamageError describes the location of synced data that is corrupt or missing.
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
