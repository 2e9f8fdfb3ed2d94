package acl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/internal/test/long"
)

func commands() []*rights.Command {
	return []*rights.Command{
		{Name: "get", Categories: []string{"read", "string", "fast"}},
		{Name: "set", Categories: []string{"write", "string", "slow"}},
		{Name: "select", Categories: []string{"fast", "connection"}},
		{Name: "auth", Categories: []string{"fast", "connection"}, Free: true},
		{Name: "config", Categories: []string{"slow"}, Subs: []*rights.Command{
			{Name: "config|get", Categories: []string{"admin", "slow", "dangerous"}},
			{Name: "config|help", Categories: []string{"slow"}},
		}},
	}
}

// FuzzRules: what is said of a user makes the same user again, and its scripts are held to the same rights as its other commands.
func FuzzRules(f *testing.F) {
	for _, seed := range []string{
		"on >pw ~k:* +get", "nopass +@all -@dangerous", "+@read -get +select|0 +select|1 &a* (~b %R~c +set) (+@all -config +config|get ~*)",
		"reset allkeys ~x", "%RW~a %W~b %R~b %R -@slow +config", "( ~a ( b )", "#00 !11 <x", "resetkeys\x00 +get|\xff", "+config|get|x -select|0 clearselectors", "%R~* %W~* ~a",
	} {
		f.Add(seed, "k:1", "0")
	}
	list := commands()
	rules := Rules{Commands: rights.NewTable(list)}
	f.Fuzz(func(t *testing.T, text, key, arg string) {
		if len(text) > 500 {
			return // each rule is applied by itself here
		}
		merged, _ := Merge(strings.Fields(text))
		u := rules.New("u")
		for _, rule := range merged {
			if next, err := rules.Apply(u, []string{rule}); err == nil {
				u = next
			}
		}
		again, err := rules.Read("u", u.String())
		if err != nil || again.String() != u.String() {
			t.Fatalf("%q becomes %q, and that %v: %v", text, u, again, err)
		}
		limits := rights.ReadLimits([]byte(u.Limits()))
		call := rights.Call{Args: [][]byte{[]byte("c"), []byte(key), []byte(arg)}, Keys: []rights.Key{{At: 1, Access: rights.Read}}, Channels: [2]int{2, 3}}
		for _, c := range append(list, list[len(list)-1].Subs...) {
			want, at := u.Rights.Check(c, &call)
			if other, _ := again.Rights.Check(c, &call); other != want {
				t.Errorf("%q: %s is %d, and %d for the user read again", u, c.Name, want, other)
			}
			if u.Limits() == "" || c.Free {
				continue
			}
			if got, there := limits.Check(c.Name, &call); got != want || there != at {
				t.Errorf("%q: %s is %d at %d, and %d at %d in a script held to %q", u, c.Name, want, at, got, there, u.Limits())
			}
		}
	})
}

// TestUnknownRulesTakeRights: a line of a newer release never allows more here than there.
func TestUnknownRulesTakeRights(t *testing.T) {
	rules := Rules{Commands: rights.NewTable(commands())}
	for line, want := range map[string]string{
		"on ~* &* -@all +get +later +@later +set":    "on ~* &* -@all +get +set",
		"on ~* &* +@all -later -get":                 "on ~* &* +@all -get",
		"on ~* &* +@all -@later":                     "off resetchannels -@all",
		"on later ~* &* +@all":                       "off resetchannels -@all",
		"on ~a resetchannels -@all (~b +later) +get": "on ~a resetchannels -@all +get",
	} {
		if got := rules.ReadKept("u", line).String(); got != want {
			t.Errorf("%s becomes %s, want %s", line, got, want)
		}
	}
}

// TestUsersAreBounded: nobody's rules grow beyond what a log entry should carry.
func TestUsersAreBounded(t *testing.T) {
	long.Costly(t, "adds rules up to their limit")
	rules := Rules{Commands: rights.NewTable(commands())}
	for name, rule := range map[string]func(i int) string{
		"keys":      func(i int) string { return fmt.Sprint("~", i) },
		"arguments": func(i int) string { return fmt.Sprint("+select|", i) },
		"passwords": func(i int) string { return fmt.Sprint(">", i) },
		"selectors": func(int) string { return "(+@read)" },
	} {
		u, err := rules.New("u"), error(nil)
		for i := 0; err == nil; i += 1000 {
			if i > 1e5 {
				t.Fatalf("%s: there is no end to them", name)
			}
			var more []string
			for j := range 1000 {
				more = append(more, rule(i+j))
			}
			var next *User
			if next, err = rules.Apply(u, more); err == nil {
				u = next
			}
		}
		if !errors.Is(err, errRulesTooLong) || rules.ReadKept("u", u.String()).String() != u.String() {
			t.Errorf("%s: %v; what was kept is not read again", name, err)
		}
	}
	if _, err := rules.Apply(rules.New("u"), slices.Repeat([]string{"on"}, 1e6)); !errors.Is(err, errRulesTooLong) {
		t.Errorf("a million rules: %v", err)
	}
}

// TestLogIsBounded: equal denials are one entry, and the oldest go.
func TestLogIsBounded(t *testing.T) {
	var l Log
	at := time.Unix(1e9, 0)
	for i := range 30 {
		l.Add(Entry{Reason: "key", Object: strings.Repeat("x", i%3+1), At: at}, 2)
	}
	if list := l.List(10); len(list) != 2 || list[0].Object != "xxx" || list[1].Object != "xx" {
		t.Errorf("%v", list)
	}
	l.Add(Entry{Reason: "key", Object: "xx", At: at.Add(2 * mergeWindow)}, 2)
	if list := l.List(1); list[0].Count != 1 {
		t.Errorf("denials long after one another are one entry: %v", list)
	}
	l.Add(Entry{Object: "y"}, 0)
	if list := l.List(10); len(list) != 0 {
		t.Errorf("a log of no entries has %v", list)
	}
}

// TestLogKeepsLittleOfLongTexts, which clients choose without having logged in.
func TestLogKeepsLittleOfLongTexts(t *testing.T) {
	var l Log
	long := strings.Repeat("x", 1<<20)
	l.Add(Entry{Reason: "auth", Object: long, User: long, Client: long}, 1)
	if e := l.List(1)[0]; max(len(e.Object), len(e.User), len(e.Client)) > maxFieldLen {
		t.Errorf("%d, %d and %d bytes are kept", len(e.Object), len(e.User), len(e.Client))
	}
}

// TestNamesFitIntoFiles, where white space ends them.
func TestNamesFitIntoFiles(t *testing.T) {
	for _, name := range []string{"", "a b", "a\n", strings.Repeat("x", maxNameLen+1)} {
		if CheckName(name) == nil {
			t.Errorf("%q may be the name of a user", name)
		}
	}
}

// TestSelectorsAreReadAsTheyWereGiven: a word that would end the selector when it is read again is refused.
func TestSelectorsAreReadAsTheyWereGiven(t *testing.T) {
	rules := Rules{Commands: rights.NewTable(commands())}
	for _, rule := range []string{"(~f(1) ~b +@all -set)", "(~a))", "(+select|0) +@all)"} {
		if u, err := rules.Apply(rules.New("u"), []string{rule}); !errors.Is(err, rights.ErrSyntax) {
			t.Errorf("%s: %v, %v", rule, u, err)
		}
	}
}
