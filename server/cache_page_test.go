package server

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestCachePage checks that the example sessions in docs/cache.md match the server's replies, apart from token values and elapsed time.
func TestCachePage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/cache.md")
	if err != nil {
		t.Fatal(err)
	}
	ts, clients, tokens := start(t), map[string]*servertest.Client{}, map[string]string{}
	prompt := regexp.MustCompile(`^([AB])> (.*)$`)
	executed := 0
	for i, block := range strings.Split(string(page), "```\n") {
		if i%2 == 0 {
			continue
		}
		var got []string
		for line := range strings.Lines(block) {
			line = strings.TrimSuffix(line, "\n")
			if m := prompt.FindStringSubmatch(line); m != nil {
				if len(got) > 0 {
					t.Fatalf("the page lacks %q before %s", got, line)
				}
				if clients[m[1]] == nil {
					clients[m[1]] = ts.dial()
				}
				words := strings.Fields(m[2])
				for i, w := range words {
					if tokens[w] != "" {
						words[i] = tokens[w]
					}
				}
				got = shownReply(clients[m[1]].Do(words...))
				executed++
				continue
			}
			if len(got) == 0 {
				t.Fatalf("the page has an extra line: %s", line)
			}
			if !sameShown(line, got[0], tokens) {
				t.Errorf("the page has %q, but the server replied %q", line, got[0])
			}
			got = got[1:]
		}
	}
	if executed < 9 {
		t.Errorf("the page has %d commands", executed)
	}
}

// shownReply formats a reply as redis-cli does: one line, or one per element.
func shownReply(reply string) (lines []string) {
	parts := strings.Split(strings.TrimSuffix(reply, "\r\n"), "\r\n")
	array := parts[0][0] == '*'
	if array {
		parts = parts[1:]
	}
	for i := 0; i < len(parts); i++ {
		shown := parts[i][1:]
		switch {
		case parts[i] == "$-1":
			shown = "(nil)"
		case parts[i][0] == '$':
			i++
			shown = strconv.Quote(parts[i])
		case parts[i][0] == ':':
			shown = "(integer) " + shown
		}
		if array {
			shown = fmt.Sprintf("%d) %s", len(lines)+1, shown)
		}
		lines = append(lines, shown)
	}
	return lines
}

// sameShown compares a line of the page with an actual line. It records long numbers as tokens, and allows times to have counted down.
func sameShown(want, got string, tokens map[string]string) bool {
	wanted, number, isNumber := strings.Cut(want, "(integer) ")
	before, actual, _ := strings.Cut(got, "(integer) ")
	if !isNumber || wanted != before {
		return want == got
	}
	n, err := strconv.Atoi(number)
	m, err2 := strconv.Atoi(actual)
	switch {
	case err != nil || err2 != nil:
		return false
	case len(number) > 12:
		tokens[number] = actual
		return m > 0
	case n >= 1000:
		return m <= n && m > 0
	}
	return n == m
}
