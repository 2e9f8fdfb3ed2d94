package command

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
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

// MetaEditLevel is the feature level that all nodes must support before LARDER.META-EDIT may be logged.
const MetaEditLevel = levelGatedCommands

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
	replaceMeta(tx, args[1], w, func(to, _ []byte) ([]byte, bool) { return append(to, args[2]...), true })
}

// editMeta implements LARDER.META-EDIT.
func editMeta(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replaceMeta(tx, args[1], w, func(to, stored []byte) ([]byte, bool) {
		edits, limit := args[2:], len(to)+MaxMeta
		to = slices.Grow(to, len(stored)+len(stored)/16)
		for ; len(edits) >= 3; edits = edits[3:] {
			offset, badOffset := strconv.ParseUint(string(edits[0]), 10, 31)
			length, badLength := strconv.ParseUint(string(edits[1]), 10, 31)
			if badOffset != nil || badLength != nil || offset+length > uint64(len(stored)) || len(to)+int(length)+len(edits[2]) > limit {
				return nil, false
			}
			to = append(append(to, stored[offset:offset+length]...), edits[2]...)
		}
		return to, len(edits) == 0
	})
}

// replaceMeta performs the compare-and-set and writes the reply. If the version matches, build receives the new version
// prefix and the stored document, and appends the new document to the prefix.
func replaceMeta(tx *keyspace.Tx, expectedText []byte, w reply.Writer, build func(to, stored []byte) (value []byte, ok bool)) {
	expected, err := strconv.ParseUint(string(expectedText), 10, 64)
	if err != nil || expected == 1<<64-1 {
		w.Error(reply.NotInteger)
		return
	}
	version, stored := uint64(0), []byte(nil)
	if e, found := tx.Peek(0, []byte(MetaKey)); found && e.Kind == value.String {
		version, stored, _ = SplitMeta(tx.Whole(0, []byte(MetaKey), e))
	}
	if version != expected {
		w.Int(int64(version))
		return
	}
	text, ok := build(append(strconv.AppendUint(nil, expected+1, 10), ' '), stored)
	if !ok {
		w.Error(reply.Syntax)
		return
	}
	tx.Put(0, []byte(MetaKey), keyspace.Entry{Kind: value.String, Value: text})
	w.Simple(reply.OK)
}
