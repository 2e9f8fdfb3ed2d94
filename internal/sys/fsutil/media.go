package fsutil

import (
	"errors"
	"slices"
)

// IsMediaError reports whether the error of a read means that the stored data is lost or corrupt. Other errors say
// nothing about the data.
func IsMediaError(err error) bool {
	return err != nil && slices.ContainsFunc(MediaErrors, func(media error) bool { return errors.Is(err, media) })
}
