package acl

import (
	"slices"
	"strings"
)

// During a rotation, one of a user's passwords is the previous one, which the rotation's last step removes. That step may
// come after a restart or on another node, so the state is stored with the user: its rules end with a repetition of that
// password's hash. To Redis and to earlier releases, the repetition has no effect.

// StoredRules returns the rules that recreate the user, including the state of a rotation.
func (u *User) StoredRules() string {
	if u.previous == "" {
		return u.text
	}
	return u.text + " #" + u.previous
}

// previousPassword returns the hash of the previous password in the result of StoredRules, or "".
func previousPassword(rules []string) string {
	if n := len(rules); n > 1 && strings.HasPrefix(rules[n-1], "#") && slices.Contains(rules[:n-1], rules[n-1]) {
		return rules[n-1][1:]
	}
	return ""
}

// HasPrevious reports whether password is the user's previous password.
func (u *User) HasPrevious(password string) bool { return u.previous == hashPassword([]byte(password)) }

// Digest returns the hash of a password as rules have it, or "" for no password.
func Digest(password string) string {
	if password == "" {
		return ""
	}
	return hashPassword([]byte(password))
}

// Rotation returns the hashes of the user's current passwords, and that of its previous password or "".
func (u *User) Rotation() (current []string, previous string) {
	current = slices.Clone(u.passwords)
	if len(current) > 1 {
		current = slices.DeleteFunc(current, func(hash string) bool { return hash == u.previous })
	}
	if slices.Contains(u.passwords, u.previous) {
		previous = u.previous
	}
	return current, previous
}

// WithPasswordsOf returns a copy of u with the passwords of another user.
func (u *User) WithPasswordsOf(other *User) *User {
	next := *u
	next.passwords, next.previous, next.noPass = other.passwords, other.previous, other.noPass
	next.precompute()
	return &next
}

// WithPassword returns a copy of u that accepts only password and its previous password. An empty password means nopass.
func (u *User) WithPassword(password string) *User {
	next := *u
	next.passwords, next.noPass = nil, password == ""
	if !next.noPass {
		next.passwords = []string{hashPassword([]byte(password))}
		if u.previous != "" {
			next.passwords = slices.Compact(append(next.passwords, u.previous))
		}
	}
	next.precompute()
	return &next
}

// WithoutPassword returns a copy of u that lacks the password with the given hash.
func (u *User) WithoutPassword(hash string) *User {
	next := *u
	next.passwords = slices.DeleteFunc(slices.Clone(u.passwords), func(p string) bool { return p == hash })
	if u.previous == hash {
		next.previous = ""
	}
	next.precompute()
	return &next
}

// WithPrevious returns a copy of u with another previous password, or with none if password is empty. The former one is
// removed, unless it is the user's only password.
func (u *User) WithPrevious(password string) *User {
	next := *u
	next.passwords, next.previous = slices.Clone(u.passwords), ""
	if len(u.passwords) > 1 {
		next.passwords = slices.DeleteFunc(next.passwords, func(hash string) bool { return hash == u.previous })
	}
	if password != "" && !u.noPass {
		if next.previous = hashPassword([]byte(password)); !slices.Contains(next.passwords, next.previous) {
			next.passwords = append(next.passwords, next.previous)
		}
	}
	next.precompute()
	return &next
}

// AssumePrevious is WithPrevious for a user that accepts password but has no previous one, as releases up to 0.7.0 stored it.
// It returns other users unchanged.
func (u *User) AssumePrevious(password string) *User {
	if u.previous != "" || password == "" || !slices.Contains(u.passwords, hashPassword([]byte(password))) {
		return u
	}
	return u.WithPrevious(password)
}
