package command

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// metaCommands update the cluster metadata, which the meta group stores under MetaKey as a decimal version, a space,
// and the document.
//
//	LARDER.META expected document
//	LARDER.META-EDIT expected offset length text [offset length text ...]
//
// Both are compare-and-set operations. If the stored version equals expected (0 if nothing is stored), they store the
// new document with the next version and reply OK. Otherwise they change nothing and reply with the stored version.
//
// META-EDIT builds the new document from the stored one: for each triple, it copies length bytes from offset and then
// appends text. The size of the log entry therefore depends on the change, not on the document.
var metaCommands = []Command{
	{
		Name: internalPrefix + "META", Arity: 3, Flags: Write, Do: setMeta,
		Group: "generic", Since: "7.0.0", Summary: "Replaces the cluster metadata if its version matches.",
	},
	{
		Name: internalPrefix + "META-EDIT", Arity: -5, Flags: Write, Do: editMeta,
		Group: "generic", Since: "7.0.0", Summary: "Edits the cluster metadata if its version matches.",
	},
}

// MaxMeta is the maximum size of the cluster metadata, in bytes.
const MaxMeta = 8 << 20

// MetaKey is the key in database 0 of the meta group that holds the cluster metadata.
const MetaKey = "larder:meta"

// MetaArgs returns a LARDER.META command.
func MetaArgs(expected uint64, document []byte) [][]byte {
	return [][]byte{[]byte(internalPrefix + "META"), strconv.AppendUint(nil, expected, 10), document}
}

// MetaEdit describes one part of a new document: Length bytes of the stored document starting at Offset, followed by
// Text.
type MetaEdit struct {
	Offset, Length int
	Text           []byte
}

// MetaEditArgs returns a LARDER.META-EDIT command.
func MetaEditArgs(expected uint64, edits []MetaEdit) [][]byte {
	args := [][]byte{[]byte(internalPrefix + "META-EDIT"), strconv.AppendUint(nil, expected, 10)}
	for _, e := range edits {
		args = append(args, strconv.AppendInt(nil, int64(e.Offset), 10), strconv.AppendInt(nil, int64(e.Length), 10), e.Text)
	}
	return args
}

// SplitMeta splits the value of MetaKey into its version and document. ok is false if the value is malformed.
func SplitMeta(stored []byte) (version uint64, document []byte, ok bool) {
	digits, document, ok := bytes.Cut(stored, []byte(" "))
	if !ok {
		return 0, nil, false
	}
	version, err := strconv.ParseUint(string(digits), 10, 64)
	return version, document, err == nil
}

// setMeta implements LARDER.META.
func setMeta(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if m, ok := matchMeta(tx, args[1], w); ok {
		tx.Put(0, []byte(MetaKey), keyspace.Entry{Kind: value.String, Value: append(m.nextPrefix, args[2]...)})
		w.Simple(reply.OK)
	}
}

// editMeta implements LARDER.META-EDIT.
func editMeta(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	m, ok := matchMeta(tx, args[1], w)
	if !ok {
		return
	}
	edits, length, ok := m.parseEdits(args[2:])
	switch {
	case !ok:
		w.Error(reply.Syntax)
		return
	case m.isInOnePiece && length <= collection.LargeString && keepsOrder(edits):
		applyInPlace(tx.Grow(0, []byte(MetaKey), max(length, len(m.value)), m.encoding), edits)
		if length < len(m.value) {
			tx.Grow(0, []byte(MetaKey), length, m.encoding)
		}
	default:
		next := make([]byte, 0, length)
		for _, e := range edits {
			next = append(append(next, m.value[e.Offset:e.Offset+e.Length]...), e.Text...)
		}
		tx.Put(0, []byte(MetaKey), keyspace.Entry{Kind: value.String, Value: next})
	}
	w.Simple(reply.OK)
}

// storedMeta describes the value of MetaKey, which may be missing.
type storedMeta struct {
	value, document []byte // document is the end of value
	encoding        value.Encoding
	isInOnePiece    bool
	nextPrefix      []byte // the next version and a space
}

// matchMeta returns the stored metadata if it has the expected version. Otherwise it writes the reply.
func matchMeta(tx *keyspace.Tx, expectedText []byte, w reply.Writer) (m storedMeta, ok bool) {
	expected, err := strconv.ParseUint(string(expectedText), 10, 64)
	if err != nil || expected == 1<<64-1 {
		w.Error(reply.NotInteger)
		return m, false
	}
	var version uint64
	if e, found := tx.Peek(0, []byte(MetaKey)); found && e.Kind == value.String {
		m.value, m.encoding, m.isInOnePiece = tx.Whole(0, []byte(MetaKey), e), e.Enc, !e.Long()
		version, m.document, _ = SplitMeta(m.value)
	}
	if version != expected {
		w.Int(int64(version))
		return m, false
	}
	m.nextPrefix = append(strconv.AppendUint(nil, expected+1, 10), ' ')
	return m, true
}

// parseEdits converts the arguments that edit the document to edits of the whole value. It also returns the length of their result.
func (m *storedMeta) parseEdits(args [][]byte) (edits []MetaEdit, length int, ok bool) {
	edits = []MetaEdit{{Text: m.nextPrefix}}
	for ; len(args) >= 3; args = args[3:] {
		offset, badOffset := strconv.ParseUint(string(args[0]), 10, 31)
		kept, badLength := strconv.ParseUint(string(args[1]), 10, 31)
		length += int(kept) + len(args[2])
		if badOffset != nil || badLength != nil || offset+kept > uint64(len(m.document)) || length > MaxMeta {
			return nil, 0, false
		}
		edits = append(edits, MetaEdit{Offset: len(m.value) - len(m.document) + int(offset), Length: int(kept), Text: args[2]})
	}
	return edits, len(m.nextPrefix) + length, len(args) == 0
}

// keepsOrder reports whether the ranges that edits copy are in ascending order, and do not overlap.
func keepsOrder(edits []MetaEdit) bool {
	end := 0
	for _, e := range edits {
		if e.Length == 0 {
			continue
		}
		if e.Offset < end {
			return false
		}
		end = e.Offset + e.Length
	}
	return true
}

// applyInPlace applies edits that satisfy keepsOrder to b, which has room for their result. It moves only the ranges
// whose offset changes: first those that move down, and then, from the end, those that move up. No range is therefore overwritten
// before it has moved.
func applyInPlace(b []byte, edits []MetaEdit) {
	at := 0
	for _, e := range edits {
		if at < e.Offset {
			copy(b[at:], b[e.Offset:e.Offset+e.Length])
		}
		at += e.Length + len(e.Text)
	}
	for _, e := range slices.Backward(edits) {
		at -= len(e.Text)
		copy(b[at:], e.Text)
		at -= e.Length
		if at > e.Offset {
			copy(b[at:], b[e.Offset:e.Offset+e.Length])
		}
	}
}
