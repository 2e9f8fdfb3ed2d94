package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/replyio"
)

// changes is the queue of keys that the source has reported as changed, and that must be copied again.
type changes struct {
	ready chan struct{} // signalled when a key is added

	mu struct {
		lock.Leaf
		order             map[int][]string     // FIFO per database; may hold duplicates and keys that are no longer in waiting
		waiting           map[keyName]struct{} // the keys that are still to be copied
		bytes             int                  // estimated memory of order
		incomplete        bool                 // a change may have been missed
		clientWrote       bool                 // a notification other than "expired" has arrived
		subscriptionError error                // why the subscription is down, or nil
	}
}

const (
	// maxChangesBytes limits the memory of the queue. On overflow the queue is discarded, and another pass finds the
	// changes.
	maxChangesBytes     = 64 << 20
	changeOverheadBytes = 100 // estimated memory of an entry, besides the key's bytes
	// maxChangesInPass is the queue length above which a pass also copies changed keys.
	maxChangesInPass = 100_000
	// resubscribeDelay is the wait before reconnecting a lost subscription. A subscription counts as lost after
	// subscriptionTimeout without data; a PING is sent every pingInterval to keep it active.
	resubscribeDelay    = time.Second
	subscriptionTimeout = time.Minute
	pingInterval        = 10 * time.Second
)

func newChanges() *changes {
	c := &changes{ready: make(chan struct{}, 1)}
	c.mu.order, c.mu.waiting = map[int][]string{}, map[keyName]struct{}{}
	return c
}

// add queues a key unless it is already queued. If the queue would exceed maxChangesBytes, add discards it and sets the
// incomplete flag.
func (c *changes) add(name keyName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, is := c.mu.waiting[name]; is {
		return
	}
	c.mu.bytes += len(name.key) + changeOverheadBytes
	if c.mu.bytes > maxChangesBytes {
		c.mu.order, c.mu.waiting, c.mu.bytes, c.mu.incomplete = map[int][]string{}, map[keyName]struct{}{}, 0, true
		return
	}
	c.mu.waiting[name] = struct{}{}
	c.mu.order[name.db] = append(c.mu.order[name.db], name.key)
	select {
	case c.ready <- struct{}{}:
	default:
	}
}

// take removes and returns up to limit of the oldest keys of the database with the longest queue.
func (c *changes) take(limit int) (db int, keys [][]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(keys) == 0 && len(c.mu.order) > 0 {
		db = -1
		for at, list := range c.mu.order {
			if db < 0 || len(list) > len(c.mu.order[db]) {
				db = at
			}
		}
		list := c.mu.order[db]
		for len(list) > 0 && len(keys) < limit {
			name := keyName{db, list[0]}
			list = list[1:]
			c.mu.bytes -= len(name.key) + changeOverheadBytes
			if _, is := c.mu.waiting[name]; is {
				delete(c.mu.waiting, name)
				keys = append(keys, []byte(name.key))
			}
		}
		if c.mu.order[db] = list; len(list) == 0 {
			delete(c.mu.order, db)
		}
	}
	return db, keys
}

// drop removes keys that are about to be read anyway.
func (c *changes) drop(db int, keys [][]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.waiting) == 0 {
		return
	}
	for _, key := range keys {
		delete(c.mu.waiting, keyName{db, string(key)})
	}
}

// waiting returns the number of queued keys.
func (c *changes) waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.waiting)
}

// beginPass clears the incomplete flag, because all keys are about to be read.
func (c *changes) beginPass() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.incomplete = false
}

// isIncomplete reports whether a change may have been missed since the last pass began.
func (c *changes) isIncomplete() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.incomplete
}

func (c *changes) subscriptionError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.subscriptionError
}

// subscribeWithRetry queues the keys in the source's notifications until ctx is cancelled, and reconnects as necessary.
// It sends one value on result: nil once it has subscribed, or the error if the source rejects the first subscription
// permanently.
func (c *changes) subscribeWithRetry(ctx context.Context, d *Dialer, address string, patterns []string, result chan<- error) {
	for first := true; ctx.Err() == nil; {
		err := c.subscribe(ctx, d, address, patterns, func() {
			c.mu.Lock()
			c.mu.subscriptionError, c.mu.incomplete = nil, !first
			c.mu.Unlock()
			if first {
				first = false
				result <- nil
			}
		})
		var refused ServerError
		if first && errors.As(err, &refused) && !isRetryable(refused) {
			result <- err
			return
		}
		c.mu.Lock()
		c.mu.subscriptionError = fmt.Errorf("not receiving keyspace notifications from the source: %w", err)
		c.mu.Unlock()
		select {
		case <-time.After(resubscribeDelay):
		case <-ctx.Done():
		}
	}
}

// subscribe receives notifications on one connection until that fails. It calls subscribed once all patterns are
// confirmed.
func (c *changes) subscribe(ctx context.Context, d *Dialer, address string, patterns []string, subscribed func()) error {
	at, err := d.dial(address)
	if err != nil {
		return err
	}
	ended := make(chan struct{})
	var pings sync.WaitGroup
	defer func() {
		close(ended)
		_ = at.Close()
		pings.Wait()
	}()
	defer context.AfterFunc(ctx, func() { _ = at.Close() })()
	if err := at.SetDeadline(time.Now().Add(subscriptionTimeout)); err != nil {
		return err
	}
	words := [][]byte{[]byte("PSUBSCRIBE")}
	for _, p := range patterns {
		words = append(words, []byte(p))
	}
	if _, err := at.Write(replyio.AppendCommand(nil, words...)); err != nil {
		return err
	}
	pings.Go(func() { at.keepAlive(ended) })
	for confirmed := 0; ; {
		if err := at.SetReadDeadline(time.Now().Add(subscriptionTimeout)); err != nil {
			return err
		}
		r, err := at.read(maxReplyDepth)
		var refused ServerError
		switch {
		// once subscribed, ignore error replies: some servers reject PING
		case err != nil && (confirmed < len(patterns) || !errors.As(err, &refused)):
			return err
		case len(r.list) == 3 && string(r.list[0].text) == "psubscribe":
			if confirmed++; confirmed == len(patterns) {
				subscribed()
			}
		case len(r.list) == 4:
			c.addMessage(r.list[2].text, r.list[3].text)
		}
	}
}

