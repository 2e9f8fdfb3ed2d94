package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// The document of a large cluster has hundreds of kilobytes, and a version changes a few of its shards. So the log has only the differences
// between versions (edits), and a node decodes only the nodes and shards whose bytes are new (decoded.next).

// edits returns the edits that make the bytes of a new version out of those of the old one.
func edits(old, next []byte) []command.MetaEdit {
	offsets := map[string]int{}
	for at, piece := range pieces(old) {
		offsets[string(piece)] = at
	}
	list := []command.MetaEdit{{}}
	for _, piece := range pieces(next) {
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

// pieces cuts a document's bytes before each node, shard, move and migration, and around the users. It yields the pieces with their offsets. Where
// the cuts are decides how long the edits are, not whether they are right.
func pieces(text []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		at := 0
		for _, end := range []int{bytes.Index(text, []byte(`,"users":`)), bytes.Index(text, []byte(`,"source":`)), len(text)} {
			for at < end {
				length := 1 + bytes.Index(text[at+1:end], []byte(`{"id":`))
				if length == 0 {
					length = end - at
				}
				if !yield(at, text[at:at+length]) {
					return
				}
				at += length
			}
		}
	}
}

// decoded is a document with the bytes that it was decoded from. It never changes.
type decoded struct {
	*Document // nil: there is none yet
	text      []byte
	nodes     list[Node]
	shards    list[Shard]
}

// list is a decoded JSON array, with the bytes of each element.
type list[T any] struct {
	elements []T
	texts    [][]byte
}

// next decodes another version, with the same result as Decode. It shares memory with the version before, and keeps text.
func (before *decoded) next(text []byte) (decoded, error) {
	after := decoded{text: text}
	head, rest, ok := bytes.Cut(text, []byte(`,"nodes":[`))
	if ok {
		after.nodes, rest, ok = before.nodes.next(rest)
	}
	if ok {
		rest, ok = bytes.CutPrefix(rest, []byte(`,"shards":[`))
	}
	if ok {
		after.shards, rest, ok = before.shards.next(rest)
	}
	var d Document
	if !ok || len(text) > MaxDocument || strictJSON(slices.Concat(head, rest), &d) != nil || d.Nodes != nil || d.Shards != nil {
		d, err := Decode(text) // it is not as Encode writes it
		return decoded{Document: &d, text: text}, err
	}
	d.Nodes, d.Shards = after.nodes.elements, after.shards.elements
	if err := d.Validate(); err != nil {
		return decoded{}, fmt.Errorf("%w: %w", ErrDocument, err)
	}
	after.Document = &d
	return after, nil
}

// next decodes the elements of an array, which text begins with, and returns the bytes after its closing bracket. An element that has the same
// bytes as the one in its place before is not decoded again.
func (before list[T]) next(text []byte) (after list[T], rest []byte, ok bool) {
	after = list[T]{make([]T, 0, len(before.elements)+1), make([][]byte, 0, len(before.elements)+1)}
	for i := 0; ; i++ {
		var length int
		if i < len(before.texts) && bytes.HasPrefix(text, before.texts[i]) {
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
