package collection

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
)

// String is a string that is too long for its key's entry. It is stored in pieces of equal length, and each piece is a
// node whose ID is its index. A piece that was never written has no node and reads as zeros, as do bytes beyond the end
// of a short piece.
type String struct {
	core
	peeked [maxPeeked]byte
	short  [16]byte    // see Part
	kept   *keptPieces // allocated on first use
	isKept bool        // the root and kept are valid until the next Open
}

// keptPieces has the pieces of a string of up to LargeString bytes that a command has read.
type keptPieces struct {
	has    [maxKeptPieces]bool
	pieces [maxKeptPieces][]byte
}

const maxKeptPieces = LargeString/pieceSize + 1

// load is core.load, and decides whether the string keeps its pieces.
func (s *String) load() (large bool) {
	if s.isKept {
		return true
	}
	_, large = s.core.load()
	if large && s.root.count <= LargeString && s.home.KeepsNodes() {
		if s.kept == nil {
			s.kept = new(keptPieces)
		}
		s.isKept, s.kept.has = true, [maxKeptPieces]bool{}
	}
	return large
}

// keptPiece returns a piece that the command has read before, or nil.
func (s *String) keptPiece(id uint32) []byte {
	if s.isKept && id < maxKeptPieces && s.kept.has[id] {
		return s.kept.pieces[id]
	}
	return nil
}

// readPiece returns the bytes of a piece, which may lack trailing zeros. The result is nil if it was never written or is unavailable.
func (s *String) readPiece(id uint32) []byte {
	if piece := s.keptPiece(id); piece != nil || !s.home.HasNode(id) {
		return piece
	}
	node := s.home.Node(id)
	if len(node) == 0 {
		return nil
	}
	if s.isKept && id < maxKeptPieces {
		s.kept.has[id], s.kept.pieces[id] = true, node[1:]
	}
	return node[1:]
}

// maxPeeked is the maximum length of a range that is read with PeekNode.
const maxPeeked = 256

// peek returns n bytes of a piece, which are valid until the next call, or nil if the piece has to be read.
func (s *String) peek(id uint32, at, n int) []byte {
	if n <= maxPeeked && s.home.PeekNode(s.peeked[:n], id, 1+at) {
		return s.peeked[:n]
	}
	return nil
}

const (
	// LargeString is the length in bytes beyond which a string is always stored in pieces.
	LargeString = 1 << 20
	// pieceSize leaves room in a block of 16 KiB for an entry's header, the key and the level.
	pieceSize = 16<<10 - 64
	// pieceLevel is the first byte of a piece, in place of the level of a leaf or page.
	pieceLevel = 0xff
)

var zeros [pieceSize]byte

// StringLen returns the length of a String, given the entry of its key.
func StringLen(entry []byte) int { return int(binary.LittleEndian.Uint64(entry[28:])) }

// Open binds the string to its home, whose key must hold a long string or not exist.
func (s *String) Open(home Home) { s.home, s.isKept = home, false }

// Len returns the length in bytes.
func (s *String) Len() int {
	if s.load() {
		return s.root.count
	}
	return 0
}

// Create creates a string of n zero bytes, which take no space. The caller must have released the key's old value.
func (s *String) Create(n int) {
	s.root = root{collection: s.home.NewCollection(), count: n}
	s.saveRoot()
}

// Write overwrites the bytes at offset from with data, and extends the string if necessary. A gap between the old end
// and from reads as zeros. data must not alias the string.
func (s *String) Write(from int, data []byte) {
	if !s.load() {
		return
	}
	before := s.root
	s.root.count = max(s.root.count, from+len(data))
	piece := s.piece
	if before.nodes == 0 { // checking for each piece could read the disk
		piece = s.addPiece
	}
	for len(data) > 0 {
		id, at := uint32(from/pieceSize), from%pieceSize
		n := min(len(data), pieceSize-at)
		copy(piece(id, at+n)[at:], data[:n])
		data, from = data[n:], from+n
	}
	if s.root != before {
		s.saveRoot()
	}
}

