package replyio

import (
	"bufio"
	"errors"
	"io"
	"math"
	"strings"
	"testing"
)

// input returns a reader with a buffer of 16 bytes.
func input(text string) *bufio.Reader { return bufio.NewReaderSize(strings.NewReader(text), 16) }

func TestReadLine(t *testing.T) {
	in := input("+OK\r\n\r\nbare\n" + strings.Repeat("x", 20) + "\r\n")
	for _, want := range []string{"+OK", "", "bare"} {
		if got, err := ReadLine(in); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	if _, err := ReadLine(in); !errors.Is(err, bufio.ErrBufferFull) {
		t.Errorf("a long line: got %v, want %v", err, bufio.ErrBufferFull)
	}
}

func TestReadHeader(t *testing.T) {
	long := strings.Repeat("0123456789", 10)
	for _, c := range []struct {
		in       string
		maxBytes int
		want     string // the type byte and the text
		err      error
	}{
		{"+OK\r\n", 0, "+OK", nil},
		{"_\r\n", 0, "_", nil},
		{"-" + long + "\r\n", 100, "-" + long, nil},
		{"-" + long + "\r\n", 50, "", bufio.ErrBufferFull},
		{"-" + long + "\r\n", 0, "", bufio.ErrBufferFull},
		{"-" + long, 1000, "", io.EOF},
		{"", 0, "", io.EOF},
		{"\r\n", 0, "", ErrMalformed},
		{"+OK\n", 0, "", ErrMalformed},
	} {
		kind, text, err := ReadHeader(input(c.in), c.maxBytes)
		if got := string(kind) + string(text); !errors.Is(err, c.err) || err == nil && got != c.want {
			t.Errorf("%q with limit %d: got %q, %v; want %q, %v", c.in, c.maxBytes, got, err, c.want, c.err)
		}
	}
}

func TestReadBulk(t *testing.T) {
	for _, size := range []int{0, 5, maxPreallocation, maxPreallocation + 1} {
		want := strings.Repeat("x", size)
		in := input(want + "\r\n+next\r\n")
		if got, err := ReadBulk(in, size); err != nil || got == nil || string(got) != want {
			t.Errorf("size %d: got %d bytes, %v", size, len(got), err)
		}
		if line, err := ReadLine(in); string(line) != "+next" {
			t.Errorf("size %d: the next line is %q, %v; want +next", size, line, err)
		}
		for _, truncated := range []string{"", want[:size/2], want, want + "\r"} {
			if _, err := ReadBulk(input(truncated), size); !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%d of %d bytes: got %v, want %v", len(truncated), size, err, io.ErrUnexpectedEOF)
			}
		}
	}
	if _, err := ReadBulk(input("short"), math.MaxInt); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a size that cannot be allocated: got %v, want %v", err, io.ErrUnexpectedEOF)
	}
}
