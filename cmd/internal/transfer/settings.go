package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// Applications depend on more than the data: they authenticate, and some settings change the behavior of commands.
// CopySettings is meant to run after an import has ended and before applications switch to the target.

// Settings is the result of CopySettings.
type Settings struct {
	Users    []string // users that were created or updated
	Copied   []string // directives that were set, each with its value
	Warnings []string // differences to resolve before applications switch over
}

const (
	openRules     = "on nopass ~* &* +@all" // rules of the default user on a server without a password
	defaultUser   = "default"
	defaultPolicy = "noeviction"
)

// CopySettings copies the settings on which applications depend from the server at from to the server at to, and
// returns the remaining differences as warnings. If scope.Users is set, it also copies the users with their passwords and
// permissions. Users that exist on the target are left unchanged, except for an unrestricted default user without a
// password.
func CopySettings(source *Dialer, from string, target *Dialer, to string, scope SettingsScope) (*Settings, error) {
	old, err := source.dial(from)
	if err != nil {
		return nil, fmt.Errorf("the source: %w", err)
	}
	defer old.Close()
	here, err := target.dial(to)
	if err != nil {
		return nil, err
	}
	defer here.Close()
	end := time.Now().Add(finishTimeout)
	old.deadline, here.deadline = end, end
	s := &Settings{}
	isShared, err := scope.isShared(here)
	if _, isRefused := errors.AsType[ServerError](err); isRefused {
		s.warn("users and the policy are confined to the imported databases, because the target does not show whether others are in use: %v", err)
		isShared, err = true, nil
	}
	if err != nil {
		return s, err
	}
	if !isShared {
		scope.Databases = keyspace.DatabaseSet{}
	}
	if scope.Users {
		var users []account
		if users, err = s.sourceUsers(old, source); isShared {
			users = s.confineUsers(users, &scope)
		}
		if err == nil {
			err = s.copyUsers(here, users)
		}
	}
	if err = errors.Join(err, s.syncSettings(old, here, scope.Databases)); err != nil {
		return s, err
	}
	s.compareFilterDefaults(readFilterDefaults(source, from))
	return s, nil
}

func (s *Settings) warn(format string, args ...any) {
	s.Warnings = append(s.Warnings, fmt.Sprintf(format, args...))
}

// account is a user and its rules, as listed by ACL LIST.
type account struct {
	name  string
	rules []string
}

// parseACLList parses a reply to ACL LIST.
func parseACLList(r reply) (list []account) {
	for _, line := range r.list {
		words := strings.Fields(string(line.text))
		if len(words) < 2 || words[0] != "user" {
			continue
		}
		a := account{name: words[1]}
		for _, w := range words[2:] {
			last := len(a.rules) - 1
			if last >= 0 && strings.HasPrefix(a.rules[last], "(") && !strings.HasSuffix(a.rules[last], ")") {
				a.rules[last] += " " + w // a selector in parentheses is one rule
				continue
			}
			a.rules = append(a.rules, w)
		}
		list = append(list, a)
	}
	if text := r.allText(); strings.Contains(text, "&") || strings.Contains(text, "resetchannels") {
		return list
	}
	for i := range list { // Redis 6.0 has no channel rules: every user may use all channels
		at := slices.IndexFunc(list[i].rules, func(rule string) bool { return strings.HasPrefix(rule, "+") || strings.HasPrefix(rule, "-") })
		list[i].rules = slices.Insert(list[i].rules, max(at, 0), "&*")
	}
	return list
}

// allText returns the concatenated texts of an array's elements.
func (r *reply) allText() string {
	var b strings.Builder
	for _, one := range r.list {
		b.Write(one.text)
	}
	return b.String()
}

// isOpen reports whether a is the default user with no password and all permissions.
func (a *account) isOpen() bool { return a.name == defaultUser && a.comparableRules() == openRules }

// comparableRules returns the rules as text, without those that only some servers list, and that restrict nothing.
func (a *account) comparableRules() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(a.rules), func(rule string) bool {
		return rule == "sanitize-payload" || rule == "skip-sanitize-payload" || rule == "alldbs"
	}), " ")
}

// sourceUsers returns the source's users. If the source rejects ACL LIST, it returns at most the default user, with the
// password that the importer used.
func (s *Settings) sourceUsers(old *conn, source *Dialer) ([]account, error) {
	r, err := old.callStrings("ACL", "LIST")
	if err == nil {
		return parseACLList(r), nil
	}
	var refused ServerError
	if !errors.As(err, &refused) {
		return nil, fmt.Errorf("the source: %w", err)
	}
	if !strings.Contains(strings.ToLower(string(refused)), "unknown command") {
		s.warn("cannot list the source's users (%s): create the users that your applications need with ACL SETUSER", refused)
	}
	if source.Password == "" || source.User != "" && source.User != defaultUser {
		return nil, nil
	}
	return []account{{defaultUser, []string{"on", ">" + source.Password, "~*", "&*", "+@all"}}}, nil
}

// copyUsers creates the users that the target lacks. The default user is copied last, because it may require a password
// from then on.
func (s *Settings) copyUsers(here *conn, users []account) error {
	r, err := here.callStrings("ACL", "LIST")
	if err != nil {
		return fmt.Errorf("ACL LIST: %w", err)
	}
	have := map[string]account{}
	for _, a := range parseACLList(r) {
		have[a.name] = a
	}
	slices.SortStableFunc(users, func(a, b account) int {
		return strings.Compare(strconv.FormatBool(a.name == defaultUser), strconv.FormatBool(b.name == defaultUser))
	})
	for _, a := range users {
		there, exists := have[a.name]
		switch {
		case a.isOpen() && exists || exists && there.comparableRules() == a.comparableRules():
			continue
		case exists && !there.isOpen():
			s.warn("user %s already exists with different permissions or a different password, and was left unchanged", a.name)
			continue
		}
		if err := s.copyUser(here, a); err != nil {
			return err
		}
	}
	return nil
}

