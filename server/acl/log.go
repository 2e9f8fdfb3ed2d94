package acl

import (
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/lock"
)

// Log is what was denied. Equal denials within a minute are one entry.
type Log struct {
	mu struct {
		lock.Leaf
		entries []Entry // the latest last
		next    int64   // ID
	}
}

// Entry is something that was denied.
type Entry struct {
	ID      int64 // from 0 on
	Count   int64
	Reason  string // "command", "key", "channel", "database" or "auth"
	Context string // "toplevel", "multi" or "lua"
	Object  string // the command, key or channel
	User    string
	Client  string // as CLIENT LIST has it
	At      time.Time
	Created time.Time // when the first of these denials was
}

const (
	together = time.Minute
	// lookBack is how many entries are compared with a new one.
	lookBack = 10
	// maxText bounds what is kept of a key, of a name and of a client, bytes each.
	maxText = 1 << 10
	// maxEntries bounds the log, whatever acllog-max-len says.
	maxEntries = 1 << 16
)

// Reason is the word for a denial.
func Reason(d rights.Denial) string {
	return [...]string{rights.DeniedCommand: "command", rights.DeniedKey: "key", rights.DeniedLogin: "auth", rights.DeniedChannel: "channel",
		rights.DeniedDatabase: "database"}[d]
}

// Add notes a denial, and keeps that many entries.
func (l *Log) Add(e Entry, most int64) {
	for _, text := range []*string{&e.Object, &e.User, &e.Client} { // clients give them, of any length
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

// List returns the latest entries, the last one first.
func (l *Log) List(most int64) []Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.mu.entries
	list = slices.Clone(list[len(list)-int(max(0, min(most, int64(len(list))))):])
	slices.Reverse(list)
	return list
}

// Reset forgets all entries.
func (l *Log) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.entries = nil
}
