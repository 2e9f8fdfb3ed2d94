package acl

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// DefaultName is the user that clients are before they log in. It always exists.
const DefaultName = "default"

// maxRules bounds the text of a user's rules, bytes.
const maxRules = 64 << 10

var (
	errNoPassword = errors.New("The password you are trying to remove from the user does not exist")
	errHash       = errors.New("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
	errTooMuch    = fmt.Errorf("The rules of a user must not exceed %d bytes", maxRules)
)

// Rules is what rules go by, besides themselves.
type Rules struct {
	Commands *rights.Table
	// AllChannels gives new users all channels (acl-pubsub-default).
	AllChannels bool
}

// sanitizing is what DUMP's payloads of a user are said to need. Larder always checks them whole.
type sanitizing uint8

const (
	sanitizeUnsaid sanitizing = iota
	sanitizeSkip
	sanitize
)

// User is a user as it is at a moment. It never changes: Apply makes another one.
type User struct {
	Name string
	// Rights are what the user may do.
	Rights *rights.Rights
	// Quota limits the user's connections and command rate.
	Quota Quota

	on, noPass bool
	sanitizing sanitizing
	passwords  []string // their SHA-256 in hexadecimal digits
	selectors  []*rights.Selector
	limits     string
	text       string
}

// New is a user that cannot log in and has no rights.
func (r Rules) New(name string) *User {
	u := &User{Name: name, selectors: []*rights.Selector{rights.NewSelector(r.Commands, r.AllChannels)}}
	u.seal()
	return u
}

// Default is the default user as it is where nobody has said anything else. An empty password is none.
func (r Rules) Default(password string) *User {
	login := "nopass"
	if password != "" {
		login = ">" + password
	}
	u, err := r.Apply(r.New(DefaultName), []string{"on", login, "~*", "&*", "+@all"})
	if err != nil {
		panic("acl: the default user's rules: " + err.Error())
	}
	return u
}

// seal makes what is asked for often.
func (u *User) seal() {
	u.Rights = rights.New(u.selectors)
	u.limits = rights.Named(u.Rights.Limits(), u.Name)
	u.text = u.describe()
}

// RuleError says which rule cannot be applied, and why.
type RuleError struct {
	Rule   string
	Reason error
}

func (e *RuleError) Error() string {
	return fmt.Sprintf("Error in ACL SETUSER modifier '%s': %s", e.Rule, e.Reason)
}

func (e *RuleError) Unwrap() error { return e.Reason }

// Apply is the user with all rules applied to it, one after the other. The error is a *RuleError.
func (r Rules) Apply(u *User, list []string) (*User, error) {
	said := 0
	for _, rule := range list {
		if said += len(rule) + 1; said > 2*maxRules {
			return nil, &RuleError{fmt.Sprintf("%.100s", rule), errTooMuch}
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
	if next.seal(); max(len(next.text), len(next.limits)) > maxRules {
		return nil, &RuleError{list[len(list)-1], errTooMuch}
	}
	return &next, nil
}

// apply applies a rule to a user that nobody else has.
func (r Rules) apply(u *User, rule string) error {
	switch strings.ToLower(rule) {
	case "":
		return nil
	case "on":
		u.on = true
		return nil
	case "off":
		u.on = false
		return nil
	case "nopass":
		u.noPass, u.passwords = true, nil
		return nil
	case "resetpass":
		u.noPass, u.passwords = false, nil
		return nil
	case "sanitize-payload":
		u.sanitizing = sanitize
		return nil
	case "skip-sanitize-payload":
		u.sanitizing = sanitizeSkip
		return nil
	case "clearselectors":
		u.selectors = u.selectors[:1:1]
		return nil
	case "reset":
		*u = User{Name: u.Name, sanitizing: sanitize, selectors: r.New("").selectors}
		return nil
	}
	if ok, err := u.Quota.apply(rule); ok {
		return err
	}
	switch {
	case strings.IndexByte(">#<!", rule[0]) >= 0:
		return u.applyPassword(rule)
	case rule[0] == '(' && rule[len(rule)-1] == ')':
		s := rights.NewSelector(r.Commands, r.AllChannels)
		for _, inner := range splitWords(rule[1 : len(rule)-1]) {
			if strings.HasSuffix(inner, ")") { // read again, the selector would end here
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

// applyPassword adds a password, given as such or as its hash, or takes it away.
func (u *User) applyPassword(rule string) error {
	hash := rule[1:]
	if rule[0] == '>' || rule[0] == '<' {
		hash = hashOf([]byte(hash))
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

func hashOf(password []byte) string {
	sum := sha256.Sum256(password)
	return hex.EncodeToString(sum[:])
}

// Denied is redis-server's sentence on something that the user may not run or access.
func (u *User) Denied(verb, object, kind string) string {
	return rights.Denied(u.Name, verb, object, kind)
}

// Open says whether every password is right, so that nobody needs to log in as this user.
func (u *User) Open() bool { return u.on && u.noPass }

// IsOn says whether the user may log in at all.
func (u *User) IsOn() bool { return u.on }

// AnyPassword says whether the user needs no password. A user that is off cannot log in in any case.
func (u *User) AnyPassword() bool { return u.noPass }

// MayLogIn says whether the password is right. It takes the same time however much of it is.
func (u *User) MayLogIn(password []byte) bool {
	hash, right := []byte(hashOf(password)), 0
	for _, p := range u.passwords {
		right |= subtle.ConstantTimeCompare(hash, []byte(p))
	}
	return u.on && (u.noPass || right == 1)
}

// Limits is what scripts that the user runs are held to, as rights.ReadLimits reads it; empty: nothing.
func (u *User) Limits() string { return u.limits }

// Flags are the words for what the user is, beside rights.
func (u *User) Flags() []string {
	flags := []string{"off"}
	if u.on {
		flags[0] = "on"
	}
	if u.noPass {
		flags = append(flags, "nopass")
	}
	switch u.sanitizing {
	case sanitizeSkip:
		flags = append(flags, "skip-sanitize-payload")
	case sanitize:
		flags = append(flags, "sanitize-payload")
	}
	return flags
}

// Passwords are the hashes of the passwords.
func (u *User) Passwords() []string { return u.passwords }

// Selectors are the user's own rights, and then those that were added in parentheses.
func (u *User) Selectors() []*rights.Selector { return u.selectors }

// String is the rules that make the same user of one that was reset.
func (u *User) String() string { return u.text }

func (u *User) describe() string {
	words := u.Flags()
	for _, p := range u.passwords {
		words = append(words, "#"+p)
	}
	bound := u.Rights.Bound() // as in Redis, other users have no rules about databases
	words = append(append(words, u.Quota.rules()...), u.selectors[0].Describe(bound))
	for _, s := range u.selectors[1:] {
		words = append(words, "("+s.Describe(bound)+")")
	}
	return strings.Join(words, " ")
}

// Line is the user as files have it.
func (u *User) Line() string { return "user " + u.Name + " " + u.String() }

// Merge puts the words of selectors together that clients and files have as several. open is the word with which one begins that has no end;
// empty: there is none.
func Merge(words []string) (rules []string, open string) {
	at := -1
	for i, word := range words {
		switch {
		case at >= 0 && strings.HasSuffix(word, ")"):
			rules = append(rules, strings.Join(words[at:i+1], " "))
			at = -1
		case at >= 0:
		case strings.HasPrefix(word, "(") && !strings.HasSuffix(word, ")"):
			at = i
		default:
			rules = append(rules, word)
		}
	}
	if at >= 0 {
		return nil, words[at]
	}
	return rules, ""
}
