package transfer

import (
	"hash/maphash"
	"math"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// fingerprint is a hash of a value that does not depend on the value's encoding. A missing key has the zero
// fingerprint. Fingerprints are comparable only within one process.
type fingerprint struct {
	kind value.Kind
	n    int // number of elements
	sum  uint64
}

var fingerprintSeed = maphash.MakeSeed()

// mix folds a sequence of strings into the hash before.
func mix(before uint64, words ...[]byte) uint64 {
	for _, w := range words {
		before = mixNumber(before, maphash.Bytes(fingerprintSeed, w))
	}
	return before
}

// mixNumber folds n into the hash before, using the SplitMix64 finalizer so that every input bit affects the result.
func mixNumber(before, n uint64) uint64 {
	n ^= before * 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}

func fingerprintOf(o rdb.Object) (p fingerprint) {
	p.add(o)
	return p
}

// add adds a value, or the next part of a collection, to the fingerprint.
func (p *fingerprint) add(o rdb.Object) {
	p.kind = o.Kind
	each := func(sum uint64) {
		p.n++
		p.sum += sum // independent of the order
	}
	if o.Kind.IsWhole() {
		each(mix(1, o.String))
		return
	}
	switch o.Kind {
	case value.List:
		for e := range o.Elements {
			p.n++
			p.sum = mix(p.sum, e)
		}
	case value.Set:
		if o.Timed != nil {
			for m := range o.Timed {
				if m.Deadline == 0 {
					each(mix(1, m.Name))
				} else {
					each(mixNumber(mix(1, m.Name), uint64(m.Deadline)))
				}
			}
			return
		}
		for e := range o.Elements {
			each(mix(1, e))
		}
	case value.Hash:
		if o.Timed != nil {
			for f := range o.Timed {
				each(mixNumber(mix(1, f.Name, f.Value), uint64(capDeadline(f.Deadline))))
			}
			return
		}
		for f, v := range o.Fields {
			each(mixNumber(mix(1, f, v), 0))
		}
	case value.ZSet:
		for m, score := range o.Scores {
			each(mixNumber(mix(1, m), math.Float64bits(score+0))) // adding 0 turns -0 into 0
		}
	case value.Stream:
		p.addStream(o.Stream)
	}
}

// addStream adds a stream with its groups, consumers and pending IDs. Delivery times and counts are ignored.
func (p *fingerprint) addStream(s *rdb.Stream) {
	p.n = 1
	number := func(id value.EntryID) { p.sum = mixNumber(mixNumber(p.sum, id.Ms), id.Seq) }
	number(s.Last)
	for id, fields := range s.Entries {
		p.n++
		number(id)
		p.sum = mix(p.sum, fields...)
	}
	groups := uint64(0)
	for _, g := range s.Groups {
		group := mixNumber(mixNumber(mix(1, g.Name), g.Last.Ms), g.Last.Seq)
		for _, c := range g.Consumers {
			consumer := mix(group, c.Name)
			groups += consumer
			for id := range c.Pending {
				groups += mixNumber(mixNumber(consumer, id.Ms), id.Seq)
			}
		}
		groups += group
	}
	p.sum = mixNumber(p.sum, groups)
}
