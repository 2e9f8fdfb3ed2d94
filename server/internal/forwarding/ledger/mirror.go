package ledger

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/varint"
)

// A node without a replica uses a mirror of a ledger whose witness is another node. It sends the witness updates, and gets
// the outcomes once the ledger has closed. Numbers are uvarints, and bytes are preceded by their length.
//
//	update     last stream; for each changed stream: ID, confirmed call, count; for each read: sequence number, database,
//	           1 for RESP3 or 0, request
//	outcomes   for each stream: ID, lostThrough, count; for each reply: sequence number, reply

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
			protocol := uint64(0)
			if r.RESP3 {
				protocol = 1
			}
			b = varint.AppendBytes(varint.Append(b, r.Seq, uint64(r.DB), protocol), r.Request)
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
			seq, db, protocol, request := d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Bytes()
			if db >= keyspace.Databases {
				return errMalformed
			}
			s.addReadLocked(Read{Seq: seq, DB: int(db), RESP3: protocol != 0, Request: bytes.Clone(request)})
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

// Outcomes returns the contents of a ledger for its mirror. ok is false unless the ledger has closed.
func (l *Ledger) Outcomes() (b []byte, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.streams {
		b = varint.Append(b, s.ID, s.lostThrough, uint64(len(s.replies)))
		for _, k := range s.replies {
			b = varint.AppendBytes(binary.AppendUvarint(b, k.seq), k.reply)
		}
	}
	return b, l.mu.state == Closed
}

// CloseWith closes a mirror with the result of Outcomes, which it retains. If that is malformed, the mirror is lost.
func (l *Ledger) CloseWith(outcomes []byte) {
	l.mu.Lock()
	d := varint.Decoder{Rest: outcomes}
	for d.More() {
		s, lostThrough := l.mu.streams[d.Uvarint()], d.Uvarint()
		for n := d.Uvarint(); n > 0 && !d.Failed; n-- {
			if seq, reply := d.Uvarint(), d.Bytes(); s != nil {
				s.keepLocked(seq, reply)
			}
		}
		if s != nil {
			s.lostThrough = max(s.lostThrough, lostThrough)
		}
	}
	l.mu.Unlock()
	if d.Failed {
		l.Lose()
		return
	}
	l.end(Closed)
}

// Lose records that an open ledger will not learn the outcomes.
func (l *Ledger) Lose() { l.end(Lost) }
