package keyspace

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

var (
	eventAppended = Event{ClassStream, "xadd"}
	eventTrimmed  = Event{ClassStream, "xtrim"}
)

// maxRetainedFields is the capacity of the field list that is kept for later records.
const maxRetainedFields = 1 << 10

// feedTail holds the latest records of a feed until they are committed to its active stream.
type feedTail struct {
	collection.StreamTail
	key       []byte
	timeShift int64 // of the stream
}

// CommitRecords moves the buffered records into their streams. It must be called before a command that may read a
// stream, and at the end of the log entry. Further calls do not affect the state.
func (tx *Tx) CommitRecords() {
	// A read's error may be cleared, but not that of a commit which the read has caused.
	if t := tx.feeds; t != nil && (t.openTails != 0 || t.sidesBegun && t.writer.err != nil) {
		t.commitTails()
	}
}

func (t *feedTracker) commitTails() {
	for ; t.openTails != 0; t.openTails &= t.openTails - 1 {
		i := t.openTails.first()
		t.writer.Stream(t.set.all[i].DB, t.tails[i].key).CommitTail(&t.tails[i].StreamTail)
	}
	t.endSide(&t.writer)
}

// openStream opens a feed's stream for writing, and leaves its key in t.streamKey. The caller calls endSide afterwards.
func (t *feedTracker) openStream(db int, key string) *collection.Stream {
	t.beginSides()
	t.commitTails()
	t.streamKey = append(t.streamKey[:0], key...)
	s := t.writer.Stream(db, t.streamKey)
	if t.tx.level >= CountedFeedsLevel {
		s.CountSize()
	}
	return s
}

// CountedFeedsLevel is the feature level from which no record is trimmed on an estimate of its stream's size. Only
// entries below exactSizesLevel leave an estimate, so a stream is counted once. That reads the head of each node.
const CountedFeedsLevel = 7

// tailOf returns the open tail of the i-th feed.
func (t *feedTracker) tailOf(i int) *feedTail {
	tail := &t.tails[i]
	if t.openTails&(1<<i) == 0 {
		t.beginSides()
		tail.key = append(tail.key[:0], t.set.all[i].active...)
		s := t.writer.Stream(t.set.all[i].DB, tail.key)
		s.OpenTail(&tail.StreamTail)
		tail.timeShift = s.TimeShift()
		t.endSide(&t.writer)
		t.openTails |= 1 << i
	}
	return tail
}

// number fills in the sequence number of a record from beginRecord, and returns the record's ID. IDs give the age of
// records, so they follow the stream's steady time, not the date.
func (t *feedTracker) number(fields [][]byte, past collection.StreamPast, timeShift int64) value.EntryID {
	fields[1] = strconv.AppendUint(t.seqText[:0], past.Added+1, 10)
	if now := uint64(t.tx.now - timeShift); now > past.Last.Ms {
		return value.EntryID{Ms: now}
	}
	id, _ := past.Last.Next() // adoptStream has left enough IDs
	return id
}

// bufferRecord adds a record to the tail of the i-th feed, or appends it directly if it needs a new leaf.
func (t *feedTracker) bufferRecord(i int, fields [][]byte) {
	f, tail := t.set.all[i], t.tailOf(i)
	id := t.number(fields, tail.Past(), tail.timeShift)
	if !tail.Add(id, fields) {
		t.appendRecord(f, fields)
		return
	}
	t.afterAppend(f.DB, tail.key, id, fields)
	if f.MaxLen > 0 && int64(tail.Len())-f.MaxLen > f.trimSlack() {
		t.applyMaxLen(f, t.openStream(f.DB, f.active))
		t.endSide(&t.writer)
	}
}

// appendRecord appends a record to the feed's active stream immediately, and returns its sequence number and ID.
func (t *feedTracker) appendRecord(f *feed, fields [][]byte) (seq uint64, id value.EntryID) {
	s := t.openStream(f.DB, f.active)
	past := s.Past()
	id = t.number(fields, past, s.TimeShift())
	s.Append(id, fields)
	t.afterAppend(f.DB, t.streamKey, id, fields)
	if f.MaxLen > 0 {
		t.applyMaxLen(f, s)
	}
	t.applyMaxBytes(f, s)
	t.endSide(&t.writer)
	return past.Added + 1, id
}

// afterAppend charges a script for a new record, and notifies the subscribers.
func (t *feedTracker) afterAppend(db int, key []byte, id value.EntryID, fields [][]byte) {
	for _, text := range fields {
		t.tx.effort += effortOfWriting * len(text)
	}
	if r := t.tx.notify.recorder; r != nil {
		r.RecordAppended(db, key, id, fields)
	}
	t.notifyStream(db, key, eventAppended)
	if t.fields = fields; cap(fields) > maxRetainedFields {
		t.fields = nil
	}
}

