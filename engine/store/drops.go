package store

import (
	"bytes"
	"slices"
)

// drops holds the ranges that a checkpoint deletes. They are sorted, merged, and then split at table boundaries: Pebble rejects
// overlapping tables, range deletions included, so no range may extend into the next table.
type drops struct {
	ranges []Range
}

// add adds a range, which may overlap others.
func (d *drops) add(r Range) { d.ranges = append(d.ranges, r) }

// merge sorts the ranges, and merges those that overlap or are adjacent.
func (d *drops) merge() {
	slices.SortFunc(d.ranges, func(a, b Range) int { return bytes.Compare(a.from, b.from) })
	joined := d.ranges[:0]
	for _, r := range d.ranges {
		if n := len(joined); n > 0 && bytes.Compare(r.from, joined[n-1].to) <= 0 {
			if bytes.Compare(r.to, joined[n-1].to) > 0 {
				joined[n-1].to = r.to
			}
			continue
		}
		joined = append(joined, r)
	}
	d.ranges = joined
}

// takeBelow removes the parts of the ranges that are below bound, and passes them to fn in order.
func (d *drops) takeBelow(bound []byte, fn func(from, to []byte) error) error {
	for len(d.ranges) > 0 {
		r := &d.ranges[0]
		if bytes.Compare(r.from, bound) >= 0 {
			return nil
		}
		if bytes.Compare(r.to, bound) > 0 {
			from := r.from
			r.from = slices.Clone(bound)
			return fn(from, r.from)
		}
		if err := fn(r.from, r.to); err != nil {
			return err
		}
		d.ranges = d.ranges[1:]
	}
	return nil
}
