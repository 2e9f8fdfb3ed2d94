package backup

import "errors"

// readResult is what an attempt to read an object has shown about it. A reader may work around an absent or a damaged object, because
// no restore can use it. An unreadable one may be intact, and may hold the latest data.
type readResult int

const (
	objectIntact     readResult = iota
	objectAbsent                // the listing lacks it too; see retryingBucket.get
	objectDamaged               // several reads have returned wrong content
	objectUnreadable            // the request has failed, or this process lacks the key or the release for it
)

// resultOf classifies the error of a read, or a Backup.Fault.
func resultOf(err error) readResult {
	switch {
	case err == nil, errors.Is(err, ErrEnded):
		return objectIntact
	case errors.Is(err, ErrNotFound), errors.Is(err, ErrUnfinished):
		return objectAbsent
	case errors.Is(err, ErrDamaged), errors.Is(err, ErrManifest), errors.Is(err, ErrMixedLog):
		return objectDamaged
	}
	return objectUnreadable
}

// isLost reports whether the object is known to be of no use.
func (r readResult) isLost() bool { return r == objectAbsent || r == objectDamaged }
