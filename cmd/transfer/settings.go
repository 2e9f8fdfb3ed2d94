package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Data is not all that programs need of a server: they log in, and some settings change what commands do. CopySettings is for the moment when an
// import has ended, and programs have not been given the new address yet.

// Settings are what became of a source's users, and what differs.
type Settings struct {
	Users    []string // that were made, or got their rights
	Warnings []string // what somebody has to do before programs change over
}

const (
	openRules   = "on nopass ~* &* +@all" // of the user default where no password is needed
	defaultUser = "default"
)

// CopySettings gives the server at to the users of the one at from, with their passwords and rights. Users that the server already has
// stay as they are, but for a default user without a password. Settings are compared, and not changed.
func CopySettings(source *Dialer, from string, target *Dialer, to string) (*Settings, error) {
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
	end := time.Now().Add(finishedTime)
	old.end, here.end = end, end
	s := &Settings{}
	users, err := s.sourceUsers(old, source)
	if err == nil {
		err = s.copyUsers(here, users)
	}
	if err == nil {
		err = s.compare(old, here)
	}
	if err == nil {
		s.compareFilterDefaults(readFilterDefaults(source, from))
	}
	return s, err
}

func (s *Settings) warn(format string, args ...any) {
	s.Warnings = append(s.Warnings, fmt.Sprintf(format, args...))
}

// account is a user with his rules, as ACL LIST shows them.
type account struct {
	name  string
	rules []string
}

// accounts reads what ACL LIST has answered.
func accounts(r reply) (list []account) {
	for _, line := range r.list {
		words := strings.Fields(string(line.text))
		if len(words) < 2 || words[0] != "user" {
			continue
		}
		a := account{name: words[1]}
		for _, w := range words[2:] {
			last := len(a.rules) - 1
			if last >= 0 && strings.HasPrefix(a.rules[last], "(") && !strings.HasSuffix(a.rules[last], ")") {
				a.rules[last] += " " + w // rules in parentheses are one
				continue
			}
			a.rules = append(a.rules, w)
		}
		list = append(list, a)
	}
	if text := r.allText(); strings.Contains(text, "&") || strings.Contains(text, "resetchannels") {
		return list
	}
	for i := range list { // Redis 6.0 has no rules for channels, and everybody may use all of them
		at := slices.IndexFunc(list[i].rules, func(rule string) bool { return strings.HasPrefix(rule, "+") || strings.HasPrefix(rule, "-") })
		list[i].rules = slices.Insert(list[i].rules, max(at, 0), "&*")
	}
	return list
}

// allText is what a list has, one after the other.
func (r *reply) allText() string {
	var b strings.Builder
	for _, one := range r.list {
		b.Write(one.text)
	}
	return b.String()
}

// isOpen says whether anybody is this user without a password, and may do anything.
func (a *account) isOpen() bool { return a.name == defaultUser && a.comparableRules() == openRules }

// comparableRules are the rules by which users of different releases are compared.
func (a *account) comparableRules() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(a.rules), func(rule string) bool {
		return rule == "sanitize-payload" || rule == "skip-sanitize-payload"
	}), " ")
}

// sourceUsers asks the source for its users. A server that tells none has a password at most, by which the import has logged in.
func (s *Settings) sourceUsers(old *conn, source *Dialer) ([]account, error) {
	r, err := old.ask("ACL", "LIST")
	if err == nil {
		return accounts(r), nil
	}
	var refused ServerError
	if !errors.As(err, &refused) {
		return nil, fmt.Errorf("the source: %w", err)
	}
	if !strings.Contains(strings.ToLower(string(refused)), "unknown command") {
		s.warn("the source does not tell its users (%s): make those that programs log in with, by ACL SETUSER", refused)
	}
	if source.Password == "" || source.User != "" && source.User != defaultUser {
		return nil, nil
	}
	return []account{{defaultUser, []string{"on", ">" + source.Password, "~*", "&*", "+@all"}}}, nil
}

// copyUsers makes the users that the server does not have. The default user comes last: he may need a password from then on.
func (s *Settings) copyUsers(here *conn, users []account) error {
	r, err := here.ask("ACL", "LIST")
	if err != nil {
		return fmt.Errorf("ACL LIST: %w", err)
	}
	have := map[string]account{}
	for _, a := range accounts(r) {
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
			s.warn("the user %s exists already, with other rights or another password, and stays as he is", a.name)
			continue
		}
		if err := s.copyUser(here, a); err != nil {
			return err
		}
	}
	return nil
}

// copyUser makes one. Rights to what Larder does not have are left out: commands of modules, for example.
func (s *Settings) copyUser(here *conn, a account) error {
	for {
		_, err := here.ask(append([]string{"ACL", "SETUSER", a.name, "reset"}, a.rules...)...)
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
			s.warn("the user %s was not copied: %s", a.name, refused)
			return nil
		}
		s.warn("the user %s has no rule %s here: %s", a.name, a.rules[at], refused)
		a.rules = slices.Delete(slices.Clone(a.rules), at, at+1)
	}
}

// compared are settings that change what commands do, or what programs hear.
var compared = []string{"maxmemory-policy", "notify-keyspace-events", "databases"}

// compare warns of settings that differ.
func (s *Settings) compare(old, here *conn) error {
	for _, name := range compared {
		there, err := setting(old, name)
		var refused ServerError
		if errors.As(err, &refused) {
			s.warn("the source does not tell its settings (%s): compare %s", refused, strings.Join(compared, ", "))
			return nil
		}
		if err != nil {
			return fmt.Errorf("the source: %w", err)
		}
		own, err := setting(here, name)
		if err != nil {
			return fmt.Errorf("CONFIG GET %s: %w", name, err)
		}
		if own == there || there == "" {
			continue
		}
		if name == "databases" {
			if a, b := number(there), number(own); a > b {
				s.warn("the source has %d databases, and the server %d", a, b)
			}
			continue
		}
		s.warn("%s is %q at the source, and %q here: CONFIG SET %[1]s %[2]q", name, there, own)
	}
	return nil
}

// compareFilterDefaults warns of directives on which applications may rely for the sizes of new filters.
func (s *Settings) compareFilterDefaults(source filterDefaults) {
	for _, name := range slices.Sorted(maps.Keys(stockFilterDefaults)) {
		if there, own := source[name], stockFilterDefaults[name]; there != "" && there != own {
			s.warn("%s is %s at the source, and always %s here: have applications create their filters with %s.RESERVE", name, there, own, strings.ToUpper(name[:2]))
		}
	}
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// setting asks for the value of a directive.
func setting(c *conn, name string) (string, error) {
	r, err := c.ask("CONFIG", "GET", name)
	if err != nil || len(r.list) < 2 {
		return "", err
	}
	return string(r.list[1].text), nil
}
