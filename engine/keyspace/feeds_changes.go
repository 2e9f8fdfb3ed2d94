package keyspace

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// A record describes the state in which a command leaves a key. The transaction's write methods therefore only note
// which matching keys change, and capture old values beforehand. The records are appended when the handler has
// returned, or between the keys of a command on many (RecordChanges), because an append invalidates the handler's
// slices. Keyspace events only name the records: a change without an event is recorded too.

// FeedCommand describes the running command to the feeds.
type FeedCommand struct {
	Event Event // for a change that emits no event; the name may be in upper case
	// Partial declares that the command changes a collection only in its TTL, and in the fields or members that are
	// at every Step-th index of Elements.
	Partial  bool
	Elements [][]byte
	Step     int
	Formats  *FeedFormats
}

// FeedFormats appends values to dst in the formats of replies, which this package does not know.
type FeedFormats struct {
	Score func(dst []byte, score float64) []byte
	Dump  func(dst []byte, tx *Tx, db int, key []byte, e Entry) ([]byte, error)
}

// classFeeds is set in notifyState.classes while a transaction tracks changes, so that its events are computed.
const classFeeds Class = 1 << 15

// noSubscribers takes the place of a nil subscriberSet for the same purpose.
var noSubscribers = &subscriberSet{}

const (
	maxLinearChanges = 8        // changes that are searched linearly, and whose buffers are reused
	maxEventlessKeys = 1024     // changes that RecordChanges postpones while one of them still lacks its event
	maxPendingValues = 64 << 20 // bytes of old values that are held until they are recorded; further ones are truncated
)

// change is a matching key that the running command has changed, or may change.
type change struct {
	db    int
	key   []byte
	feeds feedMask

	changed   bool // its value or TTL has changed
	regrouped bool // the consumer groups of its stream have changed
	expired   bool // it was removed by expiry; further changes of the key get another record
	events    []Event

	partial  bool // see FeedCommand
	elements [][]byte
	step     int
	old      recordValue
}

// feedTracker holds the changes of the running command. It is used only under the exclusive lock.
type feedTracker struct {
	tx       *Tx
	set      *FeedSet
	command  FeedCommand
	admitted feedMask // the feeds that had room when the top-level command first wrote to them
	noted    feedMask // the feeds whose streams count as changed by the log entry

	changes      []change
	latest       map[dbKey]int // index of each key's latest change, from maxLinearChanges on
	pendingBytes int

	// Side transactions keep the feeds from affecting the command's lookups and effort. No key has expired for them.
	reader, writer Tx
	sidesBegun     bool

	tails     [MaxFeeds]feedTail
	openTails feedMask

	current    recordValue
	fields     [][]byte
	streamKey  []byte
	eventName  []byte
	seqText    [value.MaxIntDigits]byte
	numberText [32]byte
}

// trackChanges makes a Writing transaction track its changes for the current feeds.
func (tx *Tx) trackChanges() {
	ks := tx.ks
	if ks.mu.feedTracker == nil {
		ks.mu.feedTracker = &feedTracker{}
	}
	t := ks.mu.feedTracker
	t.tx, t.set, t.admitted, t.noted, t.sidesBegun = tx, ks.Feeds(), 0, 0, false
	tx.feeds = t
	tx.notify.classes |= classFeeds
	if tx.notify.subscribers == nil {
		tx.notify.subscribers = noSubscribers
	}
}

// TracksChanges reports whether the transaction applies a log entry to a shard with feeds. A command that may change a
// matching key must then be enclosed in BeginChanges and EndChanges.
func (tx *Tx) TracksChanges() bool { return tx.feeds != nil }

// SuspendChanges stops the tracking until ResumeChanges, for a command whose keys concern no feed.
func (tx *Tx) SuspendChanges() {
	tx.feeds = nil
	tx.notify.classes &^= classFeeds
}

// ResumeChanges undoes SuspendChanges.
func (tx *Tx) ResumeChanges() {
	tx.feeds = tx.ks.mu.feedTracker
	tx.notify.classes |= classFeeds
}

// BeginChanges announces a command to the feeds.
func (tx *Tx) BeginChanges(c FeedCommand) {
	if tx.feeds.command = c; !tx.nested {
		tx.feeds.admitted = 0
	}
}

// EndChanges appends the records of the command's remaining changes.
func (tx *Tx) EndChanges() {
	if len(tx.feeds.changes) > 0 {
		tx.feeds.recordAll()
	}
	tx.feeds.command.Elements = nil // they alias the log entry
}

// RecordChanges appends the records of the keys that the command has changed so far, which releases their old values.
// Like Recycle, which calls it, it invalidates all slices that the transaction has returned. A handler that changes
// many keys calls one of them between the keys.
func (tx *Tx) RecordChanges() {
	if tx.feeds != nil {
		tx.feeds.recordIfComplete()
	}
}

