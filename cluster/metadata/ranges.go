package metadata

import (
	"iter"
	"slices"
)

// UnionRanges returns the slots that are in a or b, as sorted and merged ranges.
func UnionRanges(a, b []Range) []Range {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y Range) int { return int(x.From) - int(y.From) })
	var out []Range
	for _, r := range all {
		if n := len(out); n > 0 && int(r.From) <= int(out[n-1].To)+1 {
			out[n-1].To = max(out[n-1].To, r.To)
			continue
		}
		out = append(out, r)
	}
	return out
}

// SubtractRanges returns the slots of a that are not in b. Both must be sorted.
func SubtractRanges(a, b []Range) []Range {
	var out []Range
	for _, r := range a {
		from := int(r.From)
		for _, c := range b {
			if int(c.To) < from || c.From > r.To {
				continue
			}
			if from < int(c.From) {
				out = append(out, Range{From: uint16(from), To: c.From - 1})
			}
			from = int(c.To) + 1
		}
		if from <= int(r.To) {
			out = append(out, Range{From: uint16(from), To: r.To})
		}
	}
	return out
}

// Foreign returns the slots that the shard does not own.
func (s *Shard) Foreign() []Range { return SubtractRanges([]Range{{From: 0, To: Slots - 1}}, s.Slots) }

// RangesOverlap reports whether a and b have a slot in common.
func RangesOverlap(a, b []Range) bool {
	return slices.ContainsFunc(a, func(x Range) bool {
		return slices.ContainsFunc(b, func(y Range) bool { return x.From <= y.To && y.From <= x.To })
	})
}

// CountSlots returns the number of slots in the ranges.
func CountSlots(ranges []Range) int {
	n := 0
	for _, r := range ranges {
		n += int(r.To) - int(r.From) + 1
	}
	return n
}

// evenRanges splits all slots into n ranges whose sizes differ by at most one.
func evenRanges(n int) []Range {
	out := make([]Range, n)
	for i := range out {
		out[i] = Range{From: uint16(i * Slots / n), To: uint16((i+1)*Slots/n - 1)}
	}
	return out
}

// SplitRanges returns the first n slots of the ranges, and the others.
func SplitRanges(ranges []Range, n int) (first, rest []Range) {
	for _, r := range ranges {
		switch length := int(r.To-r.From) + 1; {
		case n >= length:
			first, n = append(first, r), n-length
		case n > 0:
			cut := r.From + uint16(n)
			first, rest, n = append(first, Range{From: r.From, To: cut - 1}), append(rest, Range{From: cut, To: r.To}), 0
		default:
			rest = append(rest, r)
		}
	}
	return first, rest
}

// SlotsIn yields the slots of the ranges in order.
func SlotsIn(ranges []Range) iter.Seq[uint16] {
	return func(yield func(uint16) bool) {
		for _, r := range ranges {
			for slot := int(r.From); slot <= int(r.To); slot++ {
				if !yield(uint16(slot)) {
					return
				}
			}
		}
	}
}
