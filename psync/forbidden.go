package psync

import (
	"errors"
	"strings"
)

// ErrForbidden is wrapped by errors for sources that are reachable but do not allow replication.
var ErrForbidden = errors.New("whoever runs the source lets nobody follow it")

// forbidding lists lowercase phrases with which servers and hosted services reject a command that they do not offer.
var forbidding = []string{
	"unknown command", "unsupported command", "disallowed", "not available", "not supported", "not support", "not allowed", "noperm",
}

// forbids reports whether an error reply to PSYNC means that replication is permanently disallowed.
func forbids(refused Refused) bool {
	text := strings.ToLower(string(refused))
	for _, words := range forbidding {
		if strings.Contains(text, words) {
			return true
		}
	}
	return false
}