// copyUser creates one user. Command rules and selectors that the target rejects, such as those for module commands,
// are dropped with a warning. Any other rejection skips the user with a warning.
func (s *Settings) copyUser(here *conn, a account) error {
	for {
		_, err := here.callStrings(append([]string{"ACL", "SETUSER", a.name, "reset"}, a.rules...)...)
		var refused ServerError
		switch {
		case err == nil:
			s.Users = append(s.Users, a.name)
			return nil
		case !errors.As(err, &refused):
			return fmt.Errorf("user %s: %w", a.name, err)
		}
		_, rule, _ := strings.Cut(string(refused), "modifier '")
		at := slices.IndexFunc(a.rules, func(r string) bool { return strings.HasPrefix(rule, r+"'") })
		if at < 0 || !strings.ContainsAny(a.rules[at][:1], "+-(") {
			s.warn("user %s was not copied: %s", a.name, refused)
			return nil
		}
		s.warn("user %s: rule %s was dropped: %s", a.name, a.rules[at], refused)
		a.rules = slices.Delete(slices.Clone(a.rules), at, at+1)
	}
}

// comparedSettings are the directives that change the behavior of commands or the notifications that clients receive.
var comparedSettings = []string{"maxmemory-policy", "notify-keyspace-events", "databases"}

// syncSettings copies each of comparedSettings that differs between source and target, or else adds a warning.
// Unless only is empty, the eviction policy is set for just those databases.
func (s *Settings) syncSettings(old, here *conn, only keyspace.DatabaseSet) error {
	for _, name := range comparedSettings {
		there, err := configGet(old, name)
		if refused, ok := errors.AsType[ServerError](err); ok {
			s.warn("cannot read the source's settings (%s): compare %s manually", refused, strings.Join(comparedSettings, ", "))
			return nil
		}
		if err != nil {
			return fmt.Errorf("the source: %w", err)
		}
		own, err := configGet(here, name)
		if err != nil {
			return fmt.Errorf("CONFIG GET %s: %w", name, err)
		}
		if name == "maxmemory-policy" && there != defaultPolicy && there != "" && there != own {
			if limit, err := configGet(old, "maxmemory"); err != nil {
				return fmt.Errorf("the source: %w", err)
			} else if limit == "0" {
				s.warn("%s is %q on the source, but was not copied: with maxmemory 0, the source evicts nothing", name, there)
				continue
			}
		}
		keepsPolicy := false
		if name == "maxmemory-policy" && own == defaultPolicy && there != own {
			if keepsPolicy, err = statesDefaultPolicy(here); err != nil {
				return err
			}
		}
		switch {
		case there == "":
		case keepsPolicy:
			s.warn("%s is %q on the source, but the target keeps %q, which was set explicitly", name, there, own)
		case name == "maxmemory-policy" && !only.IsZero():
			err = s.setDatabasePolicies(here, only, there, own)
		case own == there:
		case name == "databases":
			if a, b := atoiOrZero(there), atoiOrZero(own); a > b && only.IsZero() {
				s.warn("the source has %d databases, but the target has only %d", a, b)
			}
		case name == eventFlags:
			if merged := mergeFlags(own, there); merged != own { // the target's own listeners keep their events
				err = s.setDirective(here, name, merged)
			}
		case own == defaultPolicy:
			err = s.setDirective(here, name, there)
		default:
			s.warn("%s is %q on the source, but the target keeps its own %q", name, there, own)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// statesDefaultPolicy reports whether the target has its maxmemory-policy of noeviction by an operator's choice.
func statesDefaultPolicy(here *conn) (bool, error) {
	r, err := here.callStrings("INFO", "server")
	if err != nil {
		return false, fmt.Errorf("INFO: %w", err)
	}
	return infoField(string(r.text), "larder_stated_policy") == defaultPolicy, nil
}

// mergeFlags returns own with the letters of more that it lacks.
func mergeFlags(own, more string) string {
	for _, flag := range more {
		if !strings.ContainsRune(own, flag) {
			own += string(flag)
		}
	}
	return own
}

// setDirective sets a directive on the target. A rejection is only a warning.
func (s *Settings) setDirective(here *conn, name, value string) error {
	_, err := here.callStrings("CONFIG", "SET", name, value)
	if refused, ok := errors.AsType[ServerError](err); ok {
		s.warn("%s was not set to %q: %s", name, value, refused)
		return nil
	}
	if err != nil {
		return fmt.Errorf("CONFIG SET %s: %w", name, err)
	}
	s.Copied = append(s.Copied, name+" "+value)
	return nil
}

// compareFilterDefaults adds a warning for each directive that gives new filters a different size on the source than in
// Larder.
func (s *Settings) compareFilterDefaults(source filterDefaults) {
	for _, name := range slices.Sorted(maps.Keys(stockFilterDefaults)) {
		if there, own := source[name], stockFilterDefaults[name]; there != "" && there != own {
			s.warn("%s is %s on the source but always %s in Larder: create filters explicitly with %s.RESERVE", name, there, own, strings.ToUpper(name[:2]))
		}
	}
}

func atoiOrZero(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// configGet returns the value of a directive, or "" if the server does not have it.
func configGet(c *conn, name string) (string, error) {
	r, err := c.callStrings("CONFIG", "GET", name)
	if err != nil || len(r.list) < 2 {
		return "", err
	}
	return string(r.list[1].text), nil
}
