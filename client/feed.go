package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Feed consumes a change feed that FEED.CREATE has defined. Create one with DB.Feed, and set its fields before Consume.
type Feed struct {
	// Batch is the maximum number of changes in one call of the handler. The default is 256.
	Batch int
	// OnGap is called for records that were trimmed before they were handled. If it returns nil, Consume continues after
	// the gap. If OnGap is nil, Consume returns the Gap as its error.
	OnGap func(ctx context.Context, gap Gap) error
	// OnReset is called when the keys may lack changes that have been handled, so that a copy of them must be rebuilt. If
	// it returns an error, the next Consume calls it again. If OnReset is nil, the handler gets a Change with the event
	// "reset" instead.
	OnReset func(ctx context.Context, reset Reset) error

	db          *DB
	name, group string
}

// Gap describes the records From to To, inclusive, that a consumer has missed.
type Gap struct {
	Stream   string
	From, To uint64
}

func (g Gap) Error() string {
	return fmt.Sprintf("client: the records %d to %d of %q were trimmed before they were handled", g.From, g.To, g.Stream)
}

// Reset describes a break in the history of a stream. Each shard reports its own.
type Reset struct {
	Stream string
	Cause  string // "restore", "recovery", "promotion" or "import"
}

const (
	defaultFeedBatch = 256
	feedPollInterval = time.Second // between checks for new streams, and the longest that a read blocks
)

// Feed returns a consumer of the named feed. It stores its position in the consumer group of the given name, on each of
// the feed's streams. A new group starts at the oldest record.
func (db *DB) Feed(name, group string) *Feed { return &Feed{db: db, name: name, group: group} }

// Consume passes the changes of all shards to handle, one batch at a time, until ctx is done or an error occurs. The
// changes of each key are in commit order, also when its slot migrates. Consume waits out failovers and outages.
//
// The position advances after handle has returned nil. If handle fails or the process ends, the next Consume gets the
// batch again. Only one Consume may run for a group at a time; a Mutex can choose between several processes.
func (f *Feed) Consume(ctx context.Context, handle func(ctx context.Context, changes []Change) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	c := &feedConsumer{Feed: f, handle: handle, streams: map[string]*feedStream{}, advanced: make(chan struct{})}
	var readers sync.WaitGroup
	for ctx.Err() == nil {
		added, err := c.discoverStreams(ctx)
		if err != nil {
			cancel(err)
			break
		}
		for _, s := range added {
			readers.Go(func() { cancel(c.follow(ctx, s)) })
		}
		sleep(ctx, feedPollInterval)
	}
	cancel(nil)
	readers.Wait()
	return context.Cause(ctx)
}

// feedConsumer is the state of one call of Consume.
type feedConsumer struct {
	*Feed
	handle   func(ctx context.Context, changes []Change) error
	handling sync.Mutex // serializes the calls of handle and OnGap

	mu       sync.Mutex
	streams  map[string]*feedStream
	polls    int           // completed calls of discoverStreams
	advanced chan struct{} // closed and replaced when any of these changes
}

// feedStream is one stream of a feed. feedConsumer.mu guards its positions; only its reader changes handled.
type feedStream struct {
	key     string
	handled feedPosition // as stored in the group
	emptied feedPosition // FEED.INFO has shown that no record up to this one is left
	last    entryID      // as of the latest FEED.INFO
}

// feedPosition identifies a record.
type feedPosition struct {
	id  entryID
	seq int64 // -1 if it is unknown, as for a group that another client has created
}

func (c *Change) position() feedPosition { return feedPosition{parseEntryID(c.ID), int64(c.Seq)} }

// ask sends a command, and retries it until the server gives a final reply. block is the command's own timeout.
func (c *feedConsumer) ask(ctx context.Context, key string, block time.Duration, args ...string) (any, error) {
	l := c.db.link
	a, _ := l.retry(ctx, func(context.Context) answer {
		ctx, cancel := context.WithTimeout(ctx, l.timeout+block)
		defer cancel()
		return l.send(ctx, []command{{args: args, key: key, idempotent: true, blocking: block > 0}})[0]
	})
	if a.err != nil {
		return nil, fmt.Errorf("client: %s for the feed %q: %w", args[0], c.name, a.err)
	}
	return a.value, nil
}

// discoverStreams adds the streams that the consumer does not know yet, and returns them.
func (c *feedConsumer) discoverStreams(ctx context.Context) (added []*feedStream, err error) {
	info, err := c.ask(ctx, "", 0, "FEED.INFO", c.name)
	if err != nil {
		return nil, err
	}
	groupIsNew := len(c.streams) == 0
	lacksGroup := map[*feedStream]int64{} // with the number of trimmed records
	for _, element := range replyList(replyMap(info)["streams"]) {
		status := replyMap(element)
		key, last, length := replyText(status["key"]), replyNumber(status["last-seq"]), replyNumber(status["length"])
		s := c.streams[key] // only this goroutine writes the map
		if s == nil {
			s = &feedStream{key: key}
			found, err := c.loadPosition(ctx, s)
			if err != nil {
				return nil, err
			}
			if added, groupIsNew = append(added, s), groupIsNew && !found; !found {
				lacksGroup[s] = last - length
			}
		}
		c.update(func() {
			if s.last = parseEntryID(replyText(status["last-id"])); length == 0 {
				s.emptied = feedPosition{s.last, last}
			}
		})
	}
	for s, trimmed := range lacksGroup {
		if groupIsNew { // otherwise the group has missed these records
			s.handled.seq = trimmed
		}
		_, err := c.ask(ctx, s.key, 0, "XGROUP", "CREATE", s.key, c.group, "0", "ENTRIESREAD", strconv.FormatInt(s.handled.seq, 10))
		if reply, _ := errors.AsType[replyError](err); err != nil && !strings.HasPrefix(string(reply), "BUSYGROUP") { // from a retry
			return nil, err
		}
	}
	c.update(func() {
		c.polls++
		for _, s := range added {
			c.streams[s.key] = s
		}
	})
	return added, nil
}

