package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// The metadata of a large cluster takes hundreds of kilobytes, while a new version changes only a few shards. The log
// therefore carries only the differences between versions (diffEdits), and a node decodes only the nodes, shards and users
// whose bytes have changed (decoded.decodeNext).

// diffEdits returns the edits that turn the encoded metadata old into next.
func diffEdits(old, next []byte) []command.MetaEdit {
	offsets := map[string]int{}
	var oldUsers []byte
	var usersOffset int
	for at, piece := range splitPieces(old) {
		if bytes.HasPrefix(piece, usersField) {
			oldUsers, usersOffset = piece, at
		} else {
			offsets[string(piece)] = at
		}
	}
	list := []command.MetaEdit{{}}
	for _, piece := range splitPieces(next) {
		if bytes.HasPrefix(piece, usersField) {
			list = appendUserEdits(list, oldUsers, usersOffset, piece)
			continue
		}
		last := &list[len(list)-1]
		switch at, known := offsets[string(piece)]; {
		case !known:
			last.Text = append(last.Text, piece...)
		case len(last.Text) == 0 && at == last.Offset+last.Length:
			last.Length += len(piece)
		default:
			list = append(list, command.MetaEdit{Offset: at, Length: len(piece)})
		}
	}
	return list
}

// splitPieces splits encoded metadata before each node, shard, move and migration, and around the users. It yields each
// piece with its offset. The split points affect only the size of the edits, not their correctness.
func splitPieces(text []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		at := 0
		usersAt, listEnd := bytes.Index(text, usersField), 0
		if usersAt >= 0 { // the list of users is long, and has no split point
			listEnd = usersAt + max(bytes.IndexByte(text[usersAt:], ']'), 0)
		}
		sourceAt := listEnd + bytes.Index(text[listEnd:], []byte(`,"source":`))
		if sourceAt < listEnd {
			sourceAt = len(text)
		}
		for _, end := range []int{usersAt, sourceAt, len(text)} {
			for at < end {
				from := at + 1
				if at == usersAt {
					from = max(from, listEnd)
				}
				next := end
				if i := bytes.Index(text[from:end], []byte(`{"id":`)); i >= 0 {
					next = from + i
				}
				if !yield(at, text[at:next]) {
					return
				}
				at = next
			}
		}
	}
}

// decoded is an immutable Document together with its encoding.
type decoded struct {
	*Document // nil until there is a first version
	text      []byte
	nodes     decodedList[Node]
	shards    decodedList[Shard]
	users     decodedList[User]
}

// maxSkippedElements bounds the search of decodedList.findNear. The loss of a zone changes many neighboring shards.
const maxSkippedElements = 64

// decodedList is a decoded JSON array, together with the encoding of each element.
type decodedList[T any] struct {
	elements []T
	texts    [][]byte
}

// decodeNext decodes another version, with the same result as Decode. The result shares memory with the receiver, and
// retains text.
func (before *decoded) decodeNext(text []byte) (decoded, error) {
	after := decoded{text: text}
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
		after.users, rest, ok = before.decodeUserList(rest)
	}
	var d Document
	ok = ok && len(text) <= MaxDocument && strictJSON(slices.Concat(head, rest), &d) == nil && d.Nodes == nil && d.Shards == nil
	if ok && after.users.elements != nil {
		ok = d.Users != nil && d.Users.List != nil && len(d.Users.List) == 0
	}
	if !ok {
		d, err := Decode(text) // not in the layout that Encode produces
		return decoded{Document: &d, text: text}, err
	}
	d.Nodes, d.Shards = after.nodes.elements, after.shards.elements
	if after.users.elements != nil {
		d.Users.List = after.users.elements
	}
	if err := d.Validate(); err != nil {
		return decoded{}, fmt.Errorf("%w: %w", ErrDocument, err)
	}
	after.Document = &d
	return after, nil
}

// findNear returns the index of an element that matches, if it is at next or shortly after. Elements that have changed or have been
// removed lie in between.
func (before decodedList[T]) findNear(next int, matches func(i int) bool) (i int, found bool) {
	for i = next; i < min(next+maxSkippedElements, len(before.texts)); i++ {
		if matches(i) {
			return i, true
		}
	}
	return 0, false
}

// decodeNext decodes the array elements at the start of text, and returns the bytes after the closing bracket. It
// reuses each element whose bytes equal those of the receiver's next one, also after an insertion or a removal.
func (before decodedList[T]) decodeNext(text []byte) (after decodedList[T], rest []byte, ok bool) {
	after = decodedList[T]{make([]T, 0, len(before.elements)+1), make([][]byte, 0, len(before.elements)+1)}
	for next := 0; ; {
		var length int
		if i, known := before.findNear(next, func(i int) bool { return bytes.HasPrefix(text, before.texts[i]) }); known {
			next = i + 1
			after.elements, length = append(after.elements, before.elements[i]), len(before.texts[i])
		} else {
			r := json.NewDecoder(bytes.NewReader(text))
			r.DisallowUnknownFields()
			element := new(T)
			if r.Decode(element) != nil {
				return after, nil, false
			}
			after.elements, length = append(after.elements, *element), int(r.InputOffset())
		}
		after.texts = append(after.texts, text[:length])
		if text = text[length:]; len(text) == 0 || text[0] != ',' {
			rest, ok = bytes.CutPrefix(text, []byte("]"))
			after.elements = slices.Clip(after.elements)
			return after, rest, ok
		}
		text = text[1:]
	}
}
