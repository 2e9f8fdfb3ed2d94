// Package events keeps the cluster's recent events, for the admin API and the console.
//
// An event is a log record of level Info or above that has the attribute "event", whose value is its kind. Components
// therefore need only their logger, and the log has every event too.
//
// Events are kept in memory, because the most useful ones occur while there is no leader or a disk fails. To outlive
// their node, they are exchanged with the meta group's voters after each new one, and before they are listed. An
// exchange carries all events, so a restarted voter regains them.
package events

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	maxEvents    = 200
	maxTextBytes = 500 // of an event's message, and of its details

	// exchangeTimeout also bounds how long an unresponsive voter can delay a stop.
	exchangeTimeout = 500 * time.Millisecond
	// exchangeInterval makes the events of many shards travel together.
	exchangeInterval = 200 * time.Millisecond
)

// Peers is a Log's access to the other nodes.
type Peers struct {
	Self     metadata.NodeID
	View     func() *metadata.View // may return nil
	Exchange func(ctx context.Context, address string, own []control.Event) ([]control.Event, error)
}

// Log holds the newest maxEvents events. It is safe for concurrent use.
type Log struct {
	added chan struct{} // wakes Spread
	mu    struct {
		lock.Leaf
		peers  Peers
		events []control.Event // sorted by time, without duplicates
	}
}

// New returns an empty Log.
func New() *Log { return &Log{added: make(chan struct{}, 1)} }

// Connect sets the node's ID, also in the events that it has logged so far, and its access to the other nodes.
func (l *Log) Connect(p Peers) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.peers = p
	for i := range l.mu.events {
		l.mu.events[i].Node = cmp.Or(l.mu.events[i].Node, p.Self)
	}
}

func (l *Log) peers() Peers {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.peers
}

// add records an event of this node.
func (l *Log) add(e control.Event) {
	e.Node = l.peers().Self
	l.Merge([]control.Event{e})
	background.Signal(l.added)
}

// Merge adds the events that the Log lacks, and returns all that it holds, oldest first.
func (l *Log) Merge(events []control.Event) []control.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.mu.events
	for _, e := range events[max(len(events)-maxEvents, 0):] {
		e.Kind, e.Message, e.Details = truncate(e.Kind), truncate(e.Message), truncate(e.Details)
		if !slices.Contains(all, e) {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b control.Event) int { return cmp.Compare(a.Time, b.Time) })
	l.mu.events = slices.Delete(all, 0, max(len(all)-maxEvents, 0))
	return slices.Clone(l.mu.events)
}

// truncate returns valid UTF-8, which a JSON round trip does not change. Otherwise an event would differ from its copies.
func truncate(text string) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), maxTextBytes)], ""))
}

// Collect exchanges events with the meta group's voters that answer in time, and returns all events, oldest first.
func (l *Log) Collect(ctx context.Context) []control.Event {
	p, own := l.peers(), l.Merge(nil)
	if p.View == nil {
		return own
	}
	v := p.View()
	if v == nil {
		return own
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, id := range v.Metadata.Voters {
		if id == p.Self {
			continue
		}
		calls.Go(func() {
			if theirs, err := p.Exchange(ctx, v.Address(id), own); err == nil { // the next exchange makes up for a failure
				l.Merge(theirs)
			}
		})
	}
	calls.Wait()
	return l.Merge(nil)
}

// Spread sends new events to the voters until ctx ends. It then sends the remaining ones, such as the transfers of a stop.
func (l *Log) Spread(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-l.added:
			l.Collect(context.WithoutCancel(ctx))
			<-background.Shortly(ctx, exchangeInterval).Done()
		case <-ctx.Done():
		}
	}
	if len(l.added) > 0 {
		l.Collect(context.WithoutCancel(ctx))
	}
}
