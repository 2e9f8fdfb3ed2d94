package logstream

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/larder-db/larder/aof"
)

// Entry is an entry of a shard's log.
type Entry struct {
	Index  uint64
	Term   uint64
	Before uint64 // term of the previous entry
	Data   []byte // nil if the entry is not a command
}

// ErrGone is returned when the requested entries have already been truncated. Callers on other nodes recognize it by
// its text.
var ErrGone = errors.New("the log was cut")

// Decode decodes a log stream whose first entry has index from, and calls visit for each entry.
func Decode(r io.Reader, from uint64, visit func(e Entry) error) error {
	in := bufio.NewReaderSize(r, 64<<10)
	before, err := binary.ReadUvarint(in)
	for e := (Entry{Index: from}); err == nil; e.Index++ {
		e.Before = before
		if e.Term, err = binary.ReadUvarint(in); err != nil {
			break
		}
		if e.Term == 0 {
			return nil
		}
		if e.Data, err = readEntryData(in); err != nil {
			break
		}
		if err := visit(e); err != nil {
			return err
		}
		before = e.Term
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("the log stream is incomplete: %w", err)
}

// readEntryData reads an entry's length and data. It returns nil for an entry that is not a command.
func readEntryData(in *bufio.Reader) ([]byte, error) {
	size, err := binary.ReadUvarint(in)
	if err != nil || size == 0 {
		return nil, err
	}
	if size > aof.MaxEntrySize+1 {
		return nil, fmt.Errorf("an entry of %d bytes is too large", size)
	}
	data := bytes.NewBuffer([]byte{}) // grows with the data received, since size is untrusted
	_, err = io.CopyN(data, in, int64(size-1))
	return data.Bytes(), err
}
