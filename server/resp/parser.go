// Package resp implements the Redis protocol. Parser parses requests incrementally, Writer encodes replies, and
// ReplyScanner finds the boundaries of replies from another server.
//
// # Parser
//
// The parser never scans a byte twice, however fragmented the input is. It copies nothing as long as a command fits in
// one block. Its state is the current block and the arguments parsed so far:
//
//	block   | args of complete commands | args of the current command | current token |   free   |
//	        0                                                         r               w         len
//
// Invariants:
//
//   - A token (a line, or a bulk argument) is contiguous in one block. When the block is nearly full, only the current
//     token moves, either to the start of the block or to a new block of at least twice the token's size. The total
//     number of bytes copied is therefore about the number received. A large argument gets its own block, which grows
//     towards the declared length. Whatever length a client declares, the parser allocates at most about twice the
//     bytes received.
//   - Parsed arguments never move. A full block that holds arguments of the current command is retired, and is freed
//     after the command completes.
//   - Only Buffer, Release and Reset reuse or free blocks, so the results of Next stay valid until one of them is
//     called.
//   - Whether a command is accepted depends only on its bytes, not on how they were fragmented.
//
// The parser differs from Redis 7.0 in two ways. Inline commands may contain NUL bytes, after which Redis waits
// forever. Counts and arguments must end with CRLF, whereas Redis skips any two bytes.
package resp

import (
	"bytes"
	"iter"
	"math"
)

// Parser splits a connection's input into commands. The zero value is ready to use. After Release, a parser without
// pending input holds no buffer. A Parser is not safe for concurrent use.
type Parser struct {
	// OffHeap allocates large arguments outside the Go heap, so that their memory is freed immediately after use. The
	// owner must call Reset before discarding the parser.
	OffHeap bool

	cur     *block
	r, w    int // cur.b[r:w] is the unparsed input, starting with the current token
	scanned int // cur.b[r:r+scanned] has been scanned and contains no line ending

	remainingArgs int // unparsed arguments of the current command; 0 between commands
	bulkLen       int // declared length of the current argument, if inBulk
	inBulk        bool

	argv         [][]byte // arguments of the commands returned since the last Buffer, then of the current command
	commandStart int      // argv[commandStart:] belongs to the current command
	argBytes     int64    // total length of the current command's parsed arguments

	retired  []*block // earlier blocks that still hold arguments, oldest first
	freeable int      // retired[:freeable] holds only arguments of returned commands

	err error
}

const (
	// argOverhead is the memory that an argument uses in addition to its bytes: one slice header.
	argOverhead = 24
	// maxPreallocatedBulk is the largest declared length for which an argument's whole buffer is allocated up front.
	maxPreallocatedBulk = 64 << 10
)

// Buffer returns free space to read input into. It has at least atLeast bytes, or the remaining length of the current
// argument if that is smaller. Buffer invalidates all arguments that Next has returned.
func (p *Parser) Buffer(atLeast int) []byte {
	p.dropReturned()
	need := max(atLeast, 1)
	if p.cur == nil {
		p.cur = newBlock(need)
		p.argv, p.cur.argv = p.cur.argv[:0], nil
		return p.cur.b
	}
	n := p.w - p.r
	if rest := p.bulkLen + 2 - n; p.inBulk && rest > 0 {
		need = min(need, rest)
	}
	movable := len(p.argv) == 0 // only the current token in the block is still needed
	if movable && n == 0 {
		p.r, p.w = 0, 0
	}
	oversized := len(p.cur.b) > maxPooledSize && movable && n+need <= minBlockSize // allocated for a large argument that is no longer needed
	switch {
	case oversized:
		p.moveToken(n+need, false)
	case len(p.cur.b)-p.w >= need:
	case movable && n <= len(p.cur.b)/2 && n+need <= len(p.cur.b):
		copy(p.cur.b, p.cur.b[p.r:p.w])
		p.r, p.w = 0, n
	default:
		p.moveToken(p.nextBlockSize(n, need), !movable && p.r > 0)
	}
	return p.cur.b[p.w:]
}

// Wrote records that the caller has filled the first n bytes of the slice from Buffer.
func (p *Parser) Wrote(n int) { p.w += n }

// Buffered returns the number of received bytes that do not belong to a command that Next has returned.
func (p *Parser) Buffered() int {
	return int(p.argBytes) + p.w - p.r
}

// IsEmpty reports whether the parser holds no input, not even the header of a command.
func (p *Parser) IsEmpty() bool { return p.Buffered() == 0 && p.remainingArgs == 0 && p.err == nil }

