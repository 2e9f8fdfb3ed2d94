package resp

import (
	"strconv"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

const (
	// maxBuffered is the length beyond which a Writer with a Spool moves its output out of Buf.
	maxBuffered = 256 << 10
	// maxUnspooled is the length up to which a reply stays in Buf if the spool is full, so that a short reply is never
	// lost because of other replies in the same writer.
	maxUnspooled = 4 << 10
)

// spoolState is the state of a Writer whose output has outgrown Buf.
type spoolState struct {
	spooled    *spool.Buffer // the output that precedes Buf, or nil
	replyStart int           // offset of the current reply in the output
	spoolErr   error         // why a part of the current reply was dropped
}

var _ reply.Spooler = (*Writer)(nil)

// Len returns the length of the output, including the spooled part.
func (w *Writer) Len() int { return w.spooled.Len() + len(w.Buf) }

// Output returns the output without copying it. The result is valid until the writer is next modified. If the caller
// clones the result, it must Reset the writer before using it again.
func (w *Writer) Output() Reply { return Reply{w.spooled, w.Buf} }

// Truncate removes all but the first n bytes of the output.
func (w *Writer) Truncate(n int) {
	if inBuf := n - w.spooled.Len(); inBuf >= 0 {
		w.Buf = w.Buf[:inBuf]
		return
	}
	w.spooled.Truncate(n)
	w.Buf = w.Buf[:0]
}

// Reset removes all output, and releases its blocks of the spool.
func (w *Writer) Reset() {
	w.spooled.Release()
	w.Buf, w.spoolState = w.Buf[:0], spoolState{}
}

// noRoomError begins the error that replaces a reply for which the spool has no room.
const noRoomError = "ERR the command was executed, but there is no room for its reply: "

// EndReply completes a reply. If the spool had no room for the reply, EndReply replaces it with an error and returns the cause.
func (w *Writer) EndReply() (err error) {
	if err = w.spoolErr; err != nil {
		w.spoolErr = nil
		w.Truncate(w.replyStart)
		w.Error(noRoomError + err.Error() + ". Request less at a time, raise max-reply-spill, or free disk space")
	}
	w.replyStart = w.Len()
	return err
}

// needsSpill reports whether the writer has a Spool, and appending n bytes would make Buf exceed maxBuffered.
func (w *Writer) needsSpill(n int) bool { return len(w.Buf)+n > maxBuffered && w.Spool != nil }

// spillIfFull moves Buf to the spool if it exceeds maxBuffered. It is called before a short element is appended.
func (w *Writer) spillIfFull() {
	if w.needsSpill(0) {
		w.spill(nil)
	}
}

// Raw appends bytes that are already encoded.
func (w *Writer) Raw(data []byte) {
	continuesSpool := w.spooled.Len() > w.replyStart && len(data) > maxUnspooled // a detour through Buf would copy the data twice
	if continuesSpool || w.needsSpill(len(data)) {
		w.spill(data)
		return
	}
	w.Buf = append(w.Buf, data...)
}

// Append appends a copy of an encoded reply.
func (w *Writer) Append(r Reply) {
	if err := r.Each(w.Raw); err != nil && w.spoolErr == nil {
		w.spoolErr = err
	}
}

// spill moves Buf to the spool and appends data. If that fails, the rest of the current reply is dropped.
func (w *Writer) spill(data []byte) {
	if w.spoolErr == nil {
		if w.spooled == nil {
			w.spooled = w.Spool.NewBuffer()
		}
		w.spooled.Overdraws = w.Overdraws
		n, err := w.spooled.Write(w.Buf)
		w.Buf = w.Buf[:copy(w.Buf, w.Buf[n:])]
		if err == nil && len(data) > maxUnspooled {
			n, err = w.spooled.Write(data)
			data = data[n:]
		}
		if err == nil || w.Len()+len(data)-w.replyStart <= maxUnspooled {
			w.Buf = append(w.Buf, data...)
			return
		}
		w.spoolErr = err
	}
	w.Truncate(w.replyStart) // other replies may need the space
}

// spillBulk is Bulk for a string that does not fit into Buf.
func (w *Writer) spillBulk(b []byte) {
	w.BeginBulk(len(b))
	w.Raw(b)
	w.EndBulk()
}

// BeginBulk implements reply.Spooler.
func (w *Writer) BeginBulk(n int) {
	w.Buf = append(strconv.AppendInt(append(w.Buf, '$'), int64(n), 10), '\r', '\n')
	if w.needsSpill(n) {
		w.spill(nil)
	}
}

// EndBulk implements reply.Spooler.
func (w *Writer) EndBulk() { w.Buf = append(w.Buf, '\r', '\n') }

// NewSection implements reply.Spooler.
func (w *Writer) NewSection() reply.Section {
	return &section{Writer: Writer{RESP3: w.RESP3, Spool: w.Spool, Overdraws: w.Overdraws}, parent: w}
}

// section implements reply.Section.
type section struct {
	Writer
	parent *Writer
}

// Flush implements reply.Section. Blocks are released as they are copied, so the bytes never occupy the spool twice.
func (s *section) Flush() {
	err := s.spoolErr
	for err == nil && s.spooled.Len() > 0 {
		copied := 0
		err = s.spooled.Peek(func(data []byte) {
			copied = len(data)
			s.parent.Raw(data)
		})
		s.spooled.Discard(copied)
	}
	if err == nil {
		s.parent.Raw(s.Buf)
	} else if s.parent.spoolErr == nil {
		s.parent.spoolErr = err
	}
	s.Reset()
}