// piece returns a piece for writing, after creating or extending it to at least n bytes.
func (s *String) piece(id uint32, n int) []byte {
	if s.notePiece(id); !s.home.HasNode(id) {
		return s.addPiece(id, n)
	}
	old := len(s.home.Node(id))
	b := s.resizeNode(id, old, max(old, 1+n))
	b[0] = pieceLevel
	return b[1:]
}

// addPiece creates a piece of n bytes, and returns it for writing.
func (s *String) addPiece(id uint32, n int) []byte {
	s.root.nodes++
	s.root.size += int64(1 + n)
	b := s.home.AddNode(id, 1+n)
	b[0] = pieceLevel
	return b[1:]
}

// Range iterates over the bytes in [from, to) in parts, for to <= Len. Each part is valid until the next. The string
// must not be modified during the iteration.
func (s *String) Range(from, to int) iter.Seq[[]byte] {
	return func(yield func(part []byte) bool) {
		s.load()
		for from < to {
			id, at := uint32(from/pieceSize), from%pieceSize
			n := min(to-from, pieceSize-at)
			readAheadPieces(s.home, &s.root, id, to)
			piece := s.peek(id, at, n)
			if piece == nil {
				piece = s.readPiece(id)
				piece = piece[min(at, len(piece)):]
			}
			piece = piece[:min(n, len(piece))]
			if len(piece) > 0 && !yield(piece) {
				return
			}
			s.home.RecycleLeaf(id)
			if rest := n - len(piece); rest > 0 && !yield(zeros[:rest]) {
				return
			}
			from += n
		}
	}
}

// Inspect is like Range, but omits the zeros that are not stored, and passes each part's offset. It saves copying the parts, so visit must
// return quickly, and must not use the transaction.
func (s *String) Inspect(from, to int, visit func(offset int, part []byte)) {
	s.load()
	visitPiece := func(piece []byte) {
		at := from % pieceSize
		if end := min(at+to-from, len(piece)); at < end {
			visit(from, piece[at:end])
		}
	}
	visitNode := func(node []byte) { visitPiece(node[min(1, len(node)):]) }
	for ; from < to; from += pieceSize - from%pieceSize {
		id := uint32(from / pieceSize)
		readAheadPieces(s.home, &s.root, id, to)
		if !s.home.InspectNode(id, visitNode) {
			visitPiece(s.readPiece(id))
			s.home.RecycleLeaf(id)
		}
	}
}

// HasBits reports whether all bits at the given offsets are set. Bit 0 is the lowest bit of the first byte. The bits
// must lie within the string.
func (s *String) HasBits(offsets []uint64) bool {
	s.load()
	for i, x := range offsets {
		id, at := uint32(x>>3/pieceSize), int(x>>3%pieceSize)
		piece := s.keptPiece(id)
		if piece == nil {
			s.readAheadBits(offsets[i:])
			if piece = s.peek(id, at, 1); piece != nil {
				at = 0
			} else {
				piece = s.readPiece(id)
			}
		}
		if at >= len(piece) || piece[at]>>(x&7)&1 == 0 {
			return false
		}
	}
	return true
}

// SetBits sets the bits at the given offsets, which must lie within the string.
func (s *String) SetBits(offsets []uint64) {
	if !s.load() {
		return
	}
	before := s.root
	for i, x := range offsets {
		id, at := uint32(x>>3/pieceSize), int(x>>3%pieceSize)
		s.readAheadBits(offsets[i:])
		s.piece(id, at+1)[at] |= 1 << (x & 7)
	}
	if s.root != before {
		s.saveRoot()
	}
}

