package keyspace

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// Versions of the encoded state that each checkpoint stores. Integers are uvarints unless noted:
//
//	version     1 byte
//	seed        8 bytes, little-endian
//	clock       Unix milliseconds; then the number of its resets and the shift of tokens (from version 14)
//	offset      of the clock, in two's complement (from version 16)
//	next        number of the next namespace
//	collections number of the last large collection (from version 2)
//	streams     1 if a stream has ever been stored, else 0 (from version 7)
//	token       most recent fencing token (from version 8)
//	newest      highest kind of value that has been stored (from version 9)
//	databases   number of databases that follow (from version 4; FirstDatabases before)
//	per database:
//	            namespace number
//	            number of keys with a TTL
//	            number of hashes and sets with field TTLs (from version 7)
//	            keys per slot; see appendSlotCounts
//	            nodes per slot, in the same encoding (from version 2)
//	slots       see slots_state.go (from version 3)
//	libraries   see libraries.go (from version 5)
//	scripts     see scripts.go (from version 5)
//	placements  see placement.go (from version 10)
//	indexes     see indexes.go (from version 11)
//	feeds       see feeds_state.go (from version 12)
//	settings    see database_settings.go (from version 13)
//	redelivery  see unconfirmed.go (from version 18)
//	queues      see queues.go (from version 19)
//
// A checkpoint uses the lowest version that can represent the state. That makes the encoding canonical across releases, which repairs
// need: they compare a state byte for byte with that of another replica, or with one that they have rebuilt from a backup.
// Versions 1 and 2 are only read. The others are written in these cases:
//
//	3   none of the following applies
//	4   a database beyond FirstDatabases has been used
//	5   there are libraries or scripts
//	6   a stream has been stored; same layout as 5, but releases without streams reject it
//	7   hash fields have TTLs
//	8   there are notes, or a token has been issued; the hidden databases follow the visible ones
//	9   a JSON document, filter or sketch has been stored
//	10  large collections are displaced
//	11  search indexes are defined
//	12  change feeds are defined
//	13  settings of databases have been logged
//	14  the clock has been reset, or slots have come from a shard whose clock has
//	15  databases have migrated separately
//	16  the clock has an offset
//	18  a database has an option such as redelivery, or popped elements are unconfirmed
//	19  a database is marked as a queue
const (
	stateVersion            = stateWithQueues
	stateWithQueues         = 19
	stateWithRedelivery     = 18
	stateWithOffset         = 16
	stateWithoutOffset      = 15
	stateWithOneSlotTable   = 14
	stateWithoutResets      = 13
	stateWithoutSettings    = 12
	stateWithoutFeeds       = 11
	stateWithoutIndexes     = 10
	stateWithoutPlacements  = 9
	stateWithoutDocuments   = 8
	stateWithoutNotes       = 7
	stateWithoutFields      = 6
	stateWithoutStreams     = 5
	stateWithoutLibraries   = 4
	stateWithFirstDatabases = 3
)

// checkpointState is the part of the state that BeginCheckpoint captures under the lock.
type checkpointState struct {
	catalog
	scriptsByUse []*KeptScript // Apply changes the order without replacing the catalog

	seed        uint64
	clock       int64
	clockResets uint64
	clockOffset int64
	tokenShift  int64
	nextSpace   uint32
	dbs         [totalDatabases]*front.Space
	usedDBs     int // number of databases to encode
	keysWithTTL [totalDatabases]int64
	keys        int64

	keysWithFieldTTLs  [totalDatabases]int64 // hashes and sets with field TTLs, per database
	totalWithFieldTTLs int64

	lastCollection uint64
	lastToken      uint64
	placements     placements

	unconfirmedSlots []uint64
	queues           DatabaseSet

	migrations    []migration
	lastForgotten uint64
	hasStreams    bool
	maxKind       value.Kind
}

// captureStateLocked returns the parts of the current state that a checkpoint stores as metadata.
func (ks *Keyspace) captureStateLocked() checkpointState {
	t := checkpointState{seed: ks.mu.seed, clock: ks.clock.Load(), nextSpace: ks.mu.nextSpace, dbs: ks.mu.dbs, lastCollection: ks.mu.lastCollection}
	t.catalog = *ks.catalog()
	t.scriptsByUse = t.scripts.list()
	t.usedDBs, t.migrations, t.lastForgotten = FirstDatabases, cloneMigrations(ks.mu.migrations), ks.mu.lastForgotten
	t.hasStreams, t.maxKind, t.lastToken, t.placements = ks.mu.hasStreams, ks.mu.maxKind, ks.mu.lastToken, ks.mu.placements
	t.clockResets, t.clockOffset, t.tokenShift = ks.ClockResets(), ks.ClockOffset(), ks.mu.tokenShift
	t.unconfirmedSlots, t.queues = ks.unconfirmedSlots(), ks.queues.stored.load()
	for db, sp := range t.dbs {
		t.keysWithTTL[db], t.keysWithFieldTTLs[db] = sp.Timed(), sp.TimedFields()
		t.totalWithFieldTTLs += t.keysWithFieldTTLs[db]
		if db < Databases {
			t.keys += sp.Len()
		}
		if db >= t.usedDBs && (sp.Number != defaultSpaceNumber(db) || sp.Len()+sp.Nodes.Len() > 0) {
			t.usedDBs = db + 1
		}
	}
	return t
}

