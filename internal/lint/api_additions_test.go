package lint

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/larder-db/larder/internal/test/long"
)

// additionsFile lists the exported names that are not released yet, each with its reason.
const additionsFile = "internal/lint/testdata/api_additions.txt"

// TestNewAPIHasReasons keeps the compatibility promise from growing by accident.
func TestNewAPIHasReasons(t *testing.T) {
	long.Costly(t, "reads the API of all packages")
	for _, problem := range checkAdditions(parseAPI(document(t, apiFile)), readAPI(t, os.DirFS(".")), document(t, additionsFile)) {
		t.Error(problem)
	}
}

func TestAPICheckFindsAdditions(t *testing.T) {
	for _, c := range []struct{ name, dir, added, list, want string }{
		{"function", "p", "func F[E any]()", "", `"p F" is new`},
		{"constant", "p", "const C = 1", "", `"p C" is new`},
		{"method", "p", "func (*T) M()", "", `"p T.M" is new`},
		{"type with members", "p", "type U struct{ A int }; func (U) M()", "", `"p U" is new`},
		{"unexported name", "p", "func f()", "", ""},
		{"internal package", "p/internal/q", "func F()", "", ""},
		{"package for users", "client/otel", "func F()", "", ""},
		{"listed function", "p", "func F()", "# comment\n\np F q calls it", ""},
		{"listed type", "p", "type U struct{ A int }", "p U q returns it", ""},
		{"wildcard", "p", "func (T) M()", "p T.* one for each command", ""},
		{"unused wildcard", "p", "", "p T.* one for each command", ""},
		{"missing reason", "p", "func F()", "p F", "needs a directory, a name and a reason"},
		{"released name", "p", "", "p T q returns it", "is not a new name"},
	} {
		read := func(text string) api {
			return readAPI(t, fstest.MapFS{c.dir + "/p.go": {Data: []byte("package p\ntype T struct{}\n" + text)}})
		}
		got := checkAdditions(read(""), read(c.added), c.list)
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// checkAdditions returns a message for each new name of next that list lacks, and for each invalid or outdated line of list.
func checkAdditions(released, next api, list string) []string {
	var problems []string
	before, after, listed := released.names(), next.names(), map[string]bool{}
	for line := range strings.Lines(list) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		name := strings.Join(words[:min(len(words), 2)], " ")
		listed[name] = true
		if len(words) < 3 {
			problems = append(problems, fmt.Sprintf("%s: the line %q needs a directory, a name and a reason", additionsFile, name))
		} else if before[name] || !after[strings.TrimSuffix(name, ".*")] {
			problems = append(problems, fmt.Sprintf("%s: %q is not a new name; delete its line", additionsFile, name))
		}
	}
	for name := range after {
		owner, _, isMember := strings.Cut(name, ".")
		if before[name] || listed[name] || isMember && (!before[owner] || listed[owner+".*"]) {
			continue
		}
		problems = append(problems, fmt.Sprintf("%q is new; unexport it, move it to an internal package, or add it with a reason to %s", name, additionsFile))
	}
	slices.Sort(problems)
	return problems
}

// declaredName matches a line of the API, and captures the receiver of a method and the declared name.
var declaredName = regexp.MustCompile(`^\w+ (?:\(\*?([^)]+)\) )?([^ (\[]+)`)

// names returns the names outside the packages for users, in the forms "dir Name" and "dir Type.Member".
func (a api) names() map[string]bool {
	names := map[string]bool{}
	for dir, lines := range a {
		if top, _, _ := strings.Cut(dir, "/"); top == "client" || top == "lardertest" {
			continue
		}
		for line := range lines {
			match := declaredName.FindStringSubmatch(line)
			names[dir+" "+strings.TrimPrefix(match[1]+"."+match[2], ".")] = true
		}
	}
	return names
}
