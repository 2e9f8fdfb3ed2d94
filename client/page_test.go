package client

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// panicTB is a testing.TB for the examples, which have no test. It panics instead of failing.
type panicTB struct{ testing.TB }

func (panicTB) Helper()           {}
func (panicTB) Fatal(args ...any) { panic(fmt.Sprint(args...)) }
func (panicTB) Skip(args ...any)  { panic(fmt.Sprint(args...)) }

// OpenLarder opens the shared test server. The examples use it in place of an address.
func OpenLarder() *DB { return open(panicTB{}, sharedServer(panicTB{}, 0).url()) }

// Eventually exports eventually to the external tests.
var Eventually = eventually

// OnEachServer runs a test on one node, on three nodes and on a redis-server. failover kills the leader of the three nodes, and does
// nothing elsewhere.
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
	onDedicatedServers(t, func(t *testing.T, s *server) { run(t, s.url(), func() {}) })
	t.Run("three nodes", func(t *testing.T) {
		t.Parallel()
		nodes := threeNodes(t)
		run(t, nodes.url(), func() { nodes.killLeader(t) })
	})
}

// All Go code in the manual's pages must appear in the examples, which run as tests.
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
		t.Fatalf("%s has %d Go blocks, want at least %d", name, len(blocks), count)
	}
	for _, block := range blocks {
		if !strings.Contains(plain(string(examples)), plain(block[1])) {
			t.Errorf("no example contains this block:\n%s", block[1])
		}
	}
}