// encode serializes the state in the lowest version that can represent it. counts[i] holds the number of live entries
// per slot of spaces[i].
func (t *checkpointState) encode(spaces []*front.Space, counts [][]uint32) []byte {
	b := []byte{stateWithFirstDatabases}
	switch {
	case !t.queues.IsZero():
		b[0] = stateWithQueues
	case t.usesRedelivery():
		b[0] = stateWithRedelivery
	case t.clockOffset != 0:
		b[0] = stateWithOffset
	case t.slots.ByDatabase():
		b[0] = stateWithoutOffset
	case t.clockResets > 0 || t.tokenShift > 0:
		b[0] = stateWithOneSlotTable
	case len(t.settings.List) > 0 || t.settings.OmitsKeys || t.feeds.hasByteLimits():
		b[0] = stateWithoutResets
	case t.feeds != nil:
		b[0] = stateWithoutSettings
	case len(t.indexes) > 0:
		b[0] = stateWithoutFeeds
	case len(t.placements) > 0:
		b[0] = stateWithoutIndexes
	case t.maxKind > value.Stream:
		b[0] = stateWithoutPlacements
	case t.lastToken > 0 || t.usedDBs > Databases:
		b[0] = stateWithoutDocuments
	case t.totalWithFieldTTLs > 0:
		b[0] = stateWithoutNotes
	case t.hasStreams:
		b[0] = stateWithoutFields
	case t.libraries != nil || len(t.scriptsByUse) > 0:
		b[0] = stateWithoutStreams
	case t.usedDBs > FirstDatabases:
		b[0] = stateWithoutLibraries
	}
	b = binary.LittleEndian.AppendUint64(b, t.seed)
	b = binary.AppendUvarint(b, uint64(t.clock))
	if b[0] > stateWithoutResets {
		b = appendNumbers(b, t.clockResets, uint64(t.tokenShift))
	}
	if b[0] > stateWithoutOffset {
		b = binary.AppendUvarint(b, uint64(t.clockOffset))
	}
	b = binary.AppendUvarint(b, uint64(t.nextSpace))
	b = binary.AppendUvarint(b, t.lastCollection)
	if b[0] > stateWithoutFields {
		streams := byte(0)
		if t.hasStreams {
			streams = 1
		}
		b = append(b, streams)
	}
	if b[0] > stateWithoutNotes {
		b = binary.AppendUvarint(b, t.lastToken)
	}
	if b[0] > stateWithoutDocuments {
		b = append(b, byte(t.maxKind))
	}
	if b[0] > stateWithFirstDatabases {
		b = binary.AppendUvarint(b, uint64(t.usedDBs))
	}
	for db, sp := range t.dbs[:t.usedDBs] {
		b = binary.AppendUvarint(b, uint64(sp.Number))
		b = binary.AppendUvarint(b, uint64(t.keysWithTTL[db]))
		if b[0] > stateWithoutFields {
			b = binary.AppendUvarint(b, uint64(t.keysWithFieldTTLs[db]))
		}
		for _, sp := range []*front.Space{sp, sp.Nodes} {
			var slots []uint32
			if i := slices.Index(spaces, sp); i >= 0 {
				slots = counts[i]
			}
			b = appendSlotCounts(b, slots)
		}
	}
	b = t.appendSlots(b, b[0])
	if b[0] >= stateWithoutStreams {
		b = appendScripts(t.libraries.append(b), t.scriptsByUse)
	}
	if b[0] > stateWithoutPlacements {
		b = t.placements.append(b)
	}
	if b[0] > stateWithoutIndexes {
		b = appendIndexes(b, t.indexes)
	}
	if b[0] > stateWithoutFeeds {
		b = t.feeds.append(b)
	}
	if b[0] > stateWithoutSettings {
		b = append(b, t.settings.encodeLimits()...)
	}
	if b[0] >= stateWithRedelivery {
		b = t.appendRedelivery(b)
	}
	if b[0] >= stateWithQueues {
		b = appendNumbers(b, t.queues.low, t.queues.high)
	}
	return b
}

// appendSlotCounts encodes the non-zero counts as pairs of (empty slots to skip, count), terminated by a skip of
// front.Slots.
func appendSlotCounts(b []byte, slots []uint32) []byte {
	skip := uint64(0)
	for _, n := range slots {
		if n == 0 {
			skip++
			continue
		}
		b = binary.AppendUvarint(b, skip)
		b = binary.AppendUvarint(b, uint64(n))
		skip = 0
	}
	return binary.AppendUvarint(b, front.Slots)
}

