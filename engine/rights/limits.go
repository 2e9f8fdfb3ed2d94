package rights

import (
	"bytes"
	"crypto/sha256"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/internal/unicode15"
)

// Limits holds permissions that name individual commands instead of categories. A check therefore needs no command table,
// and gives the same result in every release. The encoding has one line per selector:
//
//	~keys:* resetchannels &news -@all +get +config|get
//
// A command is matched by its full name first, then by its container's name, then by +@all or -@all.
//
// The rule =old|new records a rename-command on the client's node, and =old| a disabled command. The rule @alice gives the
// user's name. Releases that do not know these rules ignore them.
type Limits struct {
	text      string
	hash      string
	user      string
	selectors []selectorLimits
	originals map[string]string // original command names by new name; "" if the name was renamed away
}

// Renamed returns the rule for a renamed command. An empty to disables the command.
func Renamed(from, to string) string {
	if HasSpace(to) { // a rule cannot represent this name, so scripts cannot call it
		to = ""
	}
	return "=" + strings.ToLower(from) + "|" + strings.ToLower(to)
}

// Named adds the user's name to encoded limits, unless they are empty.
func Named(limits, user string) string {
	if limits == "" || HasSpace(user) {
		return limits
	}
	return "@" + user + " " + limits
}

// User returns the user's name, or "" if the limits do not include it.
func (l *Limits) User() string { return l.user }

// limitsHashSize is the length in bytes of the hash by which log entries refer to limits. It must not change.
const limitsHashSize = 16

// Encoded returns the text from which the limits were read, and its hash.
func (l *Limits) Encoded() (text, hash string) { return l.text, l.hash }

// WithRenames adds space-separated rules from Renamed to encoded limits.
func WithRenames(limits, rules string) string {
	switch {
	case rules == "":
		return limits
	case limits == "":
		limits = "~* &* +@all"
	}
	first, rest, more := strings.Cut(limits, "\n")
	if first += " " + rules; more {
		return first + "\n" + rest
	}
	return first
}

// Original returns a command's name before rename-command. ok is false if the name was disabled or renamed away.
func (l *Limits) Original(name []byte) (original []byte, ok bool) {
	if len(l.originals) == 0 {
		return name, true
	}
	old, renamed := l.originals[string(bytes.ToLower(name))]
	if !renamed {
		return name, true
	}
	return []byte(old), old != ""
}

// addRename records a rule from Renamed, given without its leading "=".
func (l *Limits) addRename(rule string) {
	from, to, _ := strings.Cut(rule, "|")
	if l.originals == nil {
		l.originals = map[string]string{}
	}
	if _, taken := l.originals[from]; !taken { // another command may have been renamed to this name
		l.originals[from] = ""
	}
	if to != "" {
		l.originals[to] = from
	}
}

// selectorLimits is one parsed line of Limits.
type selectorLimits struct {
	scope
	allowByDefault bool
	commandRules   map[string]bool // whether a command is allowed, by name
}

// Limits encodes the permissions for ReadLimits. It returns "" if they are unrestricted.
func (r *Rights) Limits() string {
	if r.Unlimited {
		return ""
	}
	lines := make([]string, len(r.selectors))
	for i, s := range r.selectors {
		lines[i] = strings.Join(s.limitRules(), " ")
	}
	return strings.Join(lines, "\n")
}

// limitRules returns the selector's rules for Limits, with categories expanded to commands.
func (s *Selector) limitRules() []string {
	rules := append(s.Keys(), s.Channels()...)
	if s.databases.restricted {
		rules = append(rules, s.Databases())
	}
	sign := map[bool]string{true: "+", false: "-"}
	rules = append(rules, sign[s.allowByDefault]+"@all")
	for _, c := range s.table.all {
		if c.isSub {
			continue
		}
		allowed := s.allowed.has(c.id)
		if allowed != s.allowByDefault {
			rules = append(rules, sign[allowed]+c.Name)
		}
		for _, sub := range c.Subs {
			if s.allowed.has(sub.id) != allowed {
				rules = append(rules, sign[!allowed]+sub.Name)
			}
		}
		for _, firstArg := range s.firstArgs[c.id] {
			if !HasSpace(firstArg) {
				rules = append(rules, "+"+c.Name+"|"+firstArg)
			}
		}
	}
	return rules
}

