package value

import "math/bits"

// LCS is a longest common subsequence of two strings. The algorithm is bit-parallel over the second string (Crochemore, Iliopoulos,
// Pinzon, Reid, "A fast and practical bit-vector algorithm for the longest common subsequence problem", 2001). Each row of the
// table of lengths is stored as its steps: bit j is set if the length grows from column j to j+1. Computing 64 cells takes four
// instructions, and the traceback needs only these steps, one bit per cell.
type LCS struct {
	a, b   []byte
	length int
	steps  bitRows // empty if only the length is needed
}

// Match is a run of equal bytes: a[A:A+Len] and b[B:B+Len].
type Match struct {
	A, B, Len int
}

// LCSLength returns the length of a longest common subsequence of a and b.
func LCSLength(a, b []byte) int {
	l := LCS{a: a, b: b}
	l.fillTable(false)
	return l.length
}

// FindLCS computes a longest common subsequence of a and b. The result uses len(a)·len(b) bits of memory, and retains both strings.
func FindLCS(a, b []byte) *LCS {
	l := &LCS{a: a, b: b}
	l.fillTable(true)
	return l
}

// Length returns the length of the subsequence.
func (l *LCS) Length() int { return l.length }

// Sequence returns the subsequence. If there are several of the same length, it returns the one that Redis finds.
func (l *LCS) Sequence() []byte {
	out := make([]byte, l.length)
	at := l.length
	l.Matches(func(m Match) {
		at -= m.Len
		copy(out[at:], l.a[m.A:m.A+m.Len])
	})
	return out
}

// Matches calls visit for each contiguous run of the subsequence, from the last to the first.
func (l *LCS) Matches(visit func(Match)) {
	i, j := len(l.a), len(l.b)
	for i > 0 && j > 0 {
		run := 0
		for i > 0 && j > 0 && l.a[i-1] == l.b[j-1] {
			i, j, run = i-1, j-1, run+1
		}
		switch {
		case run > 0:
			visit(Match{A: i, B: j, Len: run})
		case l.steps.at(i-1, j-1):
			i-- // the length exceeds that of the cell to the left, so it comes from the cell above
		default:
			j--
		}
	}
}

// fillTable computes the table row by row, and sets l.length. If keepSteps is set, it stores the rows in l.steps. The complement v'
// of a row (a zero is a step) follows from that of the row above by v' = (v + (v AND m)) OR (v AND NOT m), where m marks the
// positions of the row's byte in b.
func (l *LCS) fillTable(keepSteps bool) {
	if len(l.a) == 0 || len(l.b) == 0 {
		return
	}
	words := (len(l.b) + 63) / 64
	bitmaps, bitmapIndex := positionBitmaps(l.a, l.b, words)
	if keepSteps {
		l.steps = newBitRows(len(l.a), len(l.b))
	}
	row := make([]uint64, words)
	for i := range row {
		row[i] = ^uint64(0)
	}
	for _, c := range l.a {
		m := bitmaps[int(bitmapIndex[c])*words:][:words]
		var carry uint64
		for w, v := range row {
			var sum uint64
			sum, carry = bits.Add64(v, v&m[w], carry)
			row[w] = sum | v&^m[w]
		}
		if keepSteps {
			l.steps.appendComplement(row)
		}
	}
	row[words-1] |= ^uint64(0) << (uint(len(l.b)-1)&63 + 1) // bits beyond the end of b are not steps
	for _, v := range row {
		l.length += bits.OnesCount64(^v)
	}
}

// positionBitmaps returns, for each distinct byte of a, a bitmap of its positions in b. The bitmaps are concatenated, and each is
// words long. bitmapIndex maps a byte to the index of its bitmap, or to -1 if the byte does not occur in a.
func positionBitmaps(a, b []byte, words int) (bitmaps []uint64, bitmapIndex [256]int16) {
	for i := range bitmapIndex {
		bitmapIndex[i] = -1
	}
	var n int16
	for _, c := range a {
		if bitmapIndex[c] < 0 {
			bitmapIndex[c] = n
			n++
		}
	}
	bitmaps = make([]uint64, int(n)*words)
	for j, c := range b {
		if bitmapIndex[c] >= 0 {
			bitmaps[int(bitmapIndex[c])*words+j/64] |= 1 << (uint(j) & 63)
		}
	}
	return bitmaps, bitmapIndex
}

// bitRows is a bit matrix that is filled row by row. The rows are concatenated without padding.
type bitRows struct {
	words []uint64
	width int
	end   uint // bits written
}

func newBitRows(rows, width int) bitRows {
	return bitRows{words: make([]uint64, (rows*width+63)/64), width: width}
}

// at reports whether the bit at row and column is set.
func (r *bitRows) at(row, column int) bool {
	n := uint(row*r.width + column)
	return r.words[n>>6]>>(n&63)&1 == 1
}

// appendComplement appends the complement of row as the next row.
func (r *bitRows) appendComplement(row []uint64) {
	left := uint(r.width)
	for _, v := range row {
		n := min(left, 64)
		steps := ^v << (64 - n) >> (64 - n)
		at, shift := r.end>>6, r.end&63
		r.words[at] |= steps << shift
		if shift+n > 64 {
			r.words[at+1] |= steps >> (64 - shift)
		}
		r.end += n
		left -= n
	}
}
