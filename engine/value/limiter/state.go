package limiter

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
)

// magic is the prefix of every state. No text or number begins with it.
const magic = "\x00lim\x01"

// ErrNotOurs is returned for a string that is not a valid limiter state.
var ErrNotOurs = errors.New("the string is not a rate limiter's state")

// IsState reports whether a string starts like a state.
func IsState(s []byte) bool { return len(s) >= len(magic) && string(s[:len(magic)]) == magic }

// records holds the stored records that have not been matched to a limit of the request.
type records []*record

// extract removes the record for l and ordinal from k, and returns it and the remaining records. It returns a new record if k has
// none.
func (k records) extract(l *Limit, ordinal uint8) (*record, records) {
	for i, r := range k {
		if r.kind == l.Kind && r.every == l.Every && r.ordinal == ordinal {
			return r, slices.Delete(k, i, i+1)
		}
	}
	return &record{kind: l.Kind, ordinal: ordinal, every: l.Every}, k
}

// encode serializes the unexpired records, and returns the time at which the last of them expires. Beyond maxRecords, it drops
// those of others that expire first. state is nil if no record remains.
func encode(requested []*record, others records, now int64) (state []byte, until int64) {
	slices.SortStableFunc(others, func(a, b *record) int { return int(min(max(b.resetTime()-a.resetTime(), -1), 1)) })
	others = others[:min(len(others), maxRecords-len(requested))]
	for _, r := range append(slices.Clone(requested), others...) {
		end := r.resetTime()
		if end <= now {
			continue
		}
		if until = max(until, end); state == nil {
			state = append(make([]byte, 0, 64), magic...)
		}
		state = r.appendTo(state)
	}
	return state, until
}

// appendTo appends the encoding of r to b.
func (r *record) appendTo(b []byte) []byte {
	appendNumber := func(n int64) { b = binary.AppendUvarint(b, uint64(n)) }
	b = append(b, byte(r.kind)|r.ordinal<<4)
	appendNumber(r.every)
	switch r.kind {
	case Bucket:
		appendNumber(r.refill)
		appendNumber(r.at)
		appendNumber(r.used)
	case Fixed:
		appendNumber(r.at)
		appendNumber(r.used)
	case Window:
		appendNumber(int64(len(r.window)))
		last := int64(0)
		for i, s := range r.window {
			if i == 0 {
				appendNumber(s.index)
			} else {
				appendNumber(last - s.index)
			}
			appendNumber(s.tokens)
			last = s.index
		}
	}
	return b
}

// decode parses the output of encode. An empty state has no records.
func decode(state []byte) (all records, err error) {
	if len(state) == 0 {
		return nil, nil
	}
	if !IsState(state) {
		return nil, ErrNotOurs
	}
	d := decoder{b: state[len(magic):]}
	for len(d.b) > 0 && !d.failed {
		if len(all) == maxRecords {
			return nil, ErrNotOurs
		}
		all = append(all, d.readRecord())
	}
	if d.failed {
		return nil, ErrNotOurs
	}
	return all, nil
}

// decoder reads records from b. After the first error, failed stays set and the results are meaningless.
type decoder struct {
	b      []byte
	failed bool
}

// readNumber reads a uvarint in the range [lo, hi]. On failure it sets failed and returns lo.
func (d *decoder) readNumber(lo, hi int64) int64 {
	n, size := binary.Uvarint(d.b)
	if size <= 0 || n > uint64(hi) || int64(n) < lo {
		d.failed = true
		return lo
	}
	d.b = d.b[size:]
	return int64(n)
}

// readRecord reads and validates one record. d.b must not be empty.
func (d *decoder) readRecord() *record {
	r := &record{kind: Kind(d.b[0] & 15), ordinal: d.b[0] >> 4}
	d.b = d.b[1:]
	r.every = d.readNumber(1, MostEvery)
	const maxTime = math.MaxInt64 / 4 // leaves room to add durations without overflow
	switch r.kind {
	case Bucket:
		r.refill, r.at, r.used = d.readNumber(1, MostTokens), d.readNumber(0, maxTime), d.readNumber(0, maxBucketUnits)
	case Fixed:
		r.at, r.used = d.readNumber(0, maxTime/r.every-1), d.readNumber(0, maxUsedTokens)
	case Window:
		n := d.readNumber(1, slicesPerWindow+2)
		last := int64(0)
		for i := range n {
			s := timeSlice{}
			if i == 0 {
				s.index = d.readNumber(0, maxTime/r.sliceLength()-1)
			} else {
				s.index = last - d.readNumber(1, max(last, 1))
			}
			s.tokens = d.readNumber(1, maxUsedTokens)
			if d.failed || s.index < 0 {
				d.failed = true
				return r
			}
			r.window, last = append(r.window, s), s.index
		}
	default:
		d.failed = true
	}
	return r
}
