package acl

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// MaxUsers is the maximum number of users.
const MaxUsers = 4096

// maxFileErrors is the maximum number of errors reported for one file.
const maxFileErrors = 20

// Read parses a user from the result of User.String.
func (r Rules) Read(name, line string) (*User, error) { return r.parseWords(name, splitWords(line)) }

// ReadDirective parses the rules of a user directive. A quoted word is one rule, such as a password with spaces. If
// that yields no valid user, quoted words are split into several rules.
func (r Rules) ReadDirective(name string, words []string) (*User, error) {
	u, err := r.parseWords(name, words)
	if err == nil {
		return u, nil
	}
	if u, looseErr := r.parseWords(name, strings.Fields(strings.Join(words, " "))); looseErr == nil {
		return u, nil
	}
	return nil, err
}

// parseWords returns a new user with the rules in words, in which a selector may span several words.
func (r Rules) parseWords(name string, words []string) (*User, error) {
	rules, open := Merge(words)
	if open != "" {
		return nil, &RuleError{open, errors.New("Unmatched parenthesis in selector definition")}
	}
	u := r.New(name)
	u.previous = previousPassword(rules)
	u, err := r.Apply(u, rules)
	if ruleErr, ok := errors.AsType[*RuleError](err); ok {
		return nil, r.explain(ruleErr, rules)
	}
	return u, err
}

// ReadKept parses a user from the cluster metadata, which another release may have written. Unknown rules are skipped
// if that cannot widen the user's permissions. Otherwise the user gets no access on this node.
func (r Rules) ReadKept(name, line string) *User {
	u, err := r.Read(name, line)
	if err == nil {
		return u
	}
	u = r.New(name)
	rules, _ := Merge(splitWords(line))
	for _, rule := range rules {
		next, err := r.Apply(u, []string{rule})
		switch {
		case err == nil:
			u = next
		case strings.HasPrefix(rule, "-@") || !strings.ContainsAny(rule[:1], "+-~%&("):
			return r.New(name)
		}
	}
	return u
}

// ReadFile parses the text of an ACL file, skipping blank lines and comments. The error lists the invalid lines, with
// name as the file's name.
func (r Rules) ReadFile(name, text string) ([]*User, error) {
	var users []*User
	var problems []string
	for i, line := range strings.Split(text, "\n") {
		words := r.splitFileLine(line)
		if len(words) == 0 || words[0][0] == '#' || len(problems) >= maxFileErrors {
			continue
		}
		report := func(format string, args ...any) {
			problems = append(problems, fmt.Sprintf("%s:%d: ", name, i+1)+fmt.Sprintf(format, args...))
		}
		if words[0] != "user" || len(words) < 2 {
			report("should start with user keyword followed by the username")
			continue
		}
		if err := CheckName(words[1]); err != nil {
			report("%v", err)
			continue
		}
		if slices.ContainsFunc(users, func(u *User) bool { return u.Name == words[1] }) {
			report("Duplicate user '%s' found", words[1])
			continue
		}
		u, err := r.parseWords(words[1], words[2:])
		var ruleErr *RuleError
		switch {
		case errors.As(err, &ruleErr):
			report("%s", redactedReason(ruleErr))
		case len(users) >= MaxUsers:
			report("too many users: the limit is %d", MaxUsers)
		default:
			users = append(users, u)
		}
	}
	if len(problems) > 0 {
		return nil, errors.New(strings.Join(problems, ". "))
	}
	return users, nil
}

// splitWords splits at ASCII white space only: passwords and patterns may contain any other kind of space.
func splitWords(line string) []string {
	return strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r >= '\t' && r <= '\r' })
}

// splitFileLine splits a line of a file as Redis does. If that gives no valid user, other kinds of space separate words too, as in
// text that was pasted from a web page.
func (r Rules) splitFileLine(line string) []string {
	words, loose := splitWords(line), strings.Fields(line)
	if slices.Equal(words, loose) {
		return words
	}
	if len(words) > 2 && words[0] == "user" {
		if _, err := r.parseWords(words[1], words[2:]); err == nil {
			return words
		}
	}
	return loose
}

// Redacted returns the reason, and the rule unless it may be a password. It is for rules from files, whose errors are logged.
func (e *RuleError) Redacted() string { return redactedReason(e) }

// redactedReason returns the error's reason, followed by the rule unless that may be a password.
func redactedReason(e *RuleError) string {
	if e.Rule == "" || strings.ContainsAny(e.Rule, "><") || errors.Is(e, rights.ErrSyntax) && !strings.ContainsAny(e.Rule[:1], "~%&+-(") {
		return e.Reason.Error()
	}
	return fmt.Sprintf("%s: '%.100s'", e.Reason, e.Rule)
}

const maxNameLen = 255

// CheckName returns an error if name is not a valid user name.
func CheckName(name string) error {
	switch {
	case name == "": // an ACL file could not represent it
		return errors.New("Usernames can't be empty")
	case rights.HasSpace(name):
		return errors.New("Usernames can't contain spaces or null characters")
	case len(name) > maxNameLen:
		return fmt.Errorf("Usernames can't be longer than %d bytes", maxNameLen)
	}
	return nil
}

// WriteFile returns the text of an ACL file that defines the users.
func WriteFile(users []*User) string {
	var b strings.Builder
	for _, u := range users {
		b.WriteString("user " + u.Name + " " + u.StoredRules() + "\n")
	}
	return b.String()
}
