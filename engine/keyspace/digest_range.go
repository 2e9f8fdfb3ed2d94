package keyspace

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"maps"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// Replicas compare their states range by range. Between two log entries, each of them hashes a few resident entries and
// pins its store (CaptureRange). It merges the two later, without the lock. How far a range reaches depends on the
// replica's memory, so the result is a running digest, which can be compared at any position.

// DigestPosition is a position in the order of all records: for each database its keys, then the nodes of its large
// collections. The zero value is the start.
type DigestPosition struct {
	Space int    `json:"space"` // twice the database's number, plus one for nodes
	Slot  uint16 `json:"slot"`
	Hash  uint64 `json:"hash"`
}

// Compare orders positions as cmp.Compare does.
func (p DigestPosition) Compare(q DigestPosition) int {
	return cmp.Or(cmp.Compare(p.Space, q.Space), cmp.Compare(p.Slot, q.Slot), cmp.Compare(p.Hash, q.Hash))
}

// NextDigestPosition returns p, or the start of the next namespace with records if that of p has none. ok is false at
// the end.
func (ks *Keyspace) NextDigestPosition(p DigestPosition) (next DigestPosition, ok bool) {
	ks.applyWholeBacklog()
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for ; p.Space >= 0 && p.Space < exportSpaces; p = (DigestPosition{Space: p.Space + 1}) {
		if p.Space == 0 || ks.spaceAtLocked(p).Len() > 0 { // an empty shard is compared too
			return p, true
		}
	}
	return p, false
}

func (ks *Keyspace) spaceAtLocked(p DigestPosition) *front.Space {
	if p.Space%2 == 1 {
		return ks.mu.dbs[p.Space/2].Nodes
	}
	return ks.mu.dbs[p.Space/2]
}

// Limits on one range.
const (
	digestResidentEntries = 1024 // hashed under the lock, up to about 1 MB
	digestRecords         = 4096
	digestBytes           = 8 << 20
	digestReads           = 512 // from the disk, one after the other
)

// RangeCapture is a range of records at one point in time. The caller must Close it.
type RangeCapture struct {
	dropped  droppedRanges
	from     DigestPosition
	start    store.Position
	end      front.Position
	resident []residentSum
	view     *store.View // nil if the whole range is resident
	slots    *SlotTable
	dead     map[collectionID]struct{}

	ks      *Keyspace
	spaces  [totalDatabases]*front.Space
	lens    [totalDatabases]int64
	lookups lookupTally // corrects lens
}

type residentSum struct {
	position  store.Position
	key       []byte
	sum       uint64
	tombstone bool
	isHead    bool // the sum needs the stored value
	expire    int64
}

// sumStored sets the sum from the record at the iterator, and returns the record's size.
func (s *residentSum) sumStored(it *store.Iter) (size int, err error) {
	record, err := it.Value()
	if err != nil {
		return 0, err
	}
	item, err := decodeRecord(record)
	if s.isHead {
		item.Expire = s.expire
	}
	s.sum = recordSum(it.Key(), item)
	return len(record), err
}

func recordSum(key []byte, it front.Item) uint64 {
	return xxh3.HashSeed(it.Value, xxh3.HashSeed(key, uint64(it.Expire)<<8|uint64(it.Kind)<<4|uint64(it.Enc)))
}

// CaptureRange captures the records from a position on. It reads nothing from disk.
func (ks *Keyspace) CaptureRange(from DigestPosition) (c *RangeCapture, err error) {
	if from.Space < 0 || from.Space >= exportSpaces || from.Slot >= front.Slots || from.Space%2 == 0 && from.Hash>>cursorHashBits != 0 {
		return nil, errors.New("the position of a digest is out of range")
	}
	ks.applyWholeBacklog()
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	sp := ks.spaceAtLocked(from)
	c = &RangeCapture{from: from, start: store.Position{Namespace: sp.Number, Slot: from.Slot, Hash: from.Hash}, slots: ks.SlotsOf(from.Space / 2), dropped: ks.mu.drops.all}
	if from.Space%2 == 1 {
		c.dead = maps.Clone(ks.mu.dead)
	}
	c.ks, c.spaces, c.lookups = ks, ks.mu.dbs, ks.deferred.sealLocked(nil)
	for db, sp := range c.spaces {
		c.lens[db] = sp.Len()
	}
	c.end = ks.front.Range(sp, from.Slot, from.Hash, digestResidentEntries, func(r front.Record) {
		position := store.Position{Namespace: r.Space, Slot: r.Slot, Hash: r.Hash}
		c.resident = append(c.resident, residentSum{position, bytes.Clone(r.Key), recordSum(r.Key, r.Item), r.Tombstone, r.ColdSize > 0, r.Expire})
	})
	if !ks.completeBetween(sp, front.Position{Space: sp.Number, Slot: from.Slot, Hash: from.Hash}, c.end) {
		c.view, err = ks.store.View()
	}
	return c, err
}