// loadPosition reads the position of the group on a stream, and reports whether the stream has the group.
func (c *feedConsumer) loadPosition(ctx context.Context, s *feedStream) (found bool, err error) {
	groups, err := c.ask(ctx, s.key, 0, "XINFO", "GROUPS", s.key)
	for _, element := range replyList(groups) {
		if g := replyMap(element); replyText(g["name"]) == c.group {
			s.handled = feedPosition{parseEntryID(replyText(g["last-delivered-id"])), -1}
			if read, known := g["entries-read"].(int64); known {
				s.handled.seq = read
			}
			return true, nil
		}
	}
	return false, err
}

// update changes the streams under the lock, and wakes the readers that wait for a handover.
func (c *feedConsumer) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.advanced)
	c.advanced = make(chan struct{})
}

// follow reads and handles a stream until an error occurs.
func (c *feedConsumer) follow(ctx context.Context, s *feedStream) error {
	count, block := strconv.Itoa(cmp.Or(max(c.Batch, 0), defaultFeedBatch)), strconv.FormatInt(feedPollInterval.Milliseconds(), 10)
	for {
		reply, err := c.ask(ctx, s.key, feedPollInterval, "XREAD", "COUNT", count, "BLOCK", block, "STREAMS", s.key, s.handled.id.String())
		if err != nil {
			return err
		}
		records := parseChanges(s.key, reply)
		if len(records) == 0 {
			err = c.skipEmptied(ctx, s)
		}
		for len(records) > 0 && err == nil {
			records, err = c.handleSome(ctx, s, records)
		}
		if err != nil {
			return err
		}
	}
}

// handleSome handles the records before the next gap, handover or reset, and returns the others.
func (c *feedConsumer) handleSome(ctx context.Context, s *feedStream, records []Change) (rest []Change, err error) {
	first := &records[0]
	if err := c.reportGap(ctx, s, int64(first.Seq)-1); err != nil {
		return nil, err
	}
	if first.Event == eventSlotsIn {
		if err := c.awaitHandled(ctx, first.Fields["after_stream"], parseEntryID(first.Fields["after_id"])); err != nil {
			return nil, err
		}
	}
	if first.Event == eventReset && c.OnReset != nil {
		if err := c.exclusively(func() error { return c.OnReset(ctx, Reset{s.key, first.Fields["cause"]}) }); err != nil {
			return nil, err
		}
		return records[1:], c.commit(ctx, s, first.position())
	}
	var changes []Change
	n := 0
	for ; n < len(records) && (n == 0 || records[n].Event != eventSlotsIn && records[n].Event != eventReset && records[n].Seq == records[n-1].Seq+1); n++ {
		if e := records[n].Event; e != eventSlotsIn && e != eventSlotsOut {
			changes = append(changes, records[n])
		}
	}
	if len(changes) > 0 {
		if err := c.exclusively(func() error { return c.handle(ctx, changes) }); err != nil {
			return nil, err
		}
	}
	return records[n:], c.commit(ctx, s, records[n-1].position())
}

func (c *feedConsumer) exclusively(call func() error) error {
	c.handling.Lock()
	defer c.handling.Unlock()
	return call()
}

// reportGap reports the records up to the sequence number last, if they have not been handled.
func (c *feedConsumer) reportGap(ctx context.Context, s *feedStream, last int64) error {
	if s.handled.seq < 0 || s.handled.seq >= last {
		return nil
	}
	gap := Gap{Stream: s.key, From: uint64(s.handled.seq) + 1, To: uint64(last)}
	if c.OnGap == nil {
		return gap
	}
	return c.exclusively(func() error { return c.OnGap(ctx, gap) })
}

// skipEmptied moves past trimmed records that no later record reveals. A handover may be waiting for them.
func (c *feedConsumer) skipEmptied(ctx context.Context, s *feedStream) error {
	c.mu.Lock()
	emptied := s.emptied
	c.mu.Unlock()
	if !s.handled.id.before(emptied.id) {
		return nil
	}
	if err := c.reportGap(ctx, s, emptied.seq); err != nil {
		return err
	}
	return c.commit(ctx, s, emptied)
}

// commit stores a position in the group. Handovers wait for that, so the order also holds across a restart.
func (c *feedConsumer) commit(ctx context.Context, s *feedStream, at feedPosition) error {
	_, err := c.ask(ctx, s.key, 0, "XGROUP", "SETID", s.key, c.group, at.id.String(), "ENTRIESREAD", strconv.FormatInt(at.seq, 10))
	if err == nil {
		c.update(func() { s.handled = at })
	}
	return err
}

// awaitHandled waits until a stream has been handled up to an ID. A restore may have lost that record. The stream's end
// then suffices, according to a FEED.INFO that was sent after the call began.
func (c *feedConsumer) awaitHandled(ctx context.Context, key string, id entryID) error {
	c.mu.Lock()
	freshPoll := c.polls + 2
	c.mu.Unlock()
	for {
		c.mu.Lock()
		s, advanced := c.streams[key], c.advanced
		done := s != nil && !s.handled.id.before(id) || c.polls >= freshPoll && (s == nil || !s.handled.id.before(s.last))
		c.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
