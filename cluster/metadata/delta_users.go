package metadata

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
)

// The users may take megabytes of the metadata, while a new version changes at most a few of them. The others are therefore
// neither validated, encoded, logged nor decoded again.

var (
	usersField    = []byte(`,"users":`)
	userListField = []byte(`,"list":[`)
)

// UserDiff is a step from one list of users to another: Kept users are the same in both lists, and then Old is replaced by New.
type UserDiff struct {
	Kept int
	Old  *User // nil if New is added
	New  *User // nil if Old is removed; both are nil at the end of the lists
}

// DiffUsers yields the steps from one sorted list to another, in order. It does not read the lines that the lists share.
func DiffUsers(before, after []User) iter.Seq[UserDiff] {
	return func(yield func(UserDiff) bool) {
		for old, next := before, after; len(old) > 0 || len(next) > 0; {
			step := UserDiff{Kept: countSameUsers(old, next)}
			old, next = old[step.Kept:], next[step.Kept:]
			order := 0
			if len(old) > 0 && len(next) > 0 {
				order = bytes.Compare(nameOf(old[0].Line), nameOf(next[0].Line))
			}
			if len(old) > 0 && order <= 0 {
				step.Old, old = &old[0], old[1:]
			}
			if len(next) > 0 && order >= 0 {
				step.New, next = &next[0], next[1:]
			}
			if !yield(step) {
				return
			}
		}
	}
}

// countSameUsers returns the length of the common prefix of two lists.
func countSameUsers(a, b []User) int {
	n := min(len(a), len(b))
	if n > 0 && &a[0] == &b[0] {
		return n
	}
	for i := range n {
		if !a[i].same(b[i]) {
			return i
		}
	}
	return n
}

// cutUserList splits encoded metadata before the first of its users. If there is no list of users, head is the whole text.
func cutUserList(text []byte) (head, rest []byte, found bool) {
	_, users, _ := bytes.Cut(text, usersField)
	_, rest, found = bytes.Cut(users, userListField)
	return text[:len(text)-len(rest)], rest, found
}

// encodeWithoutUsers returns the parts of the result of Encode before and after the elements of the list of users.
func (d *Cluster) encodeWithoutUsers() (head, tail []byte, err error) {
	if len(d.Users.list()) == 0 {
		head, err = d.Encode()
		return head, nil, err
	}
	outline, users := *d, *d.Users
	outline.Users, users.List = &users, []User{}
	text, err := outline.Encode()
	head, tail, _ = cutUserList(text)
	return head, tail, err
}

// editUsers adds the edits that produce the elements of another list of users.
func (before *Decoded) editUsers(edits *editList, users []User) error {
	old, start, next := &before.users, edits.length, 0
	separate := func() {
		if edits.length > start {
			edits.insert([]byte(","))
		}
	}
	for step := range DiffUsers(old.elements, users) {
		if step.Kept > 0 {
			separate()
			first, last := old.encodings[next], old.encodings[next+step.Kept-1]
			edits.keep(len(before.head)+int(first.offset), int(last.offset+last.length-first.offset))
			next += step.Kept
		}
		if step.Old != nil {
			next++
		}
		if step.New != nil {
			text, err := json.Marshal(step.New)
			if err != nil {
				return err
			}
			separate()
			edits.insert(text)
		}
	}
	return nil
}

// decodeUserList decodes the users in the end of the encoded metadata. It returns that end without them, and the length of the
// part after them.
func (before *Decoded) decodeUserList(text []byte) (users decodedList[User], outline []byte, tailLength int, ok bool) {
	head, rest, found := cutUserList(text)
	if !found || bytes.HasPrefix(rest, []byte("]")) {
		return users, text, 0, true
	}
	users, rest, ok = before.users.decodeNext(rest)
	return users, slices.Concat(head, []byte("]"), rest), len("]") + len(rest), ok
}