// Close releases the store.
func (c *RangeCapture) Close() error {
	if c.view == nil {
		return nil
	}
	return c.view.Close()
}

// RangeDigest is the running digest of the records before End.
type RangeDigest struct {
	End    DigestPosition `json:"end"`
	Counts uint64         `json:"counts"`
	// Sums has, for each record, its slot (2 bytes), its hash (8) and the digest up to it (8), in big-endian order.
	Sums []byte `json:"sums"`
}

const digestRecordSize = 2 + 8 + 8

// Before returns the digest of the range's records before end, which must not exceed End.
func (d *RangeDigest) Before(end DigestPosition, space int) (sum uint64) {
	for b := d.Sums; len(b) >= digestRecordSize; b = b[digestRecordSize:] {
		if (DigestPosition{space, binary.BigEndian.Uint16(b), binary.BigEndian.Uint64(b[2:])}).Compare(end) >= 0 {
			break
		}
		sum = binary.BigEndian.Uint64(b[10:])
	}
	return sum ^ d.Counts
}

// add appends a record, unless it belongs to a hidden slot or to a deleted collection. Replicas remove such records at
// different times.
func (c *RangeCapture) add(d *RangeDigest, p store.Position, sum uint64) {
	if _, dead := c.dead[collectionID{p.Namespace, p.Slot, p.Hash >> value.NodeBits}]; dead || c.slots.hidden(p.Slot) {
		return
	}
	if n := len(d.Sums); n > 0 {
		sum += binary.BigEndian.Uint64(d.Sums[n-8:])
	}
	d.Sums = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(d.Sums, p.Slot), p.Hash), sum)
}

// Digest reads the cold records of the range, or of its beginning if they are many. It changes no cache.
func (c *RangeCapture) Digest() (d RangeDigest, err error) {
	if err := c.ks.resolve(c.lookups, c.ks.yield); err != nil {
		return d, err
	}
	for db, sp := range c.spaces {
		d.Counts = d.Counts*31 + uint64(c.lens[db]-c.lookups.excess(sp, allSlots))
	}
	d.End = DigestPosition{c.from.Space, c.end.Slot, c.end.Hash}
	if c.end.Slot >= front.Slots {
		d.End = DigestPosition{Space: c.from.Space + 1}
	}
	var it *store.Iter
	if c.view != nil {
		if it, err = c.view.UncachedIter(store.InNamespace(c.start.Namespace).From(c.start)); err != nil {
			return d, err
		}
		defer func() { err = errors.Join(err, it.Close()) }()
	}
	end, last := store.Position{Namespace: c.end.Space, Slot: c.end.Slot, Hash: c.end.Hash}, c.start
	nextStored := func() bool { return it != nil && it.Next() && it.Position().Compare(end) < 0 }
	resident, stored := c.resident, nextStored()
	for records, size := 0, 0; stored || len(resident) > 0; records++ {
		order, next := 1, residentSum{} // negative: the resident entry is next; 0: it replaces the stored one
		if len(resident) > 0 {
			if order, next = -1, resident[0]; stored {
				order = compareKeys(next.position, next.key, it.Position(), it.Key())
			}
		}
		if order > 0 {
			next = residentSum{position: it.Position(), tombstone: c.dropped.contains(it.Position())}
		}
		if (records >= digestRecords || size >= digestBytes || stored && it.Reads() >= digestReads) && next.position != last {
			d.End = DigestPosition{c.from.Space, next.position.Slot, next.position.Hash}
			break
		}
		if last = next.position; order > 0 || order == 0 && next.isHead {
			n, err := next.sumStored(it)
			if err != nil {
				return d, err
			}
			size += n
		}
		if order <= 0 {
			resident = resident[1:]
		}
		if !next.tombstone {
			c.add(&d, next.position, next.sum)
		}
		if order >= 0 {
			stored = nextStored()
		}
	}
	return d, nil
}