// AppendTo appends the bytes in [from, to) to b.
func (s *String) AppendTo(b []byte, from, to int) []byte {
	if piece, at := s.keptPiece(uint32(from/pieceSize)), from%pieceSize; from < to && at+to-from <= len(piece) {
		return append(b, piece[at:at+to-from]...)
	}
	for part := range s.Range(from, to) {
		b = append(b, part...)
	}
	return b
}

// Part returns a copy of the bytes in [from, to), which is valid until the next call. A few bytes need no allocation.
func (s *String) Part(from, to int) []byte {
	return s.AppendTo(slices.Grow(s.short[:0], to-from), from, to)
}

// Piece returns the piece that contains offset at, and the offset of its first byte. The piece may lack trailing zeros,
// and is nil if it was never written or is unavailable. The caller must have called Len since the key last changed.
func (s *String) Piece(at int) (start int, piece []byte) {
	id := uint32(at / pieceSize)
	s.notePiece(id)
	return int(id) * pieceSize, s.readPiece(id)
}

// PieceSize is the length of the pieces of a String, in bytes.
const PieceSize = pieceSize

type moveBuffer [4 * pieceSize]byte

var moveBuffers = sync.Pool{New: func() any { return new(moveBuffer) }}

// Move copies n bytes within the string, and extends it if necessary. The ranges may overlap.
func (s *String) Move(to, from, n int) {
	space := moveBuffers.Get().(*moveBuffer)
	defer moveBuffers.Put(space)
	buffer := space[:0]
	if max(to-from, from-to) < pieceSize && !s.home.ChargesVisits() {
		s.shift(from, n, to-from, buffer)
		return
	}
	for done := 0; done < n; done += len(buffer) {
		size := min(n-done, cap(buffer))
		at := done
		if to > from {
			at = n - done - size
		}
		buffer = s.AppendTo(buffer[:0], from+at, from+at+size)
		s.Write(to+at, buffer)
	}
}

// shift is Move by a distance of less than a piece. Only the bytes that move to another piece pass through the buffer.
func (s *String) shift(from, n, distance int, buffer []byte) {
	to := from + distance
	if length := s.Len(); to+n > length {
		s.Write(length, zeros[:to+n-length])
	}
	first, last := to/pieceSize, (to+n-1)/pieceSize
	for i := range last - first + 1 {
		id := first + i
		if distance > 0 {
			id = last - i
		}
		start, end := id*pieceSize, (id+1)*pieceSize
		source := span{max(to, start) - distance, min(to+n, end) - distance}
		inside, outside := span{max(source.from, start), min(source.to, end)}, span{source.from, min(source.to, start)}
		if distance < 0 {
			outside = span{max(source.from, end), source.to}
		}
		buffer = s.AppendTo(buffer[:0], outside.from, outside.to)
		before := s.root
		piece := s.piece(uint32(id), max(source.to+distance, inside.to)-start)
		if inside.from < inside.to {
			move(piece, inside.from+distance-start, inside.from-start, inside.to-inside.from)
		}
		if len(buffer) > 0 {
			copy(piece[outside.from+distance-start:], buffer)
		}
		if s.root != before {
			s.saveRoot()
		}
	}
}

// Truncate shortens the string to n bytes. Every byte of the string must have been written, because the removed pieces
// are not read.
func (s *String) Truncate(n int) {
	if !s.load() || n >= s.root.count {
		return
	}
	for start := n - n%pieceSize; start < s.root.count; start += pieceSize {
		id, size := uint32(start/pieceSize), 1+min(pieceSize, s.root.count-start)
		if start < n {
			s.resizeNode(id, size, 1+n-start)
		} else {
			s.removeNode(id, size)
		}
	}
	s.root.count = n
	s.saveRoot()
}

// copyPieces copies all pieces to a string of the same length.
func copyPieces(source, destination Home, r *root) {
	for id := range uint32((r.count + pieceSize - 1) / pieceSize) {
		if readAheadPieces(source, r, id, r.count); source.HasNode(id) {
			copyNode(source, destination, r, id, 1)
		}
	}
}