// limitsCache caches parsed limits, indexed by a hash of their text.
var (
	limitsCache     [64]atomic.Pointer[Limits]
	limitsCacheSeed = maphash.MakeSeed()
)

// ReadLimits parses encoded limits. Malformed rules allow nothing.
func ReadLimits(text []byte) *Limits {
	slot := &limitsCache[maphash.Bytes(limitsCacheSeed, text)%uint64(len(limitsCache))]
	if l := slot.Load(); l != nil && l.text == string(text) {
		return l
	}
	sum := sha256.Sum256(text)
	l := &Limits{text: string(text), hash: string(sum[:limitsHashSize])}
	for line := range strings.SplitSeq(l.text, "\n") {
		l.selectors = append(l.selectors, parseSelectorLimits(line))
		for rule := range strings.SplitSeq(line, " ") {
			switch {
			case strings.HasPrefix(rule, "="):
				l.addRename(rule[1:])
			case strings.HasPrefix(rule, "@") && l.user == "":
				l.user = rule[1:]
			}
		}
	}
	slot.Store(l)
	return l
}

// parseSelectorLimits parses one line of encoded limits.
func parseSelectorLimits(line string) selectorLimits {
	l := selectorLimits{commandRules: map[string]bool{}}
	for rule := range strings.SplitSeq(line, " ") {
		switch {
		case rule == "":
		case rule == "~*":
			l.allKeys = true
		case rule == "&*":
			l.allChannels = true
		case rule == "+@all" || rule == "-@all":
			l.allowByDefault = rule[0] == '+'
		case rule == "resetdbs" || strings.HasPrefix(rule, "db="):
			l.databases.restricted = true
			_, _ = l.databases.apply(rule) // a malformed rule allows no database
		case rule[0] == '~' || rule[0] == '%':
			_ = l.addKeys(rule) // a malformed rule allows nothing
		case rule[0] == '&':
			_ = l.addChannels(rule)
		case rule[0] == '+' || rule[0] == '-':
			l.commandRules[rule[1:]] = rule[0] == '+'
		}
	}
	return l
}

// Check is like Rights.Check. name is the command's full name in lower case.
func (l *Limits) Check(name string, call *Call) (denied Denial, at int) {
	denied = DeniedDatabase
	deniedArg := 0
	initialBudget := call.comparisonBudget()
	budget := initialBudget
	defer func() { call.Compared = initialBudget - budget }()
	for i := range l.selectors {
		s, denial := &l.selectors[i], DeniedCommand
		if !s.databases.allows(call, &deniedArg) {
			denial = DeniedDatabase
		} else if s.allowsCommand(name, call.Args) {
			denial = s.checkKeysAndChannels(call, &deniedArg, &budget)
		}
		if denial == Allowed {
			return Allowed, 0
		}
		if denial.outranks(denied) || denial == denied && deniedArg > at {
			denied, at = denial, deniedArg
		}
	}
	return denied, at
}

// AllowsPrefix reports whether the named command may access every key that starts with prefix. It recognizes only
// patterns that consist of plain text and a final star.
func (l *Limits) AllowsPrefix(name string, args [][]byte, prefix string, access Access) bool {
	return slices.ContainsFunc(l.selectors, func(s selectorLimits) bool {
		return s.allowsCommand(name, args) && (s.allKeys || slices.ContainsFunc(s.keys, func(p keyPattern) bool {
			return p.access&access == access && p.isPrefix && strings.HasPrefix(prefix, string(p.text[:len(p.text)-1]))
		}))
	})
}

// allowsCommand reports whether the named command is allowed, either entirely or with the first argument in args.
func (l *selectorLimits) allowsCommand(name string, args [][]byte) bool {
	allowed, ok := l.commandRules[name]
	container, _, isSub := strings.Cut(name, "|")
	if !ok && isSub {
		allowed, ok = l.commandRules[container]
	}
	if !ok {
		allowed = l.allowByDefault
	}
	return allowed || !isSub && len(args) > 1 && len(args[1]) < maxFirstArgLen && l.commandRules[name+"|"+string(bytes.Map(unicode15.ToLower, args[1]))]
}

// maxFirstArgLen bounds the length of a first argument that is matched against rules.
const maxFirstArgLen = 1 << 10
