package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The command reference is generated from the command table, and another test keeps it current.
func TestEveryCommandHasARow(t *testing.T) {
	table, err := parseCommandTable(commandRowsText)
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../docs/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, list := range regexp.MustCompile("(?m)^(Since [0-9.]+: )?`[A-Z].*`\\.$").FindAllString(string(page), -1) {
		for _, match := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(list, -1) {
			names = append(names, match[1])
		}
	}
	if len(names) < 500 {
		t.Fatalf("found only %d commands in the reference", len(names))
	}
	for _, name := range names {
		isTimed := slices.ContainsFunc(table.sections, func(s *commandSection) bool {
			return slices.ContainsFunc(s.rows, func(r *commandRow) bool { return r.step.sends(name) })
		})
		if isTimed == slices.Contains(table.untimed, name) {
			t.Errorf("%s needs either a row in every_command_rows.txt, or a reason why it has none", name)
		}
	}
	for _, name := range table.untimed {
		if !slices.Contains(names, name) {
			t.Errorf("%s is not a command", name)
		}
	}
}

func TestRowsExpandTheirPlaceholders(t *testing.T) {
	values := placeholders{size: 2, step: 3, unique: 4, random: 1, captured: "reply"}
	got := values.encode(nil, parseSequence("A k%i %u%r [ f%j %n ] `two words` ; each B %j %p ; C {%(\"%j\":0%)}"))
	var want [][]byte
	for _, line := range []string{"A|k3|41|f1|2|f2|2|two words", "B|1|reply", "B|2|reply", `C|{"1":0,"2":0}`} {
		want = append(want, encodeCommand(strings.Split(line, "|")...))
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCommandTargets(t *testing.T) {
	for _, c := range []struct {
		result commandResult
		misses bool
	}{
		{commandResult{Larder: [3]float64{2, 20, 200}, Valkey: [3]float64{1, 10, 100}}, false},
		{commandResult{Larder: [3]float64{4, 4, 4}, Valkey: [3]float64{1, 1, 1}}, true},
		{commandResult{Larder: [3]float64{1, 1, 10}, Valkey: [3]float64{1, 10, 20}}, false},
		{commandResult{Larder: [3]float64{1, 10, 100}}, true},
		{commandResult{Larder: [3]float64{1, 10, 100}, isLinear: true}, false},
		{commandResult{Larder: [3]float64{1, 10, 1000}, isLinear: true}, true},
	} {
		if got := c.result.missesTarget(2); got != c.misses {
			t.Errorf("%+v: missesTarget is %v", c.result, got)
		}
	}
}
