package document

import (
	"encoding/binary"
	"math"
)

// A skipper lets a walk of a container in pieces pass over irrelevant children in a tight loop. It stays within the window, and leaves
// all unusual and malformed children to the walk. That therefore fetches the same pieces, and costs the same work.
type skipper struct {
	until   int    // only children that end at or before this offset are irrelevant
	most    int    // limit of skipped
	name    []byte // if hasName, a member with this name is relevant
	hasName bool
	skipped int
}

func skipUntil(offset int) skipper { return skipper{until: offset, most: math.MaxInt} }

// skip returns the offset of the first child from p on that it cannot pass over. last is the end of the container. s may be nil.
func (s *skipper) skip(t *Tree, p, last int, isObject bool) int {
	b, start := t.window.bytes, t.window.start
	if s == nil || p < start || t.budget.Work > maxWork {
		return p
	}
	i, end, lastHead, skipped := p-start, min(last, s.until)-start, len(b)-maxHeadSize, s.skipped
	for ; i < end && i <= lastHead && skipped < s.most; skipped++ {
		value := i
		if isObject {
			n := int(b[i])
			if value += 1 + n; n >= 0x80 || value > lastHead || s.isWanted(b[i+1:value]) {
				break
			}
		}
		size := 0
		switch kind := Kind(b[value]); {
		case kind == Array || kind == Object:
			size = headerSize + int(binary.LittleEndian.Uint32(b[value+1:]))
		case kind <= True:
			size = 1
		case kind < String:
			size = scalarSize
		case kind == String:
			size = Size(b[value:])
		}
		if size < 1 || size > end-value {
			break
		}
		i = value + size
	}
	s.skipped = skipped
	return start + i
}

// isWanted compares the last bytes first, because the names in a large object tend to share a prefix.
func (s *skipper) isWanted(name []byte) bool {
	n := len(name)
	return s.hasName && n == len(s.name) && (n == 0 || name[n-1] == s.name[n-1] && string(name) == string(s.name))
}
