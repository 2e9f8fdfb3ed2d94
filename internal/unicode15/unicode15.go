// Package unicode15 has the properties of Unicode 15.0 on which stored data depends. The tables of package unicode change with
// the version of Go, after which a search index would lose words, and a log entry could have another result.
package unicode15

import (
	"slices"
	"sort"
	"strconv"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Set is a set of runes: the sorted bounds of its half-open ranges.
type Set []rune

// Contains reports whether r is in the set.
func (s Set) Contains(r rune) bool {
	bounds, _ := slices.BinarySearch(s, r+1) // that are at most r
	return bounds%2 == 1
}

// mapping is a sorted list of runs. Each adds delta to every stride-th rune from first to last.
type mapping []struct{ first, last, stride, delta rune }

func (m mapping) apply(r rune) rune {
	i := sort.Search(len(m), func(i int) bool { return m[i].last >= r })
	if i < len(m) && m[i].first <= r && (r-m[i].first)%m[i].stride == 0 {
		return r + m[i].delta
	}
	return r
}

// ToLower maps r to lower case.
func ToLower(r rune) rune {
	if r <= unicode.MaxASCII {
		return unicode.ToLower(r)
	}
	return lower.apply(r)
}

// ToUpper maps r to upper case.
func ToUpper(r rune) rune { return upper.apply(r) }

// Quote is strconv.Quote, which escapes the runes that its version of Unicode lacks.
func Quote(s string) string {
	out := []byte{'"'}
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		if size > 1 && printable.Contains(r) {
			out = append(out, s[:size]...)
		} else {
			quoted := strconv.QuoteToASCII(s[:size])
			out = append(out, quoted[1:len(quoted)-1]...)
		}
		s = s[size:]
	}
	return string(append(out, '"'))
}

// foldPairs returns all pairs of different runes that are equal under simple case folding, sorted by the first.
var foldPairs = sync.OnceValue(func() (pairs [][2]rune) {
	seen := map[rune][]rune{} // by the smallest equal rune
	for _, run := range smallestFold {
		for r := run.first; r <= run.last; r += run.stride {
			smallest := r + run.delta
			for _, other := range append([]rune{smallest}, seen[smallest]...) {
				pairs = append(pairs, [2]rune{r, other}, [2]rune{other, r})
			}
			seen[smallest] = append(seen[smallest], r)
		}
	}
	slices.SortFunc(pairs, func(a, b [2]rune) int { return slices.Compare(a[:], b[:]) })
	return pairs
})

// OtherCases returns the runes outside the range from first to last that equal one within it under simple case folding.
func OtherCases(first, last rune) (others []rune) {
	pairs := foldPairs()
	for i := sort.Search(len(pairs), func(i int) bool { return pairs[i][0] >= first }); i < len(pairs) && pairs[i][0] <= last; i++ {
		if other := pairs[i][1]; other < first || other > last {
			others = append(others, other)
		}
	}
	return others
}
