package client

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// loud stands in for a test where there is none: what would fail the test ends the program.
type loud struct{ testing.TB }

func (loud) Helper()           {}
func (loud) Fatal(args ...any) { panic(fmt.Sprint(args...)) }
func (loud) Skip(args ...any)  { panic(fmt.Sprint(args...)) }

// OpenLarder is what the examples use instead of an address.
func OpenLarder() *DB { return open(loud{}, commonServer(loud{}, 0).url()) }

// Eventually is eventually, for the tests outside the package.
var Eventually = eventually

// OnEachServer runs the test of a program on one node, on three, and on a redis-server. failover ends the leader of the three, and nothing elsewhere.
func OnEachServer(t *testing.T, test func(t *testing.T, connect func() *DB, failover func())) {
	t.Helper()
	run := func(t *testing.T, url string, failover func()) {
		t.Helper()
		test(t, func() *DB {
			db := open(t, url)
			t.Cleanup(db.Close)
			if err := db.Ping(t.Context()); err != nil {
				t.Fatal(err)
			}
			return db
		}, failover)
	}
	onOwn(t, func(t *testing.T, s *server) { run(t, s.url(), func() {}) })
	t.Run("three nodes", func(t *testing.T) {
		t.Parallel()
		nodes := threeNodes(t)
		run(t, nodes.url(), func() { nodes.killLeader(t) })
	})
}

// TestPageShowsTheExamples: all Go code of the page stands in the examples, which run.
func TestPageShowsTheExamples(t *testing.T) {
	checkPageExamples(t, "go-client.md", "example_test.go", 5)
	checkPageExamples(t, "feeds.md", "example_feed_test.go", 1)
}

// checkPageExamples checks that a page has at least count blocks of Go code, and that a file contains all of them.
func checkPageExamples(t *testing.T, name, file string, count int) {
	t.Helper()
	page, err := os.ReadFile("../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	examples, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	indent := regexp.MustCompile(`(?m)^\t+`)
	plain := func(text string) string { return indent.ReplaceAllString(text, "") }
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) < count {
		t.Fatalf("the page has only %d pieces of code", len(blocks))
	}
	for _, block := range blocks {
		if !strings.Contains(plain(string(examples)), plain(block[1])) {
			t.Errorf("no example has this:\n%s", block[1])
		}
	}
}
