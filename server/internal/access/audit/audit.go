// Package audit writes the audit log: one line of JSON for each login, selected command and admin API call. It contains
// no values or passwords. Logging never blocks a client: records that cannot be written in time are dropped and
// counted.
package audit

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Record is one line of the audit log. Empty optional fields are omitted.
type Record struct {
	Time    time.Time `json:"time"`
	Event   string    `json:"event"` // "login", "command" or "admin"
	User    string    `json:"user,omitempty"`
	Client  uint64    `json:"client,omitempty"`
	Addr    string    `json:"addr,omitempty"`
	Command string    `json:"command,omitempty"` // or the method and path of an admin API call
	DB      int       `json:"db,omitempty"`
	Keys    []string  `json:"keys,omitempty"`
	About   []string  `json:"about,omitempty"`  // directives or users that the command names
	Method  string    `json:"method,omitempty"` // of a login: "certificate" or "token"; empty for a password
	Outcome string    `json:"outcome"`
	Reason  string    `json:"reason,omitempty"` // why a login was refused
}

// Limits of a record. Clients can send any number of keys and names, of any length.
const (
	maxNames     = 16
	maxTextBytes = 256
)

// Names returns up to maxNames truncated names, followed by the number of omitted ones, if any.
func Names(all [][]byte) (list []string) {
	for i, name := range all {
		if i == maxNames {
			return append(list, fmt.Sprintf("... and %d more", len(all)-i))
		}
		list = append(list, Text(string(name)))
	}
	return list
}

// Text returns a copy of s, truncated to maxTextBytes.
func Text(s string) string { return strings.Clone(s[:min(len(s), maxTextBytes)]) }

// Stdout is the path that selects standard output.
const Stdout = "stdout"

// maxQueuedRecords limits the records that wait to be written.
const maxQueuedRecords = 8192

// Log writes records in the background. It is safe for concurrent use.
type Log struct {
	Lost atomic.Int64 // number of dropped records

	path    string
	records chan *Record
	closing chan struct{}
	writer  sync.WaitGroup
	onError func(error)
}

// Open opens or creates the log file, which is recreated if it is later renamed or deleted. onError is called for the
// first of consecutive write failures.
func Open(path string, onError func(error)) (*Log, error) {
	l := &Log{path: path, records: make(chan *Record, maxQueuedRecords), closing: make(chan struct{}), onError: onError}
	file, err := l.open()
	if err != nil {
		return nil, fmt.Errorf("audit-log: %w", err)
	}
	l.writer.Go(func() { l.writeLoop(file) })
	return l, nil
}

func (l *Log) open() (*os.File, error) {
	if l.path == Stdout {
		return os.Stdout, nil
	}
	return os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
}

// Add timestamps a record and queues it, or drops it if the queue is full.
func (l *Log) Add(r *Record) {
	r.Time = time.Now().UTC()
	select {
	case l.records <- r:
	default:
		l.Lost.Add(1)
	}
}

// Close writes the queued records and closes the file. Add must not be called afterwards.
func (l *Log) Close() {
	close(l.closing)
	l.writer.Wait()
}

func (l *Log) writeLoop(file *os.File) {
	out := bufio.NewWriter(file)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	failed := false
	writeRecord := func(r *Record) {
		text, err := json.Marshal(r)
		if err == nil {
			_, err = out.Write(append(text, '\n'))
		}
		if err != nil {
			l.Lost.Add(1)
		}
	}
	flush := func() {
		err := out.Flush()
		if err != nil && !failed {
			l.onError(err)
		}
		if failed = err != nil; failed {
			out.Reset(file) // clears the writer's sticky error
		}
	}
	for {
		select {
		case r := <-l.records:
			writeRecord(r)
			if len(l.records) == 0 {
				flush()
			}
		case <-tick.C:
			if reopened := l.reopenIfRotated(file); reopened != nil {
				flush()
				_ = file.Close()
				file = reopened
				out.Reset(file)
			}
		case <-l.closing:
			for len(l.records) > 0 {
				writeRecord(<-l.records)
			}
			flush()
			if l.path != Stdout {
				_ = file.Close()
			}
			return
		}
	}
}

// reopenIfRotated opens the log's path again if it no longer refers to file. Otherwise it returns nil.
func (l *Log) reopenIfRotated(file *os.File) *os.File {
	if l.path == Stdout {
		return nil
	}
	current, err := os.Stat(l.path)
	old, err2 := file.Stat()
	if err2 != nil || err == nil && os.SameFile(current, old) {
		return nil
	}
	next, err := l.open()
	if err != nil {
		return nil // keep writing to the old file
	}
	return next
}