// notifyStream notifies the subscribers, other than the recorder, of a change of a stream.
func (t *feedTracker) notifyStream(db int, key []byte, e Event) {
	n := &t.tx.notify
	for _, o := range n.subscribers.observers {
		if _, isRecorder := o.(Recorder); !isRecorder {
			o.Touched(db, key)
		}
	}
	if n.classes&e.Class != 0 {
		t.tx.emit(db, key, e)
	}
}

// adoptStream makes an existing empty stream with the name of a new feed its active one. Consumers often create their
// group with MKSTREAM before the feed exists.
func (tx *Tx) adoptStream(f *feed) error {
	key := []byte(f.Name)
	if !tx.OwnsIn(f.DB, key) {
		return nil
	}
	e, exists := tx.Peek(f.DB, key)
	if !exists {
		return nil
	}
	if e.Kind != value.Stream || tx.Stream(f.DB, key).Len() > 0 {
		return ErrFeedKeyInUse
	}
	if past := tx.Stream(f.DB, key).Past(); past.Last.Ms > uint64(max(tx.now, tx.Date(tx.now))) || past.Added >= 1<<62 { // XSETID has used up IDs or numbers
		return ErrFeedKeyInUse
	}
	tx.claimStream(f, f.Name)
	f.active = f.Name
	return nil
}

// claimStream adds an existing stream in an owned slot to a feed that is not published yet.
func (tx *Tx) claimStream(f *feed, name string) {
	key, k := []byte(name), displacedKey{tx.ks.mu.dbs[f.DB].Number, name}
	if _, displaced := tx.ks.mu.placements[k]; displaced {
		tx.relocate(k)
	}
	if e, _ := tx.Peek(f.DB, key); e.Expire != 0 {
		tx.SetExpire(f.DB, key, 0)
		tx.Tell(f.DB, key, Event{ClassGeneric, "persist"})
	}
	f.addStream(name)
}

// activateStream gives a feed without an active stream one in an owned slot, and returns the updated feed. It prefers
// a stream that the shard already has. A new stream gets the given consumer groups.
func (tx *Tx) activateStream(f *feed, groups []string) *feed {
	if f.active != "" || !tx.Ownership().Of(f.DB).OwnsAny() {
		return f
	}
	f = f.clone()
	for _, key := range f.streams {
		if tx.OwnsIn(f.DB, []byte(key)) {
			f.active = key
			tx.putFeed(f)
			return f
		}
	}
	key := tx.unusedStreamKey(f)
	f.active = string(key)
	f.addStream(f.active)
	tx.putFeed(f)
	s := tx.Stream(f.DB, key)
	s.Create()
	for _, name := range groups {
		s.AddGroup([]byte(name), value.EntryID{}, 0)
	}
	return f
}

// unusedStreamKey returns a key in an owned slot for a new stream: the feed's name, or the name with a hash tag.
func (tx *Tx) unusedStreamKey(f *feed) []byte {
	key := []byte(f.Name)
	if exists, _ := tx.inspectKey(f.DB, key); !exists && tx.OwnsIn(f.DB, key) {
		return key
	}
	for tag := 0; ; tag++ { // the tags cover all slots evenly
		key = fmt.Appendf(key[:len(f.Name)], "{%d}", tag)
		if !tx.OwnsIn(f.DB, key) {
			continue
		}
		if exists, _ := tx.inspectKey(f.DB, key); !exists {
			return key
		}
	}
}

// flushExceptFeeds removes all keys of a database other than the streams of its feeds, and records that. The streams
// are copied, because a flush drops the database's whole namespace.
func (tx *Tx) flushExceptFeeds(db int) {
	ks := tx.ks
	var streams [][]byte
	for _, f := range tx.Feeds().list() {
		for _, key := range f.streams {
			if f.DB != db || !tx.OwnsIn(f.DB, []byte(key)) {
				continue
			}
			if exists, _ := tx.inspectKey(db, []byte(key)); exists { // a repair may have lost it
				streams = append(streams, []byte(key))
			}
		}
	}
	if old := ks.mu.dbs[db]; old.Len() > int64(len(streams)) {
		fresh := ks.newSpace()
		for _, key := range streams {
			tx.copyStream(old, fresh, key)
		}
		tx.replaceSpace(db, fresh)
		for _, f := range tx.Feeds().list() {
			if f.DB == db && f.active != "" {
				tx.recordSlots(f, "flush", tx.ownedRanges(db), nil)
			}
		}
	}
	for _, key := range streams {
		tx.Touched(db, key) // observers have been told that it was flushed
	}
}

// copyStream copies the stream at key to another namespace.
func (tx *Tx) copyStream(from, to *front.Space, key []byte) {
	f, slot, hash := tx.ks.front, Slot(key), tx.ks.hash(key)
	l := f.Find(from, slot, hash, key)
	if tx.ensureLoaded(&l); tx.err != nil {
		return
	}
	it := f.Item(&l)
	it.Value = bytes.Clone(it.Value)
	number := collection.Number(it.Value)
	tx.copyNodes(placement{from.Nodes, slot}, number, placement{to.Nodes, slot}, number)
	tx.putRaw(f.Find(to, slot, hash, key), it, tx.freshUse())
}
