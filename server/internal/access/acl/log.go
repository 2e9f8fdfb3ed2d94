package acl

import (
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/lock"
)

// Log records denials for ACL LOG. Matching denials within a minute are merged into one entry.
type Log struct {
	mu struct {
		lock.Leaf
		entries []Entry // oldest first
		nextID  int64   // ID of the next entry
	}
}

// Entry describes a denial, or several merged ones.
type Entry struct {
	ID      int64 // starts at 0
	Count   int64
	Reason  string // "command", "key", "channel", "database", "auth" or "tls-cert"
	Context string // "toplevel", "multi" or "lua"
	Object  string // the command, key or channel
	User    string
	Client  string // in the format of CLIENT LIST
	At      time.Time
	Created time.Time // time of the first merged denial
}

const (
	mergeWindow = time.Minute
	// maxMergeCandidates is the number of recent entries that a new denial may be merged with.
	maxMergeCandidates = 10
	// maxFieldLen is the length in bytes to which an entry's Object, User and Client are truncated.
	maxFieldLen = 1 << 10
	// maxEntries bounds the log regardless of acllog-max-len.
	maxEntries = 1 << 16
)

// Reason returns the Entry.Reason for a denial.
func Reason(d rights.Denial) string {
	return [...]string{rights.DeniedCommand: "command", rights.DeniedKey: "key", rights.DeniedLogin: "auth", rights.DeniedChannel: "channel",
		rights.DeniedDatabase: "database"}[d]
}

// Add records a denial, and trims the log to the given number of entries.
func (l *Log) Add(e Entry, limit int64) {
	for _, text := range []*string{&e.Object, &e.User, &e.Client} { // client-supplied, so of any length
		*text = strings.Clone((*text)[:min(len(*text), maxFieldLen)])
	}
	e.Count, e.Created = 1, e.At
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = l.mu.nextID
	list := l.mu.entries
	for i := len(list) - 1; i >= max(0, len(list)-maxMergeCandidates); i-- {
		if list[i].canMerge(&e) {
			e.Count, e.ID, e.Created = list[i].Count+1, list[i].ID, list[i].Created
			list = slices.Delete(list, i, i+1)
			break
		}
	}
	if e.ID == l.mu.nextID {
		l.mu.nextID++
	}
	list = append(list, e)
	if excess := len(list) - int(max(0, min(limit, maxEntries))); excess > 0 {
		clear(list[:excess])
		list = list[excess:]
	}
	l.mu.entries = list
}

// canMerge reports whether two denials are of the same kind, object and user, and at most mergeWindow apart.
func (e *Entry) canMerge(other *Entry) bool {
	return e.Reason == other.Reason && e.Context == other.Context && e.Object == other.Object && e.User == other.User &&
		other.At.Sub(e.At).Abs() <= mergeWindow
}

// List returns up to the given number of entries, newest first.
func (l *Log) List(limit int64) []Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.mu.entries
	list = slices.Clone(list[len(list)-int(max(0, min(limit, int64(len(list))))):])
	slices.Reverse(list)
	return list
}

// Reset removes all entries.
func (l *Log) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries = nil
}
