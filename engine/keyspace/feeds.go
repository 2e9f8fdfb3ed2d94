package keyspace

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// A change feed appends a record to a stream for each change of a matching key, in the log entry that makes the change.
// Its definition is part of every shard's state, and its streams are ordinary keys.
//
//	feeds.go          definitions, and matching keys against them
//	feeds_changes.go  tracking the changes of a command
//	feeds_values.go   encoding the values of a record
//	feeds_streams.go  appending to the streams, and keeping them
//	feeds_limits.go   trimming the streams, and refusing writes
//	feeds_reset.go    continuing a feed after a restore or an import
//	feeds_slots.go    handing slots over in a migration
//	feeds_state.go    the stored form of a feed
//	feeds_status.go   statistics

// Limits on feeds. Lowering them would change the result of replaying a log.
const (
	MaxFeeds          = 32 // the width of feedMask
	MaxFeedPrefixes   = 64
	MaxFeedNameLength = 256 // also of a prefix
	MaxFeedValue      = 1 << 20
	MinFeedBytes      = 64 << 10 // for FeedDefinition.MaxBytes
)

// FeedClasses are the classes of events that a feed can record.
const FeedClasses = ClassGeneric | ClassString | ClassList | ClassSet | ClassHash | ClassZSet | ClassExpired | ClassEvicted | ClassStream | ClassModule

// FeedDefinition describes which changes a feed records, and for how long it keeps them.
type FeedDefinition struct {
	DB        int
	Name      string
	Prefixes  []string // at least one; "" matches all keys
	Classes   Class
	NewValues bool
	OldValues bool
	MaxValue  int   // larger values are left out of records, bytes
	MaxLen    int64 // records per stream; 0 for no limit
	MaxBytes  int64 // per stream; 0 for no limit
	Retain    int64 // maximum age of records in milliseconds; 0 for no limit
	Reject    bool  // never trim unacknowledged records, and refuse matching writes at a limit
}

// Errors of CreateFeed.
var (
	ErrFeedExists   = errors.New("a feed of that name exists with other options; change its limits with FEED.ALTER, or drop it first")
	ErrFeedKeyInUse = errors.New("a key of that name exists, and is not an empty stream; delete it, or choose another name")
	ErrTooManyFeeds = fmt.Errorf("there can be at most %d feeds", MaxFeeds)
)

// Validate returns an error if the definition exceeds a limit or contradicts itself.
func (d *FeedDefinition) Validate() error {
	switch {
	case d.Name == "" || len(d.Name) > MaxFeedNameLength:
		return fmt.Errorf("the name of a feed must have 1 to %d bytes", MaxFeedNameLength)
	case strings.ContainsAny(d.Name, "{}"):
		return errors.New("the name of a feed must not contain { or }, because its streams get hash tags of their own")
	case len(d.Prefixes) == 0 || len(d.Prefixes) > MaxFeedPrefixes:
		return fmt.Errorf("a feed can have 1 to %d prefixes", MaxFeedPrefixes)
	case slices.ContainsFunc(d.Prefixes, func(p string) bool { return len(p) > MaxFeedNameLength }):
		return fmt.Errorf("a prefix can have at most %d bytes", MaxFeedNameLength)
	case d.MaxValue < 0 || d.MaxValue > MaxFeedValue:
		return fmt.Errorf("MAXVALUE must be between 0 and %d", MaxFeedValue)
	case d.MaxBytes != 0 && d.MaxBytes < MinFeedBytes:
		return errors.New("MAXBYTES must be at least 64kb, or 0 for no limit")
	case d.Reject && d.MaxLen == 0 && d.MaxBytes == 0:
		return errors.New("ONFULL REJECT needs MAXLEN or MAXBYTES")
	case d.DB < 0 || d.DB >= Databases || d.Classes == 0 || d.Classes&^FeedClasses != 0 || d.MaxLen < 0 || d.Retain < 0:
		return errors.New("invalid definition of a feed")
	}
	return nil
}

