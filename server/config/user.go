package config

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// User is a user directive.
type User struct {
	Name  string
	Rules []string
	At    string // source location, for messages
}

// maxUsers bounds the user directives.
const maxUsers = 4096

// users are user directives. The server checks the rules later, since they depend on its commands.
type users struct{}

func (users) list() {}

func (users) parse(old []User, in input) ([]User, error) {
	if len(in.args) == 0 || in.args[0] == "" {
		return nil, errBadDirective
	}
	if len(old) >= maxUsers {
		return nil, fmt.Errorf("more than %d users", maxUsers)
	}
	if slices.ContainsFunc(old, func(u User) bool { return u.Name == in.args[0] }) {
		return nil, errors.New("Duplicate user found. A user can only be defined once in config files")
	}
	return append(slices.Clone(old), User{Name: in.args[0], Rules: slices.Clone(in.args[1:])}), nil
}

func (users) show([]User) string { return "" }

func (users) file(v []User) []string {
	lines := make([]string, len(v))
	for i, u := range v {
		lines[i] = quoteWords(append([]string{u.Name}, u.Rules...))
	}
	return lines
}

// repeatsPassword reports whether u defines the default user exactly as requirepass does. redis-server writes such a
// line with every CONFIG REWRITE. It is ignored, so that requirepass stays effective.
func repeatsPassword(u User, requirePass string) bool {
	if u.Name != "default" {
		return false
	}
	want := "nopass"
	if requirePass != "" {
		sum := sha256.Sum256([]byte(requirePass))
		want = "#" + hex.EncodeToString(sum[:])
	}
	rules := map[string]bool{}
	for _, rule := range u.Rules {
		switch lower := strings.ToLower(rule); lower {
		case "sanitize-payload", "skip-sanitize-payload", "alldbs":
		case "allkeys":
			rules["~*"] = true
		case "allchannels":
			rules["&*"] = true
		case "allcommands":
			rules["+@all"] = true
		default:
			rules[lower] = true
		}
	}
	return len(rules) == 5 && rules["on"] && rules[want] && rules["~*"] && rules["&*"] && rules["+@all"]
}

// withoutRedundantDefault returns a copy of list without a default user that only repeats requirepass.
func withoutRedundantDefault(list []User, requirePass string) []User {
	return slices.DeleteFunc(slices.Clone(list), func(u User) bool { return repeatsPassword(u, requirePass) })
}

// checkUsers drops a user directive that only repeats requirepass, and rejects directives that conflict with aclfile.
func (l *loader) checkUsers() {
	v := l.values
	if i := slices.IndexFunc(v.Users, func(u User) bool { return repeatsPassword(u, v.RequirePass) }); i >= 0 {
		v.RedundantUser = &v.Users[i]
	}
	v.Users = withoutRedundantDefault(v.Users, v.RequirePass)
	if v.ACLFileWatch && v.ACLFile == "" {
		l.addFault(Fault{Text: "aclfile-watch", Reason: "it needs an aclfile"})
	}
	if v.ACLFile != "" && len(v.Users) > 0 {
		l.addFault(Fault{Text: "aclfile (and user)", Reason: "define users either in the aclfile or with user directives, not both"})
	}
}
