package psync

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// theMark is one that a source might choose. It begins as it goes on, so that a piece of it looks like its beginning.
var theMark = strings.Repeat("ab", eofMarkLen/2-1) + "xy"

func TestFileHeaders(t *testing.T) {
	for text, want := range map[string]int64{
		"$5\r\n": 5, "\n\n\n$5\r\n": 5, "$0\r\n": 0, "$EOF:" + theMark + "\r\n": -1,
		"$EOF:short\r\n": -2, "$-1\r\n": -2, "+OK\r\n": -2, "-ERR no\r\n": -2, "\n\n": -2,
	} {
		in := bufio.NewReader(strings.NewReader(text))
		size, mark, err := FileHeader(func() ([]byte, error) { return in.ReadSlice('\n') })
		switch {
		case err != nil:
			size = -2
		case mark != nil && string(mark) == theMark:
			size = -1
		}
		if size != want {
			t.Errorf("%q: %d, %v", text, size, err)
		}
	}
}

// FuzzMark: a file ends at its mark, wherever that is torn, and what follows stays to be read.
func FuzzMark(f *testing.F) {
	f.Add([]byte("file"), []byte("more"), 1)
	f.Add([]byte(theMark[:eofMarkLen-2]), []byte(theMark), 7)
	f.Add([]byte("ab"+theMark[:10]), []byte(""), 64)
	f.Fuzz(func(t *testing.T, file, more []byte, piece int) {
		if bytes.Contains(append(bytes.Clone(file), theMark[:eofMarkLen-1]...), []byte(theMark)) {
			t.Skip("the file has the mark in it")
		}
		all := bytes.Join([][]byte{file, []byte(theMark), more}, nil)
		in := bufio.NewReaderSize(&pieces{all, max(piece, 1)}, 64)
		var got bytes.Buffer
		if err := copyToMark(&got, in, []byte(theMark)); err != nil {
			t.Fatal(err)
		}
		rest, err := io.ReadAll(in)
		if err != nil || !bytes.Equal(got.Bytes(), file) || !bytes.Equal(rest, more) {
			t.Errorf("got %q and %q, not %q and %q: %v", got.Bytes(), rest, file, more, err)
		}
	})
}

// pieces gives so many bytes at a time.
type pieces struct {
	left []byte
	size int
}

func (p *pieces) Read(b []byte) (int, error) {
	if len(p.left) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.left[:min(p.size, len(p.left))])
	p.left = p.left[n:]
	return n, nil
}

func TestMarkThatDoesNotCome(t *testing.T) {
	in := bufio.NewReader(iotest.OneByteReader(strings.NewReader("file" + theMark[:eofMarkLen-1])))
	if err := copyToMark(io.Discard, in, []byte(theMark)); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
}
