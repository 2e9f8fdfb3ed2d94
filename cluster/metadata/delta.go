package metadata

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// The metadata of a large cluster takes hundreds of kilobytes, while a new version changes only a few shards. The log
// therefore carries only the differences between versions (decoded.EditsTo), and a node decodes only the nodes, shards and users
// whose bytes have changed (decoded.DecodeNext).

// editList builds the edits that produce a text from the previous one.
type editList struct {
	edits  []command.MetaEdit
	length int // of the text so far
}

// keep appends a range of the previous text.
func (l *editList) keep(offset, length int) {
	l.length += length
	if n := len(l.edits); n > 0 {
		if last := &l.edits[n-1]; len(last.Text) == 0 && last.Offset+last.Length == offset {
			last.Length += length
			return
		}
	}
	l.edits = append(l.edits, command.MetaEdit{Offset: offset, Length: length})
}

// insert appends new bytes.
func (l *editList) insert(text []byte) {
	l.length += len(text)
	if len(l.edits) == 0 {
		l.edits = append(l.edits, command.MetaEdit{})
	}
	last := &l.edits[len(l.edits)-1]
	last.Text = append(last.Text, text...)
}

// diff appends next. It keeps the pieces that are also in old, which begins at offset in the previous text.
func (l *editList) diff(old []byte, offset int, next []byte) {
	offsets := map[string]int{}
	for at, piece := range splitPieces(old) {
		offsets[string(piece)] = offset + at
	}
	for _, piece := range splitPieces(next) {
		if at, known := offsets[string(piece)]; known {
			l.keep(at, len(piece))
		} else {
			l.insert(piece)
		}
	}
}

// EditsTo returns the edits that turn the receiver's encoding into the result of d.Encode.
func (before *Decoded) EditsTo(d *Cluster) ([]command.MetaEdit, error) {
	head, tail, err := d.encodeWithoutUsers()
	if err != nil {
		return nil, err
	}
	var l editList
	l.diff(before.head, 0, head)
	if err := before.editUsers(&l, d.Users.list()); err != nil {
		return nil, err
	}
	l.diff(before.tail, len(before.head)+before.users.length, tail)
	return l.edits, checkEncodedLength(l.length)
}

// splitPieces splits a part of the encoded metadata before each node, shard, move and migration, and around the field of the users.
// It yields each piece with its offset. The split points affect only the size of the edits, not their correctness.
func splitPieces(text []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		at := 0
		for _, end := range []int{bytes.Index(text, usersField), bytes.Index(text, []byte(`,"source":`)), len(text)} {
			for at < end {
				next := end
				if i := bytes.Index(text[at+1:end], []byte(`{"id":`)); i >= 0 {
					next = at + 1 + i
				}
				if !yield(at, text[at:next]) {
					return
				}
				at = next
			}
		}
	}
}

// Decoded is an immutable Cluster together with its encoding, which consists of head, the elements of users, and tail.
type Decoded struct {
	*Cluster   // nil until there is a first version
	head, tail []byte
	nodes      decodedList[Node]
	shards     decodedList[Shard]
	users      decodedList[User]
}

// maxSkippedElements bounds the search of decodedList.findNear. The loss of a zone changes many neighboring shards.
const maxSkippedElements = 64

// decodedList is a decoded JSON array. It describes the encoding of each element by a hash, so that a new version can be decoded
// where the engine stores it, and no copy of it is kept.
type decodedList[T any] struct {
	elements  []T
	encodings []elementEncoding
	length    int // of the encoded array, without the brackets
}

type elementEncoding struct {
	hash           uint64
	offset, length int32 // in the encoded array
}

// elementSeed is random, so that no client can choose users whose hashes collide.
var elementSeed = maphash.MakeSeed()

// begins reports whether text starts with the encoding.
func (e elementEncoding) begins(text []byte) bool {
	return len(text) >= int(e.length) && maphash.Bytes(elementSeed, text[:e.length]) == e.hash
}

// DecodeNext decodes another version, with the same result as Decode. The result shares memory with the receiver, but
// not with text.
func (before *Decoded) DecodeNext(text []byte) (Decoded, error) {
	var after Decoded
	var tailLength int
	head, rest, ok := bytes.Cut(text, []byte(`,"nodes":[`))
	if ok {
		after.nodes, rest, ok = before.nodes.decodeNext(rest)
	}
	if ok {
		rest, ok = bytes.CutPrefix(rest, []byte(`,"shards":[`))
	}
	if ok {
		after.shards, rest, ok = before.shards.decodeNext(rest)
	}
	if ok {
		after.users, rest, tailLength, ok = before.decodeUserList(rest)
	}
	var d Cluster
	ok = ok && len(text) <= MaxBytes && DecodeStrictly(slices.Concat(head, rest), &d) == nil && d.Nodes == nil && d.Shards == nil
	if ok && after.users.elements != nil {
		ok = d.Users != nil && d.Users.List != nil && len(d.Users.List) == 0
	}
	if !ok {
		d, err := Decode(text) // not in the layout that Encode produces
		return Decoded{Cluster: &d, head: bytes.Clone(text)}, err
	}
	d.Nodes, d.Shards = after.nodes.elements, after.shards.elements
	if after.users.elements != nil {
		d.Users.List = after.users.elements
	}
	if err := d.validateAfter(before.users.elements); err != nil {
		return Decoded{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	after.Cluster = &d
	tailAt := len(text) - tailLength
	after.head, after.tail = bytes.Clone(text[:tailAt-after.users.length]), bytes.Clone(text[tailAt:])
	return after, nil
}

// findNear returns the index of the element with which text starts, if it is at next or shortly after. Elements that have changed or
// have been removed lie in between.
func (l *decodedList[T]) findNear(next int, text []byte) (i int, found bool) {
	for i = next; i < min(next+maxSkippedElements, len(l.encodings)); i++ {
		if l.encodings[i].begins(text) {
			return i, true
		}
	}
	return 0, false
}

// DecodeNext decodes the array elements at the start of text, and returns the bytes after the closing bracket. It
// reuses each element whose bytes equal those of the receiver's next one, also after an insertion or a removal.
func (l *decodedList[T]) decodeNext(text []byte) (after decodedList[T], rest []byte, ok bool) {
	after.elements, after.encodings = make([]T, 0, len(l.elements)+1), make([]elementEncoding, 0, len(l.elements)+1)
	for at, next := 0, 0; ; at += len(",") {
		var encoding elementEncoding
		if i, known := l.findNear(next, text[at:]); known {
			after.elements, encoding, next = append(after.elements, l.elements[i]), l.encodings[i], i+1
		} else {
			r := json.NewDecoder(bytes.NewReader(text[at:]))
			r.DisallowUnknownFields()
			element := new(T)
			if r.Decode(element) != nil {
				return after, nil, false
			}
			after.elements, encoding.length = append(after.elements, *element), int32(r.InputOffset())
			encoding.hash = maphash.Bytes(elementSeed, text[at:][:encoding.length])
		}
		encoding.offset = int32(at)
		after.encodings = append(after.encodings, encoding)
		at += int(encoding.length)
		if at == len(text) || text[at] != ',' {
			after.elements, after.length = slices.Clip(after.elements), at
			rest, ok = bytes.CutPrefix(text[at:], []byte("]"))
			return after, rest, ok
		}
	}
}
