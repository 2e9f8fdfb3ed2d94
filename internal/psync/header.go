package psync

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
)

// Refused is an error reply from a server.
type Refused string

func (r Refused) Error() string { return string(r) }

// errUnexpectedReply is wrapped by errors for replies that violate the replication protocol.
var errUnexpectedReply = errors.New("unexpected reply from the source")

const eofMarkLen = 40

// FileHeader reads the line that precedes an RDB file, and returns the file's size or its end marker. next returns one
// line. Empty lines, which the server sends until it is ready, are skipped.
func FileHeader(next func() ([]byte, error)) (size int64, mark []byte, err error) {
	for {
		line, err := next()
		if err != nil {
			return 0, nil, err
		}
		line = bytes.TrimRight(line, "\r\n")
		if len(line) == 0 {
			continue
		}
		if line[0] == '-' {
			return 0, nil, Refused(line[1:])
		}
		if mark, marked := bytes.CutPrefix(line, []byte("$EOF:")); marked && len(mark) == eofMarkLen {
			return 0, bytes.Clone(mark), nil
		}
		if size, err := strconv.ParseInt(string(line[1:]), 10, 64); err == nil && line[0] == '$' && size >= 0 {
			return size, nil, nil
		}
		return 0, nil, fmt.Errorf("%w: %.100q instead of an RDB file", errUnexpectedReply, line)
	}
}

// copyToMark copies in to out up to mark, which may span reads. It consumes the mark, but nothing after it.
func copyToMark(out io.Writer, in *bufio.Reader, mark []byte) error {
	for {
		if _, err := in.Peek(len(mark)); err != nil {
			return err
		}
		buffered, _ := in.Peek(in.Buffered())
		at := bytes.Index(buffered, mark)
		found := at >= 0
		if !found {
			at = len(buffered) - len(mark) + 1 // the remaining bytes may be a prefix of the mark
		}
		if _, err := out.Write(buffered[:at]); err != nil {
			return err
		}
		if found {
			at += len(mark)
		}
		if _, err := in.Discard(at); err != nil || found {
			return err
		}
	}
}