// recordIfComplete records all changes, unless the command is still working on one.
func (t *feedTracker) recordIfComplete() {
	if len(t.changes) < maxEventlessKeys {
		for i := range t.changes {
			if c := &t.changes[i]; c.changed && len(c.events) == 0 {
				return
			}
		}
	}
	t.recordAll()
}

// beginSides prepares the side transactions, once per log entry.
func (t *feedTracker) beginSides() {
	if t.sidesBegun {
		return
	}
	t.sidesBegun = true
	t.reader.Begin(t.tx.ks, Riding, 0, 0, 0)
	t.writer.Begin(t.tx.ks, Riding, 0, 0, 0) // a Writing one would track its own changes
	t.writer.mode, t.writer.index, t.writer.lookahead = Writing, t.tx.index, t.tx.lookahead
}

// endSide passes the error of a side transaction on, and releases its collections.
func (t *feedTracker) endSide(side *Tx) {
	if side.pools.reset(); side.err != nil {
		t.tx.fail(side.err)
	}
}

// find returns the latest change of a key, or nil.
func (t *feedTracker) find(db int, key []byte) *change {
	if len(t.changes) > maxLinearChanges {
		if i, ok := t.latest[dbKey{db, string(key)}]; ok {
			return &t.changes[i]
		}
	}
	for i := min(len(t.changes), maxLinearChanges) - 1; i >= 0; i-- {
		if c := &t.changes[i]; c.db == db && bytes.Equal(c.key, key) {
			return c
		}
	}
	return nil
}

// add starts a change of a key that did not exist. It invalidates the results of find.
func (t *feedTracker) add(db int, key []byte, feeds feedMask) *change {
	t.noteStreams(feeds)
	i := len(t.changes)
	if i < cap(t.changes) {
		t.changes = t.changes[:i+1]
	} else {
		t.changes = append(t.changes, change{})
	}
	if i >= maxLinearChanges {
		if t.latest == nil {
			t.latest = map[dbKey]int{}
		}
		t.latest[dbKey{db, string(key)}] = i
	}
	c := &t.changes[i]
	c.db, c.key, c.feeds, c.events = db, append(c.key[:0], key...), feeds, c.events[:0]
	c.changed, c.regrouped, c.expired = false, false, false
	c.partial, c.elements, c.step = t.command.Partial, t.command.Elements, t.command.Step
	c.old.reset()
	return c
}

// noteStreams makes reads of the feeds' streams wait for the end of the log entry (admit.go). A record reaches its stream only later, but
// a client may learn of the change at once.
func (t *feedTracker) noteStreams(feeds feedMask) {
	ks := t.tx.ks
	for m := feeds &^ t.noted; m != 0; m &= m - 1 {
		ks.front.NoteKeyChanged(ks.hash([]byte(t.set.all[m.first()].active)))
	}
	t.noted |= feeds
}

// open returns the change of a key, which it starts if necessary, or nil if no feed matches the key.
func (t *feedTracker) open(db int, key []byte, whole bool) *change {
	if t.set.candidates(db, key) == 0 || t.tx.mode != Writing {
		return nil
	}
	c := t.find(db, key)
	capture := c == nil || whole && c.partial && !c.changed
	if c == nil {
		feeds, _ := t.set.match(db, key)
		if feeds == 0 {
			return nil
		}
		c = t.add(db, key, feeds)
	}
	c.partial = c.partial && (!whole || c.changed) // a handler may rebuild a collection that it has begun to change
	if wanted := c.feeds & t.set.oldValues; capture && wanted != 0 {
		t.read(&c.old, c, oldNames, t.oldLimit(wanted))
		t.pendingBytes += len(c.old.text)
	}
	return c
}

// oldLimit returns the size up to which an old value is captured for the given feeds.
func (t *feedTracker) oldLimit(feeds feedMask) (limit int) {
	for ; feeds != 0 && t.pendingBytes < maxPendingValues; feeds &= feeds - 1 {
		limit = max(limit, t.set.all[feeds.first()].MaxValue)
	}
	return limit
}

// keyChanged notes that a key is about to change, or has changed.
func (t *feedTracker) keyChanged(db int, key []byte, onlyGroups bool) {
	switch c := t.open(db, key, false); {
	case c == nil:
	case onlyGroups:
		c.regrouped = true
	default:
		c.changed = true
	}
}

// event notes a keyspace event of a changed key.
func (t *feedTracker) event(db int, key []byte, e Event) {
	if len(t.changes) == 0 || e.Class&FeedClasses == 0 {
		return
	}
	if c := t.find(db, key); c != nil && (c.changed || c.regrouped) {
		c.events = append(c.events, e)
	}
}

// beforeExpiry is begin for an expired key that a lookup is about to remove. It updates l and returns the key's
// item, because capturing the value may load nodes, which moves entries.
func (tx *Tx) beforeExpiry(db int, l *front.Loc) front.Item {
	if tx.feeds.open(db, l.Key, true) != nil {
		*l = tx.ks.front.Find(l.Space, l.Slot, l.Hash, l.Key)
	}
	return tx.ks.front.Item(l)
}

