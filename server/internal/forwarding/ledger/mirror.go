package ledger

import (
	"encoding/binary"
	"errors"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/server/resp"
)

// A node without a replica uses a mirror of a ledger whose witness is another node. It sends the witness updates, and gets
// the outcomes once the ledger has closed. Numbers are uvarints, and bytes are preceded by their length.
//
//	update     last stream; for each changed stream: ID, confirmed call, count, reads (Read.Append)
//	outcomes   for each stream: ID, lostThrough, count; for each reply: sequence number, reply
//
// An update can reach the witness after the write that needs its reads, so those travel in the log instead.

var errMalformed = errors.New("malformed message about a ledger")

// NewMirror returns the mirror of a ledger that another node has opened.
func (n *Node) NewMirror(id, term uint64) *Ledger { return newLedger(n, id, term) }

// noteChangeLocked includes the stream of a mirror in the next Update.
func (s *Stream) noteChangeLocked() {
	if l := s.ledger; l.book == nil && !s.idle.Swap(true) {
		l.mu.changed = append(l.mu.changed, s)
	}
}

// Update returns the changes of a mirror since the previous call, or nil if there are none.
func (l *Ledger) Update() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.changed) == 0 {
		return nil
	}
	b := binary.AppendUvarint(nil, l.mu.lastStream)
	for _, s := range l.mu.changed {
		s.idle.Store(false)
		b = varint.Append(b, s.ID, s.confirmed.Load(), uint64(len(s.reads)))
		for _, r := range s.reads {
			b = r.Append(b)
		}
		s.dropReadsLocked(closedSeq)
	}
	clear(l.mu.changed)
	l.mu.changed = l.mu.changed[:0]
	return b
}

// ApplyUpdate applies the result of a mirror's Update.
func (l *Ledger) ApplyUpdate(update []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := varint.Decoder{Rest: update}
	lastStream := d.Uvarint()
	for d.More() {
		s, confirmed := l.streamLocked(d.Uvarint()), d.Uvarint()
		if s == nil {
			return errMalformed
		}
		s.confirmed.Store(confirmed)
		for n := d.Uvarint(); n > 0 && !d.Failed; n-- {
			if r := decodeRead(&d); !d.Failed {
				s.addReadLocked(r)
			}
		}
		if confirmed == closedSeq {
			s.closeLocked()
		} else {
			s.trimLocked()
		}
	}
	if d.Failed {
		return errMalformed
	}
	l.mu.lastStream = lastStream
	return nil
}

// WriteOutcomes writes the contents of a ledger for its mirror. It reports whether the ledger has closed, and w had room.
func (l *Ledger) WriteOutcomes(w *resp.Writer) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.state != Closed {
		return false
	}
	for _, s := range l.mu.streams {
		w.Raw(varint.Append(nil, s.ID, s.lostThrough, uint64(len(s.replies))))
		for _, k := range s.replies {
			w.Raw(varint.Append(nil, k.seq, uint64(k.reply.Len())))
			w.Append(k.reply)
		}
	}
	return w.EndReply() == nil
}

// CloseWith closes a mirror with the result of WriteOutcomes. If that is malformed, the mirror is lost.
func (l *Ledger) CloseWith(outcomes resp.Reply) {
	k := keeper{node: l.node}
	defer k.close()
	l.mu.Lock()
	d := outcomeDecoder{rest: outcomes}
	for d.rest.Len() > 0 && !d.failed {
		s, lostThrough := l.mu.streams[d.uvarint()], d.uvarint()
		for n := d.uvarint(); n > 0 && !d.failed; n-- {
			if seq, reply := d.uvarint(), d.take(d.uvarint()); s != nil && seq > s.confirmed.Load() {
				s.keepOutcomeLocked(seq, k.retain(reply))
			}
		}
		if s != nil {
			s.lostThrough = max(s.lostThrough, lostThrough)
		}
	}
	l.mu.Unlock()
	if d.failed {
		l.Lose()
		return
	}
	l.end(Closed)
}

// outcomeDecoder is varint.Decoder for bytes that may be in the spool.
type outcomeDecoder struct {
	rest   resp.Reply
	failed bool
}

func (d *outcomeDecoder) uvarint() uint64 {
	value, n := binary.Uvarint(d.rest.Prefix(binary.MaxVarintLen64))
	if n <= 0 {
		d.failed = true
		return 0
	}
	d.take(uint64(n))
	return value
}

func (d *outcomeDecoder) take(n uint64) resp.Reply {
	if n > uint64(d.rest.Len()) {
		d.failed = true
		return resp.Reply{}
	}
	taken := d.rest.Slice(0, int(n))
	d.rest = d.rest.Slice(int(n), d.rest.Len())
	return taken
}

// Lose records that an open ledger will not learn the outcomes.
func (l *Ledger) Lose() { l.end(Lost) }
