package acl

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// DefaultName is the name of the user that clients have before they authenticate. That user always exists.
const DefaultName = "default"

// maxRulesLen is the maximum length of a user's rules in bytes.
const maxRulesLen = 64 << 10

var (
	errNoPassword   = errors.New("The password you are trying to remove from the user does not exist")
	errHash         = errors.New("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
	errRulesTooLong = fmt.Errorf("The rules of a user must not exceed %d bytes", maxRulesLen)
)

// Rules holds the context in which ACL rules are interpreted.
type Rules struct {
	Commands *rights.Table
	// AllChannels gives new users all channels (acl-pubsub-default).
	AllChannels bool
}

// sanitizeFlag is a user's sanitize-payload flag. It has no effect: Larder always fully validates DUMP payloads.
type sanitizeFlag uint8

const (
	sanitizeUnset sanitizeFlag = iota
	sanitizeSkip
	sanitizeOn
)

// User is an immutable ACL user. Rules.Apply returns a modified copy.
type User struct {
	Name string
	// Rights holds the user's permissions.
	Rights *rights.Rights
	// Quota limits the user's connections and command rate.
	Quota Quota

	enabled, noPass bool
	worker          bool
	start           startRule
	sanitize        sanitizeFlag
	passwords       []string // SHA-256 hashes in hexadecimal
	previous        string   // the one among them that a rotation will remove, or ""; see rotation.go
	selectors       []*rights.Selector
	limits          string
	text            string
}

// New returns a disabled user without permissions for any command or key.
func (r Rules) New(name string) *User {
	u := &User{Name: name, selectors: []*rights.Selector{rights.NewSelector(r.Commands, r.AllChannels)}}
	u.precompute()
	return u
}

// Default returns the default user with all permissions. An empty password means nopass.
func (r Rules) Default(password string) *User {
	passwordRule := "nopass"
	if password != "" {
		passwordRule = ">" + password
	}
	u, err := r.Apply(r.New(DefaultName), []string{"on", passwordRule, "~*", "&*", "+@all"})
	if err != nil {
		panic("acl: the default user's rules: " + err.Error())
	}
	return u
}

// precompute sets the fields that derive from the user's rules: Rights, limits and text.
func (u *User) precompute() {
	if !slices.Contains(u.passwords, u.previous) {
		u.previous = ""
	}
	u.Rights = rights.New(u.selectors)
	if u.start.isSet && !u.Rights.AllowsDatabase(u.start.db) {
		u.start = startRule{}
	}
	u.limits = rights.Named(u.Rights.Limits(), u.Name)
	u.text = u.describe()
}

// RuleError describes a rule that cannot be applied.
type RuleError struct {
	Rule   string
	Reason error
}

func (e *RuleError) Error() string {
	return fmt.Sprintf("Error in ACL SETUSER modifier '%s': %s", e.Rule, e.Reason)
}

func (e *RuleError) Unwrap() error { return e.Reason }

// Apply returns a copy of u with the rules applied in order. The error is a *RuleError.
func (r Rules) Apply(u *User, list []string) (*User, error) {
	size := 0
	for _, rule := range list {
		if size += len(rule) + 1; size > 2*maxRulesLen {
			return nil, &RuleError{fmt.Sprintf("%.100s", rule), errRulesTooLong}
		}
	}
	next := *u
	next.passwords = slices.Clone(u.passwords)
	next.selectors = slices.Clone(u.selectors)
	next.selectors[0] = next.selectors[0].Clone()
	for _, rule := range list {
		if err := r.apply(&next, rule); err != nil {
			return nil, &RuleError{rule, err}
		}
	}
	if next.precompute(); max(len(next.text), len(next.limits)) > maxRulesLen {
		return nil, &RuleError{list[len(list)-1], errRulesTooLong}
	}
	return &next, nil
}

// apply applies one rule in place. u must not be shared.
func (r Rules) apply(u *User, rule string) error {
	switch strings.ToLower(rule) {
	case "":
		return nil
	case "on":
		u.enabled = true
		return nil
	case "off":
		u.enabled = false
		return nil
	case "nopass":
		u.noPass, u.passwords = true, nil
		return nil
	case "resetpass":
		u.noPass, u.passwords, u.previous = false, nil, ""
		return nil
	case "worker":
		u.worker = true
		return nil
	case "noworker":
		u.worker = false
		return nil
	case "sanitize-payload":
		u.sanitize = sanitizeOn
		return nil
	case "skip-sanitize-payload":
		u.sanitize = sanitizeSkip
		return nil
	case "clearselectors":
		u.selectors = u.selectors[:1:1]
		return nil
	case "reset":
		*u = User{Name: u.Name, sanitize: sanitizeOn, selectors: r.New("").selectors}
		return nil
	}
	if ok, err := u.Quota.apply(rule); ok {
		return err
	}
	if ok, err := u.start.apply(rule); ok {
		return err
	}
	switch {
	case strings.IndexByte(">#<!", rule[0]) >= 0:
		return u.applyPassword(rule)
	case rule[0] == '(' && rule[len(rule)-1] == ')':
		s := rights.NewSelector(r.Commands, r.AllChannels)
		for _, inner := range splitWords(rule[1 : len(rule)-1]) {
			if strings.HasSuffix(inner, ")") { // when parsed again, the selector would end here
				return rights.ErrSyntax
			}
			if err := s.Apply(inner); err != nil {
				return err
			}
		}
		u.selectors = append(u.selectors, s)
		return nil
	}
	return u.selectors[0].Apply(rule)
}

// applyPassword adds or removes a password, given in plain text or as a hash.
func (u *User) applyPassword(rule string) error {
	hash := rule[1:]
	if rule[0] == '>' || rule[0] == '<' {
		hash = hashPassword([]byte(hash))
	} else if len(hash) != 2*sha256.Size || strings.Trim(hash, "0123456789abcdef") != "" {
		return errHash
	}
	at := slices.Index(u.passwords, hash)
	switch {
	case rule[0] == '>' || rule[0] == '#':
		if at < 0 {
			u.passwords = append(u.passwords, hash)
		}
		u.noPass = false
	case at < 0:
		return errNoPassword
	default:
		u.passwords = slices.Delete(u.passwords, at, at+1)
	}
	return nil
}

func hashPassword(password []byte) string {
	sum := sha256.Sum256(password)
	return hex.EncodeToString(sum[:])
}

// Denied returns redis-server's message for an object that the user may not run or access.
func (u *User) Denied(verb, object, kind string) string {
	return rights.Denied(u.Name, verb, object, kind)
}

// Open reports whether the user is enabled and needs no password.
func (u *User) Open() bool { return u.enabled && u.noPass }

// IsOn reports whether the user is enabled.
func (u *User) IsOn() bool { return u.enabled }

// IsWorker reports whether the user has the flag worker, with which it may write beyond a limit to drain a queue.
func (u *User) IsWorker() bool { return u.worker }

// AnyPassword reports whether the user has the nopass flag. A disabled user still cannot authenticate.
func (u *User) AnyPassword() bool { return u.noPass }

// MayLogIn reports whether the user is enabled and accepts the password. The comparison takes constant time.
func (u *User) MayLogIn(password []byte) bool {
	hash, matched := []byte(hashPassword(password)), 0
	for _, p := range u.passwords {
		matched |= subtle.ConstantTimeCompare(hash, []byte(p))
	}
	return u.enabled && (u.noPass || matched == 1)
}

// Limits returns the permissions for the user's scripts, encoded for rights.ReadLimits, or "" if they are unrestricted.
func (u *User) Limits() string { return u.limits }

// Flags returns the user's flags, such as on and nopass.
func (u *User) Flags() []string {
	flags := []string{"off"}
	if u.enabled {
		flags[0] = "on"
	}
	if u.noPass {
		flags = append(flags, "nopass")
	}
	if u.worker {
		flags = append(flags, "worker")
	}
	if u.start.isSet {
		flags = append(flags, startPrefix+strconv.Itoa(u.start.db))
	}
	switch u.sanitize {
	case sanitizeSkip:
		flags = append(flags, "skip-sanitize-payload")
	case sanitizeOn:
		flags = append(flags, "sanitize-payload")
	}
	return flags
}

// Passwords returns the password hashes.
func (u *User) Passwords() []string { return u.passwords }

// Selectors returns the user's root selector, followed by those added in parentheses.
func (u *User) Selectors() []*rights.Selector { return u.selectors }

// String returns the rules that recreate the user after a reset.
func (u *User) String() string { return u.text }

// describe formats the user's rules for String.
func (u *User) describe() string {
	words := u.Flags()
	for _, p := range u.passwords {
		words = append(words, "#"+p)
	}
	withDatabases := u.Rights.Bound() // as in Redis, other users have no rules about databases
	words = append(append(words, u.Quota.rules()...), u.selectors[0].Describe(withDatabases))
	for _, s := range u.selectors[1:] {
		words = append(words, "("+s.Describe(withDatabases)+")")
	}
	return strings.Join(words, " ")
}

// Line returns the user's line in an ACL file.
func (u *User) Line() string { return "user " + u.Name + " " + u.String() }

// Merge joins the words of each parenthesized selector into one rule. If a selector is not closed, open is its first
// word.
func Merge(words []string) (rules []string, open string) {
	start := -1
	for i, word := range words {
		switch {
		case start >= 0 && strings.HasSuffix(word, ")"):
			rules = append(rules, strings.Join(words[start:i+1], " "))
			start = -1
		case start >= 0:
		case strings.HasPrefix(word, "(") && !strings.HasSuffix(word, ")"):
			start = i
		default:
			rules = append(rules, word)
		}
	}
	if start >= 0 {
		return nil, words[start]
	}
	return rules, ""
}