// afterExpiry completes the change of a key that expiry has removed. The command may still create the key again.
func (tx *Tx) afterExpiry(db int, key []byte) {
	if tx.feeds == nil {
		return
	}
	if c := tx.feeds.find(db, key); c != nil {
		c.changed, c.expired = true, true
		tx.feeds.add(db, key, c.feeds)
	}
}

// expireFields removes up to limit expired fields of h, which is at key, and notes them in the key's change.
func (tx *Tx) expireFields(db int, key []byte, h expiringCollection, limit int, removed func(field []byte)) int {
	if tx.feeds == nil || tx.feeds.find(db, key) == nil {
		return h.Expire(limit, removed)
	}
	t := tx.feeds
	c := t.find(db, key) // stays valid, because no other key changes during the call
	c.elements, c.step = nil, 1
	oldLimit := t.oldLimit(c.feeds & t.set.oldValues)
	return h.ExpireWithValues(limit, func(field, val []byte) {
		c.elements = append(c.elements, bytes.Clone(field))
		if c.partial {
			c.old.addElement(oldNames.element, field, val, oldLimit)
		}
		if removed != nil {
			removed(field)
		}
	})
}

// recordAll appends the records of all changes, and forgets the changes.
func (t *feedTracker) recordAll() {
	for i := range t.changes {
		c := &t.changes[i]
		if c.changed || len(c.events) > 0 {
			t.record(c)
		}
		c.elements = nil
		c.old.shrink()
		if cap(c.key) > maxRetainedText {
			c.key = nil
		}
	}
	if len(t.changes) > maxLinearChanges {
		t.changes, t.latest = nil, nil
	}
	t.changes, t.pendingBytes = t.changes[:0], 0
	t.current.shrink()
}

// record appends a change to each of its feeds that wants one of its events.
func (t *feedTracker) record(c *change) {
	if len(c.events) == 0 {
		c.events = append(c.events, Event{t.command.Event.Class, strings.ToLower(t.command.Event.Name)})
	}
	var feeds feedMask
	limit := -1
	for m := c.feeds; m != 0; m &= m - 1 {
		if f := t.set.all[m.first()]; c.eventIn(f.Classes) != "" {
			if feeds |= m & -m; f.NewValues {
				limit = max(limit, f.MaxValue)
			}
		}
	}
	if t.current.reset(); feeds != 0 && !c.expired {
		t.read(&t.current, c, newNames, limit)
	}
	for ; feeds != 0; feeds &= feeds - 1 {
		t.bufferRecord(feeds.first(), t.fieldsOf(t.set.all[feeds.first()], c))
	}
}

// eventIn returns the name of the change's first event in one of the classes, or "".
func (c *change) eventIn(classes Class) string {
	for _, e := range c.events {
		if e.Class&classes != 0 {
			return e.Name
		}
	}
	return ""
}

// The names and constant values of a record's fields.
var (
	fieldSeq       = []byte("seq")
	fieldEvent     = []byte("event")
	fieldKey       = []byte("key")
	fieldType      = []byte("type")
	fieldExpires   = []byte("expires")
	fieldOldType   = []byte("old_type")
	fieldPartial   = []byte("partial")
	fieldTruncated = []byte("truncated")

	textOne = []byte("1")
	// truncatedParts is indexed by a bit for the new value and a bit for the old one.
	truncatedParts = [...][]byte{1: []byte("value"), 2: []byte("old"), 3: []byte("value old")}
	kindTexts      = func() (texts [value.Newest + 1][]byte) {
		for kind := range texts {
			texts[kind] = []byte(value.Kind(kind).String())
		}
		return texts
	}()
)

// beginRecord returns the first fields of a record. The sequence number is filled in when it is appended.
func (t *feedTracker) beginRecord(event string) [][]byte {
	t.eventName = append(t.eventName[:0], event...)
	return append(t.fields[:0], fieldSeq, nil, fieldEvent, t.eventName)
}

// fieldsOf returns f's record of a change. t.current holds the new value.
func (t *feedTracker) fieldsOf(f *feed, c *change) [][]byte {
	now := &t.current
	fields := append(t.beginRecord(c.eventIn(f.Classes)), fieldKey, c.key, fieldType, kindTexts[now.kind], fieldExpires, strconv.AppendInt(t.numberText[:0], now.expire, 10))
	if now.partial {
		fields = append(fields, fieldPartial, textOne)
	}
	truncated := 0
	if f.NewValues && now.size > f.MaxValue {
		truncated |= 1
	} else if f.NewValues {
		fields = now.appendFields(fields)
	}
	if f.OldValues {
		if fields = append(fields, fieldOldType, kindTexts[c.old.kind]); c.old.size > f.MaxValue {
			truncated |= 2
		} else {
			fields = c.old.appendFields(fields)
		}
	}
	if truncated != 0 {
		fields = append(fields, fieldTruncated, truncatedParts[truncated])
	}
	return fields
}