// stateReader decodes an encoded state. ok becomes false at the first malformed field.
type stateReader struct {
	b  []byte
	ok bool
}

// uvarint decodes the next integer. If that is malformed, it clears r.ok and returns 0.
func (r *stateReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.ok, r.b = false, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

// slotCounts decodes the output of appendSlotCounts. It returns nil if all counts are zero.
func (r *stateReader) slotCounts() (slots []uint32) {
	for i := uint64(0); ; i++ {
		skip := r.uvarint()
		if !r.ok || skip > front.Slots {
			r.ok = false
			return nil
		}
		if i += skip; i >= front.Slots {
			return slots
		}
		if slots == nil {
			slots = make([]uint32, front.Slots)
		}
		slots[i] = uint32(r.uvarint())
	}
}

// StateSeed returns the hash seed of an encoded state.
func StateSeed(b []byte) (uint64, error) {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return 0, fmt.Errorf("%w: unknown version", ErrState)
	}
	return binary.LittleEndian.Uint64(b[1:]), nil
}

// decodeState initializes the keyspace and the namespaces of its empty front from an encoded state.
func (ks *Keyspace) decodeState(b []byte) error {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return fmt.Errorf("%w: unknown version", ErrState)
	}
	large := b[0] > 1
	ks.mu.seed = binary.LittleEndian.Uint64(b[1:])
	r := &stateReader{b: b[9:], ok: true}
	ks.clock.Store(int64(r.uvarint()))
	resets := uint64(0)
	if ks.mu.tokenShift = 0; b[0] > stateWithoutResets {
		resets, ks.mu.tokenShift = r.uvarint(), int64(r.uvarint())
	}
	ks.clockResets.Store(resets)
	offset := int64(0)
	if b[0] > stateWithoutOffset {
		offset = int64(r.uvarint())
	}
	ks.clockOffset.Store(offset)
	ks.mu.nextSpace = uint32(r.uvarint())
	if large {
		ks.mu.lastCollection = r.uvarint()
	}
	ks.mu.hasStreams = b[0] > stateWithoutStreams
	if b[0] > stateWithoutFields {
		ks.mu.hasStreams = r.uvarint() > 0
	}
	ks.mu.lastToken = 0
	if b[0] > stateWithoutNotes {
		ks.mu.lastToken = r.uvarint()
	}
	ks.mu.maxKind = value.None
	if b[0] > stateWithoutDocuments {
		newest := r.uvarint()
		if newest > uint64(value.Newest) {
			return fmt.Errorf("%w: there are values of kind %d", ErrState, newest)
		}
		ks.mu.maxKind = value.Kind(newest)
	}
	used := uint64(FirstDatabases)
	if b[0] > stateWithFirstDatabases {
		if used = r.uvarint(); used > totalDatabases {
			return fmt.Errorf("%w: %d databases", ErrState, used)
		}
	}
	ks.storedKeys.Store(0)
	for db := range int(used) {
		number := uint32(r.uvarint())
		timed, fields := int64(r.uvarint()), int64(0)
		if b[0] > stateWithoutFields {
			fields = int64(r.uvarint())
		}
		slots := r.slotCounts()
		var nodes []uint32
		if large {
			nodes = r.slotCounts()
		}
		if !r.ok {
			return fmt.Errorf("%w: bad slot counts", ErrState)
		}
		ks.mu.dbs[db] = ks.addSpace(number, slots, timed, nodes)
		ks.mu.dbs[db].SetTimedFields(fields)
		if db < Databases {
			ks.storedKeys.Add(ks.mu.dbs[db].Len())
		}
	}
	ks.addDefaultSpaces(int(used))
	c, err := ks.decodeSections(r, b[0])
	if err != nil {
		return err
	}
	ks.replaceCatalogLocked(c)
	if b[0] >= stateWithRedelivery {
		if err := ks.decodeUnconfirmed(r); err != nil {
			return err
		}
	}
	return ks.decodeQueues(r, b[0])
}

// decodeSections decodes the sections from the slots to the settings. It installs the migrations and the placements, and returns
// the rest.
func (ks *Keyspace) decodeSections(r *stateReader, version byte) (c *catalog, err error) {
	c = &catalog{}
	if version >= stateWithFirstDatabases {
		c.slots, err = ks.decodeSlots(r, version)
	}
	if version > stateWithoutLibraries && err == nil {
		c.libraries, err = r.libraries()
	}
	if version > stateWithoutLibraries && err == nil && len(r.b) > 0 { // the earliest states with libraries have no scripts section
		c.scripts, err = r.scripts(ks)
	}
	if version > stateWithoutPlacements && err == nil {
		err = ks.decodePlacements(r)
	}
	if version > stateWithoutIndexes && err == nil {
		c.indexes, err = r.indexes()
	}
	if version > stateWithoutFeeds && err == nil {
		c.feeds, err = r.feeds()
	}
	if version > stateWithoutSettings && err == nil {
		c.settings, err = r.storedSettings(version)
	}
	return c, err
}
