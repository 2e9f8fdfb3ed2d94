package resp

import "errors"

// ReplyScanner finds the boundaries of replies in a server's output, however it is fragmented. It retains none of the
// input. The zero value is ready to use.
type ReplyScanner struct {
	remainingElements []int64 // for each unfinished aggregate, outermost first
	remainingBytes    int64   // of the current bulk string, including its CRLF
	inLine            bool
	kind              byte // type byte of the current line
	number            int64
	negative          bool
	err               error
}

var errMalformedReply = errors.New("resp: the server sent a malformed reply")

const (
	maxReplyDepth  = 1024
	maxReplyNumber = 1 << 40
)

// Feed scans the next bytes of the stream. For each reply that ends in b, it appends the offset after the reply to
// ends. After an error, all later calls fail.
func (s *ReplyScanner) Feed(b []byte, ends []int) ([]int, error) {
	for i := 0; i < len(b) && s.err == nil; {
		if s.remainingBytes > 0 {
			n := min(s.remainingBytes, int64(len(b)-i))
			s.remainingBytes -= n
			i += int(n)
			if s.remainingBytes == 0 && s.endElement() {
				ends = append(ends, i)
			}
			continue
		}
		c := b[i]
		i++
		switch {
		case !s.inLine:
			s.inLine, s.kind, s.number, s.negative = true, c, 0, false
		case c == '\n':
			s.inLine = false
			if s.endLine() {
				ends = append(ends, i)
			}
		case !s.lineHasLength():
		case c == '-':
			s.negative = true
		case c >= '0' && c <= '9':
			if s.number = s.number*10 + int64(c-'0'); s.number > maxReplyNumber {
				s.err = errMalformedReply
			}
		}
	}
	return ends, s.err
}

// lineHasLength reports whether the current line holds the length of a string or an aggregate.
func (s *ReplyScanner) lineHasLength() bool {
	switch s.kind {
	case '$', '=', '!', '*', '~', '>', '%':
		return true
	}
	return false
}

// endLine processes a completed line, and reports whether it completes a reply.
func (s *ReplyScanner) endLine() bool {
	switch s.kind {
	case '+', '-', ':', ',', '(', '#', '_':
		return s.endElement()
	case '$', '=', '!':
		if s.negative {
			return s.endElement()
		}
		s.remainingBytes = s.number + 2
		return false
	case '%':
		s.number *= 2
	case '*', '~', '>':
	default:
		s.err = errMalformedReply
		return false
	}
	if s.negative || s.number == 0 {
		return s.endElement()
	}
	if len(s.remainingElements) == maxReplyDepth {
		s.err = errMalformedReply
		return false
	}
	s.remainingElements = append(s.remainingElements, s.number)
	return false
}

// endElement counts a completed value towards the enclosing aggregates, and reports whether it completes a reply.
func (s *ReplyScanner) endElement() bool {
	for len(s.remainingElements) > 0 {
		top := &s.remainingElements[len(s.remainingElements)-1]
		if *top--; *top > 0 {
			return false
		}
		s.remainingElements = s.remainingElements[:len(s.remainingElements)-1]
	}
	return true
}
