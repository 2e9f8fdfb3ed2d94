package psync

import (
	"errors"
	"strings"
)

// ErrForbidden is wrapped by errors for sources that are reachable but do not allow replication.
var ErrForbidden = errors.New("the source does not allow replication")

// forbiddenPhrases lists lowercase phrases with which servers and hosted services reject a command that they do not offer.
var forbiddenPhrases = []string{
	"unknown command", "unsupported command", "disallowed", "not available", "not supported", "not support", "not allowed", "noperm",
}

// isForbidden reports whether an error reply to PSYNC means that replication is permanently disallowed.
func isForbidden(refused Refused) bool {
	text := strings.ToLower(string(refused))
	for _, phrase := range forbiddenPhrases {
		if strings.Contains(text, phrase) {
			return true
		}
	}
	return false
}
