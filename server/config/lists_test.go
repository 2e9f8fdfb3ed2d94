package config

import (
	"slices"
	"strings"
	"testing"
)

func TestSingleArgumentOfAListIsSplitLikeALine(t *testing.T) {
	for _, c := range []struct{ name, argument, want string }{
		{"save", `""`, `""`},
		{"save", `''`, `""`},
		{"save", " 900 1  300\t10 ", "900 1|300 10"},
		{"save", `"900" '1'`, "900 1"},
		{"bind", `"127.0.0.1"  -::1`, "127.0.0.1 -::1"},
		{"shutdown-on-sigterm", `"nosave"`, "nosave"},
		{"rename-command", `FLUSHALL ""`, `FLUSHALL ""`},
		{"rename-command", "FLUSHALL ", `FLUSHALL ""`},
		{"user", `ada  on >a'b'`, `ada on ">a'b'"`},
	} {
		d := Lookup(c.name)
		if got := strings.Join(d.setting.lines(load(t, "--"+c.name, c.argument).Load()), "|"); got != c.want {
			t.Errorf("--%s %q: got %q, want %q", c.name, c.argument, got, c.want)
		}
	}
}

func TestListOfOneQuotedWordIsRewrittenExactly(t *testing.T) {
	want := []string{`"a"`}
	args, err := SplitArgs(wordsLine(want))
	v := defaults.clone()
	if err == nil {
		err = Lookup("bind").load(v, input{args: args})
	}
	if err != nil || !slices.Equal(v.Bind, want) {
		t.Errorf("got %q, %v, want %q", v.Bind, err, want)
	}
}

func TestSettingAppendOnlyNoIsIgnoredWithAWarning(t *testing.T) {
	c, pairs := load(t), []Pair{{Name: "appendonly", Value: "no"}, {Name: "timeout", Value: "7"}}
	if err := c.Set(pairs, true); err != nil || !c.Load().AppendOnly {
		t.Errorf("got %v, and appendonly is %v", err, c.Load().AppendOnly)
	}
	if got := c.Idle(pairs); len(got) != 1 || got[0].Name != "appendonly" {
		t.Errorf("got the warnings %v, want one about appendonly", got)
	}
}
