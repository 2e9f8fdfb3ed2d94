package metadata

import (
	"bytes"
	"slices"
)

// Limits on users. Package acl has further limits on their names and rules.
const (
	MaxUsers    = 4096
	maxUserText = 2 << 20 // bytes of all users' lines
)

// Users holds the ACL users, which are the same on all nodes. The server parses their lines.
type Users struct {
	// Version is incremented with each change.
	Version uint64 `json:"version"`
	// List is sorted by name.
	List []User `json:"list"`
	// FromFiles is set if a release before 0.14.0 has taken the users from configuration files.
	FromFiles bool `json:"from_files,omitempty"`
	// Followed holds the sorted names of the users that a standby has copied from its source, with U+FFFD for each byte that
	// is not UTF-8.
	Followed []string `json:"followed,omitempty"`
}

// User is one ACL user.
type User struct {
	// Line is the name, a space, and the rules. It may contain any bytes.
	Line []byte `json:"line"`
	// Born is the version that created the user. It distinguishes a user from a deleted one with the same name.
	Born uint64 `json:"born"`
}

// userName returns the name at the start of a user's line.
func userName(line []byte) string { return string(nameOf(line)) }

func nameOf(line []byte) []byte {
	if before, _, ok := bytes.Cut(line, []byte{' '}); ok {
		return before
	}
	return line
}

// FindUser returns the index of a user in a sorted list, or that at which it belongs.
func FindUser(list []User, name []byte) (at int, found bool) {
	return slices.BinarySearchFunc(list, name, func(u User, name []byte) int { return bytes.Compare(nameOf(u.Line), name) })
}

func (u User) same(other User) bool { return u.Born == other.Born && bytes.Equal(u.Line, other.Line) }

// list returns u.List. u may be nil.
func (u *Users) list() []User {
	if u == nil {
		return nil
	}
	return u.List
}

// validateUsers checks the number, order and total size of users. It checks the order only where they differ from the sorted list
// valid.
func validateUsers(f *Problems, users, valid []User) {
	f.Check(len(users) <= MaxUsers, "%d users, more than %d", len(users), MaxUsers)
	at := 0
	checkOrder := func() {
		if name := nameOf(users[at].Line); at > 0 && bytes.Compare(nameOf(users[at-1].Line), name) >= 0 {
			f.add("user %.50q is not sorted by name", name)
		}
	}
	for step := range DiffUsers(valid, users) {
		if step.Kept > 0 {
			checkOrder()
			at += step.Kept
		}
		if step.New != nil {
			checkOrder()
			at++
		}
	}
	size := 0
	for i := range users {
		size += len(users[i].Line)
	}
	f.Check(size <= maxUserText, "the users' rules have %d bytes, more than %d", size, maxUserText)
}

// ChangeUsers sets and removes users. It is refused if any user has changed since Version, or if it names a user that a
// standby has copied from its source.
type ChangeUsers struct {
	Version uint64   `json:"version"` // the version that the change is based on; 0 if there were no users
	Set     [][]byte `json:"set,omitempty"`
	Remove  []string `json:"remove,omitempty"`
	// RemoveBinary has further names to remove, which JSON would alter because they are not UTF-8.
	RemoveBinary [][]byte `json:"remove_binary,omitempty"`
}

// Apply implements Op.
func (o ChangeUsers) Apply(d Cluster) (Cluster, error) {
	var now Users
	if d.Users != nil {
		now = *d.Users
	}
	if now.Version != o.Version {
		return d, Refuse("the users were changed concurrently: their version is %d, not %d", now.Version, o.Version)
	}
	if err := o.checkNotFollowed(&now); err != nil {
		return d, err
	}
	next := Users{Version: now.Version + 1, FromFiles: now.FromFiles, Followed: now.Followed}
	next.List = append(slices.Grow([]User(nil), len(now.List)+len(o.Set)), now.List...)
	drop := func(name []byte) {
		if at, found := FindUser(next.List, name); found {
			next.List = slices.Delete(next.List, at, at+1)
		}
	}
	for _, name := range o.Remove {
		drop([]byte(name))
	}
	for _, line := range slices.Concat(o.RemoveBinary, o.Set) {
		drop(nameOf(line))
	}
	return d.replaceUsers(next, o.Set)
}

// replaceUsers returns d with its users replaced by next plus the lines in more. Existing users keep their Born. If the
// result equals the current users, d is returned unchanged.
func (d Cluster) replaceUsers(next Users, more [][]byte) (Cluster, error) {
	before := d.Users.list()
	for _, line := range more {
		u := User{line, next.Version}
		if at, found := FindUser(before, nameOf(line)); found && before[at].Born != 0 {
			u.Born = before[at].Born
		}
		at, _ := FindUser(next.List, nameOf(line))
		next.List = slices.Insert(next.List, at, u)
	}
	if d.Users != nil && d.Users.FromFiles == next.FromFiles && slices.Equal(next.Followed, d.Users.Followed) && slices.EqualFunc(next.List, d.Users.List, User.same) {
		return d, nil
	}
	var f Problems
	if validateUsers(&f, next.List, before); len(f) > 0 {
		return d, Refuse("%v", f[0])
	}
	d.Users = &next
	return d, nil
}