// feed is a shard's state of one feed. Once it is in a FeedSet, it is never modified.
type feed struct {
	FeedDefinition
	streams   []string     // the feed's streams in this shard, sorted; includes those in frozen and importing slots
	active    string       // the stream that receives records; "" if the shard owns no slot
	departure feedPosition // the latest record that announced leaving slots
	arrivals  []feedArrival
	nodeQuota FeedQuota // what the leader allows the streams at its node's limit
}

// clone returns a copy that may be modified.
func (f *feed) clone() *feed {
	c := *f
	c.streams, c.arrivals = slices.Clone(f.streams), slices.Clone(f.arrivals)
	return &c
}

func (f *feed) hasStream(key []byte) bool {
	if !hasPrefix(key, f.Name) {
		return false
	}
	_, found := slices.BinarySearch(f.streams, string(key))
	return found
}

func (f *feed) addStream(key string) {
	if i, found := slices.BinarySearch(f.streams, key); !found {
		f.streams = slices.Insert(f.streams, i, key)
	}
}

// prefixList is a sorted list of at least one prefix, none of which starts with another.
type prefixList []string

func newPrefixList(prefixes []string) (list prefixList) {
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		if len(list) == 0 || !strings.HasPrefix(p, list[len(list)-1]) {
			list = append(list, p)
		}
	}
	return list
}

// matches reports whether key starts with one of the prefixes. Only the last one that does not sort after key can match.
func (list prefixList) matches(key []byte) bool {
	for len(list) > 1 {
		if mid := len(list) / 2; string(key) < list[mid] {
			list = list[:mid]
		} else {
			list = list[mid:]
		}
	}
	return hasPrefix(key, list[0])
}

func hasPrefix(key []byte, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
}

// feedMask is a set of indexes into FeedSet.all.
type feedMask uint32

func (m feedMask) first() int { return bits.TrailingZeros32(uint32(m)) }

// FeedSet is an immutable snapshot of a shard's feeds. A nil set is empty.
type FeedSet struct {
	all       []*feed      // sorted by database and name
	prefixes  []prefixList // of each feed
	byDB      [Databases]feedMask
	byByte    [256]feedMask // the feeds whose name or one of whose prefixes allows this first byte of a key
	oldValues feedMask
	rejecting feedMask
}

func newFeedSet(all []*feed) *FeedSet {
	if len(all) == 0 {
		return nil
	}
	s := &FeedSet{all: all}
	for i, f := range all {
		bit := feedMask(1) << i
		s.prefixes = append(s.prefixes, newPrefixList(f.Prefixes))
		s.byDB[f.DB] |= bit
		s.byByte[f.Name[0]] |= bit
		for _, p := range f.Prefixes {
			for c := range s.byByte {
				if p == "" || p[0] == byte(c) {
					s.byByte[c] |= bit
				}
			}
		}
		if f.OldValues {
			s.oldValues |= bit
		}
		if f.Reject {
			s.rejecting |= bit
		}
	}
	return s
}

// Feeds returns the shard's feeds, or nil if it has none. It needs no lock.
func (ks *Keyspace) Feeds() *FeedSet { return ks.catalog().feeds }

// Feeds returns the shard's feeds, or nil if it has none.
func (tx *Tx) Feeds() *FeedSet { return tx.ks.Feeds() }

func (s *FeedSet) list() []*feed {
	if s == nil {
		return nil
	}
	return s.all
}

// Definitions returns the definitions, sorted by database and name.
func (s *FeedSet) Definitions() (list []FeedDefinition) {
	for _, f := range s.list() {
		list = append(list, f.FeedDefinition)
	}
	return list
}

// Streams returns the names of the streams of the i-th definition. The caller must not modify the list.
func (s *FeedSet) Streams(i int) []string { return s.all[i].streams }

// InDatabase reports whether db has a feed.
func (s *FeedSet) InDatabase(db int) bool { return s != nil && s.byDB[db] != 0 }

// candidates returns a superset of the feeds that match key or have it as a stream.
func (s *FeedSet) candidates(db int, key []byte) feedMask {
	switch {
	case s == nil || db >= Databases:
		return 0
	case len(key) == 0:
		return s.byDB[db]
	}
	return s.byDB[db] & s.byByte[key[0]]
}

