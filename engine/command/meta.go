package command

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// LARDER.META expected document stores the meta group's document under MetaKey if the version of the one stored there is
// the expected one, 0 for none. It answers OK, or else the version of what is stored and changes nothing. The value is the
// version in decimal digits, a space, and the document.
//
// LARDER.META-EDIT expected offset length text [offset length text ...] does the same, and builds the new document out of the stored one: for
// each triple, it copies so many bytes from that offset and appends the text. So an entry is as long as the change, not as the document.
var metaCommands = []Command{
	{
		Name: internal + "META", Arity: 3, Flags: Write, Do: setMeta,
		Group: "generic", Since: "7.0.0", Summary: "Stores the cluster's document if nobody has changed it.",
	},
	{
		Name: internal + "META-EDIT", Arity: -5, Flags: Write, Do: editMeta,
		Group: "generic", Since: "7.0.0", Summary: "Changes parts of the cluster's document if nobody has changed it.",
	},
}

// MetaEditLevel is the feature level that all nodes need before LARDER.META-EDIT may stand in the log.
const MetaEditLevel = laterCommands

// MaxMeta is how many bytes the cluster's document may have.
const MaxMeta = 8 << 20

// MetaKey is where the meta group's engine has the document, in database 0.
const MetaKey = "larder:meta"

// MetaArgs are the arguments of LARDER.META.
func MetaArgs(expected uint64, document []byte) [][]byte {
	return [][]byte{[]byte(internal + "META"), strconv.AppendUint(nil, expected, 10), document}
}

// MetaEdit is a part of a new document: Length bytes of the stored document from Offset on, and then Text.
type MetaEdit struct {
	Offset, Length int
	Text           []byte
}

// MetaEditArgs are the arguments of LARDER.META-EDIT.
func MetaEditArgs(expected uint64, edits []MetaEdit) [][]byte {
	args := [][]byte{[]byte(internal + "META-EDIT"), strconv.AppendUint(nil, expected, 10)}
	for _, e := range edits {
		args = append(args, strconv.AppendInt(nil, int64(e.Offset), 10), strconv.AppendInt(nil, int64(e.Length), 10), e.Text)
	}
	return args
}

// SplitMeta splits a stored value into version and document.
func SplitMeta(stored []byte) (version uint64, document []byte, ok bool) {
	digits, document, ok := bytes.Cut(stored, []byte(" "))
	if !ok {
		return 0, nil, false
	}
	version, err := strconv.ParseUint(string(digits), 10, 64)
	return version, document, err == nil
}

func setMeta(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replaceMeta(tx, args[1], w, func(to, _ []byte) ([]byte, bool) { return append(to, args[2]...), true })
}

func editMeta(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replaceMeta(tx, args[1], w, func(to, stored []byte) ([]byte, bool) {
		edits, most := args[2:], len(to)+MaxMeta
		to = slices.Grow(to, len(stored)+len(stored)/16)
		for ; len(edits) >= 3; edits = edits[3:] {
			offset, badOffset := strconv.ParseUint(string(edits[0]), 10, 31)
			length, badLength := strconv.ParseUint(string(edits[1]), 10, 31)
			if badOffset != nil || badLength != nil || offset+length > uint64(len(stored)) || len(to)+int(length)+len(edits[2]) > most {
				return nil, false
			}
			to = append(append(to, stored[offset:offset+length]...), edits[2]...)
		}
		return to, len(edits) == 0
	})
}

// replaceMeta compares the stored version with the expected one, and then stores the document that build appends to the new version.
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
