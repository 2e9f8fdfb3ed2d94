package lint

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// TestLinksLeadSomewhere checks that every relative link in a document points to an existing file and heading.
func TestLinksLeadSomewhere(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^()\s]+)\)`)
	for _, name := range filesOf(t, ".md") {
		text := document(t, name)
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			if strings.Contains(match[1], "://") {
				continue
			}
			file, heading, _ := strings.Cut(match[1], "#")
			to := name
			if file != "" {
				to = path.Join(path.Dir(name), file)
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, match[1])
			} else if heading != "" && !headings(document(t, to))[heading] {
				t.Errorf("%s links to %s, which has no such heading", name, match[1])
			}
		}
	}
}

// TestIndexListsEveryPage checks that the manual's index links to every page in docs, and the README to the index and the guide.
func TestIndexListsEveryPage(t *testing.T) {
	const indexName = "docs/README.md"
	index := document(t, indexName)
	readme := document(t, "README.md")
	for _, name := range filesOf(t, ".md") {
		page, inManual := strings.CutPrefix(name, "docs/")
		if inManual && name != indexName && !strings.Contains(index, "]("+page+")") {
			t.Errorf("%s does not list %s", indexName, page)
		}
		belongsInReadme := name == indexName || path.Dir(name) == "docs/guide"
		if belongsInReadme && !strings.Contains(readme, "]("+name+")") {
			t.Errorf("README.md does not list %s", name)
		}
	}
}

func document(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// headings returns the anchors of a document's headings: lower case, without punctuation, and with a dash for each space.
func headings(text string) map[string]bool {
	punctuation := regexp.MustCompile(`[^\pL\pN _-]`)
	found := map[string]bool{}
	for _, match := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(text, -1) {
		found[strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")] = true
	}
	return found
}

// TestVersionsAgree checks that the chart and the changelog name the server's version.
func TestVersionsAgree(t *testing.T) {
	find := func(file, pattern string) string {
		match := regexp.MustCompile(`(?m)` + pattern).FindStringSubmatch(document(t, file))
		if match == nil {
			t.Fatalf("%s has no line that matches %s", file, pattern)
		}
		return match[1]
	}
	want := find("server/node/version.go", `^const Version = "(.*)"$`)
	for _, c := range []struct{ file, pattern string }{
		{"deploy/chart/Chart.yaml", `^version: (.*)$`},
		{"deploy/chart/Chart.yaml", `^appVersion: (.*)$`},
		{"CHANGELOG.md", `^## (\d\S+)`},
	} {
		if got := find(c.file, c.pattern); got != want {
			t.Errorf("%s has version %s in %s, want %s", c.file, got, c.pattern, want)
		}
	}
}