// match returns the feeds that record the changes of key. No feed records those of a feed's stream.
func (s *FeedSet) match(db int, key []byte) (matching feedMask, isStream bool) {
	for m := s.candidates(db, key); m != 0; m &= m - 1 {
		if s.all[m.first()].hasStream(key) {
			return 0, true
		}
		if s.prefixes[m.first()].matches(key) {
			matching |= m & -m
		}
	}
	return matching, false
}

// IsStream reports whether key is the stream of a feed. Such a key is never evicted.
func (s *FeedSet) IsStream(db int, key []byte) bool {
	_, isStream := s.match(db, key)
	return isStream
}

// NeedsOldValue reports whether a feed records the value that key has before a change. A command must then not delete
// or replace the key without loading it.
func (s *FeedSet) NeedsOldValue(db int, key []byte) bool {
	matching, _ := s.match(db, key)
	return matching != 0 && matching&s.oldValues != 0
}

// Concerns reports whether key matches a feed, or is the stream of one.
func (s *FeedSet) Concerns(db int, key []byte) bool {
	matching, isStream := s.match(db, key)
	return matching != 0 || isStream
}

// search returns the index that the named feed has or would have.
func (s *FeedSet) search(db int, name string) (i int, found bool) {
	return slices.BinarySearchFunc(s.list(), name, func(f *feed, name string) int {
		return cmp.Or(cmp.Compare(f.DB, db), cmp.Compare(f.Name, name))
	})
}

// setFeeds replaces the shard's feeds.
func (tx *Tx) setFeeds(all []*feed) {
	tx.RecordChanges() // pending changes and tails refer to feeds by index
	tx.CommitRecords()
	tx.ks.changeCatalogLocked(func(c *catalog) { c.feeds = newFeedSet(all) })
	tx.trackChanges()
}

// putFeed adds a feed, or replaces the one of the same name. f must not be modified afterwards.
func (tx *Tx) putFeed(f *feed) {
	all := slices.Clone(tx.Feeds().list())
	if i, found := tx.Feeds().search(f.DB, f.Name); found {
		all[i] = f
	} else {
		all = slices.Insert(all, i, f)
	}
	tx.setFeeds(all)
}

// CreateFeed adds a feed with a valid definition, and creates its stream if the shard owns any slot. It returns false
// if the same feed exists already. No slot may be frozen.
func (tx *Tx) CreateFeed(d FeedDefinition) (created bool, err error) {
	tx.beforeWrite()
	if existing, err := tx.Feeds().checkCreate(&d); existing != nil || err != nil {
		return false, err
	}
	f := &feed{FeedDefinition: d}
	if err := tx.adoptStream(f); err != nil {
		return false, err
	}
	tx.ks.invalidateExports(DatabasesOf(d.DB))
	tx.putFeed(f)
	tx.activateStream(f, nil)
	return true, nil
}

// checkCreate returns the feed that has the definition d already, or an error if d cannot be added.
func (s *FeedSet) checkCreate(d *FeedDefinition) (existing *feed, err error) {
	switch i, exists := s.search(d.DB, d.Name); {
	case exists && slices.Equal(s.all[i].Encode(), d.Encode()):
		return s.all[i], nil
	case exists:
		return nil, ErrFeedExists
	case len(s.list()) == MaxFeeds:
		return nil, ErrTooManyFeeds
	}
	return nil, nil
}

// DropFeed removes a feed with its streams, and reports whether it existed. No slot may be frozen. Running migrations
// restart, so that none brings the feed back.
func (tx *Tx) DropFeed(db int, name string) bool {
	tx.beforeWrite()
	tx.ks.restartMigrations(db)
	set := tx.Feeds()
	i, exists := set.search(db, name)
	if !exists {
		return false
	}
	for _, key := range set.all[i].streams {
		if key := []byte(key); tx.OwnsIn(db, key) && tx.Delete(db, key) {
			tx.Tell(db, key, Deleted)
		}
	}
	tx.setFeeds(slices.Delete(slices.Clone(set.all), i, i+1))
	return true
}
