package cluster

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/larder-db/larder/engine/command"
)

// The users may take megabytes of the metadata, while a new version changes at most a few of them. The others are therefore
// neither encoded, logged nor decoded again.

var (
	usersField    = []byte(`,"users":`)
	userListField = []byte(`,"list":[`)
)

// cutUserList splits encoded metadata before the first of its users.
func cutUserList(text []byte) (head, rest []byte, found bool) {
	_, users, _ := bytes.Cut(text, usersField)
	_, rest, found = bytes.Cut(users, userListField)
	return text[:len(text)-len(rest)], rest, found
}

// encodeNext encodes another version, with the same result as Document.Encode.
func (before *decoded) encodeNext(d *Document) ([]byte, error) {
	if d.Users == nil || len(d.Users.List) == 0 {
		return d.Encode()
	}
	outline, users := *d, *d.Users
	outline.Users, users.List = &users, []User{}
	text, err := outline.Encode()
	if err != nil {
		return nil, err
	}
	head, tail, _ := cutUserList(text)
	text = append(make([]byte, 0, max(len(before.text)+len(before.text)/64, len(text))), head...)
	next := 0
	for _, u := range d.Users.List {
		var element []byte
		if at, known := before.users.findNear(next, func(i int) bool { return u.same(before.users.elements[i]) }); known {
			element, next = before.users.texts[at], at+1
		} else if element, err = json.Marshal(u); err != nil {
			return nil, err
		}
		text = append(append(text, element...), ',')
	}
	if text = append(text[:len(text)-1], tail...); len(text) > MaxDocument {
		return d.Encode() // for its error
	}
	return text, nil
}

// decodeUserList decodes the users in a part of the encoded metadata, and returns that part without them.
func (before *decoded) decodeUserList(text []byte) (users decodedList[User], outline []byte, ok bool) {
	head, rest, found := cutUserList(text)
	if !found || bytes.HasPrefix(rest, []byte("]")) {
		return users, text, true
	}
	users, rest, ok = before.users.decodeNext(rest)
	return users, slices.Concat(head, []byte("]"), rest), ok
}

// appendUserEdits appends the edits that produce the piece next, which has the users. old is that piece of the previous version,
// and begins at offset.
func appendUserEdits(list []command.MetaEdit, old []byte, offset int, next []byte) []command.MetaEdit {
	oldHead, oldList, _ := cutUserList(old)
	head, nextList, _ := cutUserList(next)
	last := &list[len(list)-1]
	last.Text = append(last.Text, head...)
	prefix := matchingLength(oldList, nextList, func(b []byte, from, to int) []byte { return b[from:to] })
	suffix := matchingLength(oldList[prefix:], nextList[prefix:], func(b []byte, from, to int) []byte { return b[len(b)-to : len(b)-from] })
	return append(list,
		command.MetaEdit{Offset: offset + len(oldHead), Length: prefix, Text: slices.Clone(nextList[prefix : len(nextList)-suffix])},
		command.MetaEdit{Offset: offset + len(old) - suffix, Length: suffix})
}

// matchingLength returns for how many bytes a and b are equal, from the end at which part counts its offsets.
func matchingLength(a, b []byte, part func(b []byte, from, to int) []byte) (n int) {
	for _, step := range []int{4096, 64, 1} {
		for n+step <= min(len(a), len(b)) && bytes.Equal(part(a, n, n+step), part(b, n, n+step)) {
			n += step
		}
	}
	return n
}