// Release frees the memory that the parser no longer needs. That is all of its memory, unless it holds a partial
// command or one that Next has not returned yet. Release invalidates all arguments that Next has returned.
func (p *Parser) Release() {
	if p.cur == nil {
		return
	}
	p.dropReturned()
	if len(p.argv) > 0 || p.r < p.w {
		return
	}
	if cap(p.argv) <= maxPooledArgs {
		p.cur.argv = p.argv
	}
	p.cur.free()
	p.cur, p.argv = nil, nil
	p.r, p.w = 0, 0
}

// Reset discards all input, frees all memory and restores the initial state. It is called when the connection closes.
func (p *Parser) Reset() {
	for _, blk := range p.retired {
		blk.free()
	}
	if p.cur != nil {
		p.cur.free()
	}
	*p = Parser{OffHeap: p.OffHeap}
}

// dropReturned discards the arguments of commands that Next has returned, and frees the retired blocks that held only
// those arguments.
func (p *Parser) dropReturned() {
	if p.commandStart > 0 {
		n := copy(p.argv, p.argv[p.commandStart:])
		clear(p.argv[n:])
		p.argv, p.commandStart = p.argv[:n], 0
	}
	if p.freeable > 0 {
		for _, blk := range p.retired[:p.freeable] {
			blk.free()
		}
		n := copy(p.retired, p.retired[p.freeable:])
		clear(p.retired[n:])
		p.retired, p.freeable = p.retired[:n], 0
	}
}

// nextBlockSize returns the size of the new block for a token of which n bytes have been received, when the next read
// requires need bytes of free space.
func (p *Parser) nextBlockSize(n, need int) int {
	size := max(2*n, n+need)
	if !p.inBulk || n >= p.bulkLen+2 {
		return size
	}
	total := p.bulkLen + 2
	if total <= maxPreallocatedBulk {
		return max(size, total)
	}
	if size = max(size, maxPreallocatedBulk); size > total-total/8 {
		return total // saves a move, notably when total is just above a power of two
	}
	return size
}

// moveToken copies the unparsed input to a new block of at least size bytes. The old block is freed, unless retire is
// set because it holds arguments of the current command.
func (p *Parser) moveToken(size int, retire bool) {
	next := p.newBlock(size)
	n := copy(next.b, p.cur.b[p.r:p.w])
	if retire {
		p.retired = append(p.retired, p.cur)
	} else {
		p.cur.free()
	}
	p.cur, p.r, p.w = next, 0, n
}

// Next returns the next complete command. ok is false if there is none. The arguments stay valid across calls to Next,
// until Buffer or Release is called. An error is a ProtocolError or ErrQueryBufferLimit, and all later calls return it
// too.
func (p *Parser) Next(lim *Limits) (args [][]byte, ok bool, err error) {
	if p.err != nil {
		return nil, false, p.err
	}
	for p.r < p.w {
		switch {
		case p.remainingArgs > 0:
			ok, err = p.parseBulks(lim)
		case p.cur.b[p.r] == '*':
			ok, err = p.parseMultibulkHeader(lim)
			if ok && err == nil {
				continue
			}
		default:
			ok, err = p.parseInline(lim)
		}
		if err == nil && !ok && lim.QueryBuffer > 0 && p.pendingSize() > lim.QueryBuffer {
			err = ErrQueryBufferLimit
		}
		if err != nil {
			p.err = err
			return nil, false, err
		}
		if !ok {
			return nil, false, nil
		}
		args = p.argv[p.commandStart:len(p.argv):len(p.argv)]
		p.commandStart, p.argBytes, p.freeable = len(p.argv), 0, len(p.retired)
		if len(args) > 0 { // empty lines are skipped
			return args, true, nil
		}
	}
	return nil, false, nil
}

// Peek yields the commands that Next will return, up to the first one that is incomplete, malformed or inline. It stores the
// arguments of each in room, if they fit.
func (p *Parser) Peek(lim *Limits, room [][]byte) iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		if p.err != nil || p.remainingArgs > 0 {
			return
		}
		q := Parser{cur: p.cur, r: p.r, w: p.w}
		for q.r < q.w && q.cur.b[q.r] == '*' {
			q.argv = room[:0]
			if ok, err := q.parseMultibulkHeader(lim); !ok || err != nil {
				return
			}
			if ok, err := q.parseBulks(lim); !ok || err != nil || len(q.argv) > 0 && !yield(q.argv) {
				return
			}
		}
	}
}

// pendingSize returns the memory in bytes that the incomplete command uses.
func (p *Parser) pendingSize() int64 {
	return p.argBytes + int64(len(p.argv)-p.commandStart)*argOverhead + int64(p.w-p.r)
}