// addMessage queues the key of a notification. Many services send only "expired" events, so those are no evidence that
// writes are reported.
func (c *changes) addMessage(channel, message []byte) {
	name, ok := changedKey(channel, message)
	if !ok {
		return
	}
	c.add(name)
	if string(message) != "expired" && !bytes.HasSuffix(channel, []byte("__:expired")) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.clientWrote = true
	}
}

// passDelay returns how long to wait after a pass of the given duration, for a source that is not known to report all
// changes. The delay is passDelayFactor times that duration, and at least a second, or at least minNotifiedPassDelay
// once the source has reported a write.
func (c *changes) passDelay(took time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.clientWrote {
		return max(minNotifiedPassDelay, passDelayFactor*took)
	}
	return max(time.Second, passDelayFactor*took)
}

// keepAlive sends PING every pingInterval until ended is closed.
func (c *conn) keepAlive(ended <-chan struct{}) {
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-ended:
			return
		case <-tick.C:
		}
		if err := c.SetWriteDeadline(time.Now().Add(subscriptionTimeout)); err != nil {
			return
		}
		if _, err := c.Write(replyio.AppendCommand(nil, []byte("PING"))); err != nil {
			return
		}
	}
}

const keyspacePrefix, keyeventPrefix = "__keyspace@", "__keyevent@"

// changedKey extracts the key from a notification, which is either "__keyspace@3__:key event" or "__keyevent@3__:event
// key".
func changedKey(channel, message []byte) (name keyName, ok bool) {
	kind, rest, _ := bytes.Cut(channel, []byte("@"))
	number, tail, ok := bytes.Cut(rest, []byte("__:"))
	db, err := strconv.Atoi(string(number))
	if !ok || err != nil || db < 0 {
		return name, false
	}
	switch string(kind) + "@" {
	case keyspacePrefix:
		return keyName{db, string(tail)}, true
	case keyeventPrefix:
		return keyName{db, string(message)}, true
	}
	return name, false
}

const eventFlags = "notify-keyspace-events"

// withAllEvents extends a value of notify-keyspace-events so that every change is reported. The classes that
// "A" stands for depend on the source's version, so no list of individual classes is taken to be complete.
func withAllEvents(flags string) string {
	if !strings.Contains(flags, "A") {
		flags += "A"
	}
	if !strings.ContainsAny(flags, "KE") {
		flags += "K"
	}
	return flags
}

// enableNotifications tries to enable keyspace notifications on the source and subscribes to them. It sets
// s.notifiesAll if both steps succeed, and otherwise advises the user; a rejection is not an error. It fails if ctx is
// cancelled, or if the subscription is neither confirmed nor rejected within outageTimeout. s.restoreSource undoes both
// steps.
func (s *scanner) enableNotifications(ctx context.Context) error {
	flags, had, why := "", "", error(nil)
	r, err := s.from.call(0, "CONFIG", "GET", eventFlags)
	switch {
	case err != nil:
		why = err
	case len(r.list) != 2:
		why = fmt.Errorf("CONFIG GET %s returned no value", eventFlags)
	default:
		had = string(r.list[1].text)
		if flags = withAllEvents(had); flags != had {
			_, why = s.from.call(0, "CONFIG", "SET", eventFlags, flags)
		}
	}
	changed := why == nil && flags != had
	patterns := []string{keyspacePrefix + "*", keyeventPrefix + "*"}
	if why == nil {
		patterns = patterns[:1]
		if !strings.Contains(flags, "K") {
			patterns = []string{keyeventPrefix + "*"}
		}
	}
	listening, end := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.restoreSource = func() error {
		end()
		running.Wait()
		if !changed {
			return nil
		}
		c, err := s.Source.dial(s.from.address)
		if err == nil {
			_, err = c.callStrings("CONFIG", "SET", eventFlags, had)
			_ = c.Close()
		}
		if err != nil {
			return fmt.Errorf("could not restore the configuration of %s: %s is still %s instead of %q: %w", s.from.address, eventFlags, flags, had, err)
		}
		return nil
	}
	result := make(chan error, 1)
	running.Go(func() { s.changes.subscribeWithRetry(listening, &s.Source, s.from.address, patterns, result) })
	select {
	case err = <-result:
	case <-ctx.Done():
		return errInterrupted
	case <-time.After(outageTimeout):
		return fmt.Errorf("%s did not confirm PSUBSCRIBE", s.from.address)
	}
	if err != nil {
		why = err
	}
	if s.notifiesAll = why == nil; !s.notifiesAll && s.Advise != nil {
		advice := fmt.Sprintf("the source may not report changes (%v), so all keys are compared repeatedly", why)
		if err == nil { // the subscription itself succeeded
			advice += fmt.Sprintf("; set %s to KA in the service's settings to reduce this to at most once per hour", eventFlags)
		}
		s.Advise(advice)
	}
	return nil
}
