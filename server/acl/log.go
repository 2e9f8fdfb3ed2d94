package acl

import (
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/lock"
)

// Log records denials for ACL LOG. Matching denials within a minute are merged into one entry.
type Log struct {
	mu struct {
		lock.Leaf
		entries []Entry // oldest first
		next    int64   // ID of the next entry
	}
}

// Entry describes a denial, or several merged ones.
type Entry struct {
	ID      int64 // starts at 0
	Count   int64
	Reason  string // "command", "key", "channel", "database" or "auth"
	Context string // "toplevel", "multi" or "lua"
	Object  string // the command, key or channel
	User    string
	Client  string // in the format of CLIENT LIST
	At      time.Time
	Created time.Time // time of the first merged denial
}

const (
	together = time.Minute
	// lookBack is the number of recent entries that a new denial may be merged with.
	lookBack = 10
	// maxText is the length in bytes to which an entry's Object, User and Client are truncated.
	maxText = 1 << 10
	// maxEntries bounds the log regardless of acllog-max-len.
	maxEntries = 1 << 16
)

// Reason returns the Entry.Reason for a denial.
func Reason(d rights.Denial) string {
	return [...]string{rights.DeniedCommand: "command", rights.DeniedKey: "key", rights.DeniedLogin: "auth", rights.DeniedChannel: "channel",
		rights.DeniedDatabase: "database"}[d]
}

// Add records a denial, and trims the log to the given number of entries.
func (l *Log) Add(e Entry, most int64) {
	for _, text := range []*string{&e.Object, &e.User, &e.Client} { // client-supplied, so of any length
		*text = strings.Clone((*text)[:min(len(*text), maxText)])
	}
	e.Count, e.Created = 1, e.At
	l.mu.Lock()
	defer l.mu.Unlock()
	e.ID = l.mu.next
	list := l.mu.entries
	for i := len(list) - 1; i >= max(0, len(list)-lookBack); i-- {
		if list[i].isLike(&e) {
			e.Count, e.ID, e.Created = list[i].Count+1, list[i].ID, list[i].Created
			list = slices.Delete(list, i, i+1)
			break
		}
	}
	if e.ID == l.mu.next {
		l.mu.next++
	}
	list = append(list, e)
	if over := len(list) - int(max(0, min(most, maxEntries))); over > 0 {
		clear(list[:over])
		list = list[over:]
	}
	l.mu.entries = list
}

func (e *Entry) isLike(other *Entry) bool {
	return e.Reason == other.Reason && e.Context == other.Context && e.Object == other.Object && e.User == other.User &&
		other.At.Sub(e.At).Abs() <= together
}

// List returns up to the given number of entries, newest first.
func (l *Log) List(most int64) []Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.mu.entries
	list = slices.Clone(list[len(list)-int(max(0, min(most, int64(len(list))))):])
	slices.Reverse(list)
	return list
}

// Reset removes all entries.
func (l *Log) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries = nil
}