// parseMultibulkHeader parses "*n\r\n", and records the argument count. A count below 1 is skipped without producing a
// command. ok is false if the line is incomplete.
func (p *Parser) parseMultibulkHeader(lim *Limits) (ok bool, err error) {
	n, state := p.parseCountLine('*', lim)
	switch {
	case state == lineTooLong:
		return false, errMultibulkCountLine
	case state == linePartial:
		return false, nil
	case state == lineBadEnd:
		return false, errLineEnd
	case state != lineNumber || n > int64(lim.MaxArgs):
		return false, errMultibulkLength
	case n > maxUnauthenticatedArgs && !lim.Authenticated:
		return false, errUnauthMultibulk
	}
	p.remainingArgs = int(max(n, 0))
	return true, nil
}

// parseBulks parses the current command's remaining arguments, as far as they have been received. ok reports whether
// the command is complete.
func (p *Parser) parseBulks(lim *Limits) (ok bool, err error) {
	for p.remainingArgs > 0 {
		if !p.inBulk {
			n, state := p.parseCountLine('$', lim)
			switch {
			case state == lineTooLong:
				return false, errBulkCountLine
			case state == linePartial:
				return false, nil
			case state == lineWrongPrefix:
				return false, expectedDollar(p.cur.b[p.r])
			case state == lineBadEnd:
				return false, errLineEnd
			case state != lineNumber || n < 0 || n > int64(lim.MaxBulk):
				return false, errBulkLength
			case n > maxUnauthenticatedBulk && !lim.Authenticated:
				return false, errUnauthBulk
			}
			p.bulkLen, p.inBulk = int(n), true
		}
		end := p.r + p.bulkLen
		if p.w < end+2 {
			return false, nil
		}
		if p.cur.b[end] != '\r' || p.cur.b[end+1] != '\n' { // the declared length is wrong
			return false, errLineEnd
		}
		p.argv = append(p.argv, p.cur.b[p.r:end:end])
		p.argBytes += int64(p.bulkLen)
		p.r = end + 2
		p.inBulk = false
		p.remainingArgs--
	}
	return true, nil
}

// expectedDollar returns Redis's error for an argument that starts with got instead of '$'.
func expectedDollar(got byte) error {
	switch got {
	case 0:
		return ProtocolError("expected '$', got '") // Redis's C string ends at the NUL
	case '\r', '\n':
		got = ' '
	}
	return ProtocolError("expected '$', got '" + string([]byte{got}) + "'")
}

// lineState is the outcome of parseCountLine.
type lineState int

const (
	linePartial lineState = iota
	lineNumber
	lineNotNumber
	lineWrongPrefix // the line does not begin with the prefix
	lineTooLong
	lineBadEnd // CR is not followed by LF
)

// parseCountLine parses a line that consists of prefix and an integer. It consumes the line only if the result is
// lineNumber.
func (p *Parser) parseCountLine(prefix byte, lim *Limits) (n int64, state lineState) {
	b := p.cur.b[p.r:p.w]
	// Fast path: a complete line with up to nine digits.
	if len(b) >= 4 && b[0] == prefix && b[1] >= '1' && b[1] <= '9' {
		v, i := int64(b[1]-'0'), 2
		for i < len(b) && i < 10 && b[i]-'0' <= 9 {
			v = v*10 + int64(b[i]-'0')
			i++
		}
		if i+1 < len(b) && b[i] == '\r' && b[i+1] == '\n' && i <= lim.MaxInline {
			p.r += i + 2
			p.scanned = 0
			return v, lineNumber
		}
	}
	i := bytes.IndexByte(b[p.scanned:], '\r')
	if i < 0 {
		p.scanned = len(b)
		if len(b) > lim.MaxInline {
			return 0, lineTooLong
		}
		return 0, linePartial
	}
	i += p.scanned
	p.scanned = i
	switch {
	case i > lim.MaxInline:
		return 0, lineTooLong
	case i+2 > len(b):
		return 0, linePartial
	case b[0] != prefix:
		return 0, lineWrongPrefix
	case b[i+1] != '\n':
		return 0, lineBadEnd
	}
	n, ok := parseInt(b[1:i])
	if !ok {
		return 0, lineNotNumber
	}
	p.r += i + 2
	p.scanned = 0
	return n, lineNumber
}

// parseInt parses a 64-bit integer in canonical form: without leading zeros, a plus sign or a negative zero.
func parseInt(b []byte) (n int64, ok bool) {
	negative := len(b) > 0 && b[0] == '-'
	if negative {
		b = b[1:]
	}
	if len(b) == 1 && b[0] == '0' && !negative {
		return 0, true
	}
	const maxDigits = 19 // 19 digits cannot overflow a uint64
	if len(b) == 0 || len(b) > maxDigits || b[0] == '0' {
		return 0, false
	}
	var u uint64
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		u = u*10 + uint64(c-'0')
	}
	if negative {
		return -int64(u), u <= -math.MinInt64
	}
	return int64(u), u <= math.MaxInt64
}
