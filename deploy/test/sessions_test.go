package test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

func (b *tab) logIn(user, password string) {
	b.t.Helper()
	b.fill("User", user)
	b.fill("Password", password)
	b.press("Log in")
	b.until(`document.querySelector("main")`)
}

// wantLoggedOut waits until the server has ended the session with a key.
func (b *tab) wantLoggedOut(key string) {
	b.t.Helper()
	eventually(b.t, "the server has ended the session", func() bool {
		return ask[int](b, `fetch("/console/api/me", {headers: {"Larder-Console": `+quoted(key)+`}}).then(r => r.status)`) == 401
	})
}

func TestSessionsEnd(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--requirepass", "secret")
	s.run("AUTH secret", "SET private-name private-value")
	b := open(t, s, "keys/0/private-name", 1200)
	b.press("Log in")
	b.sees("This user needs a password")
	logIn := func() (key string) {
		t.Helper()
		b.logIn("default", "secret")
		return ask[string](b, `sessionStorage.getItem("larder-key")`)
	}
	wantNoData := func() {
		t.Helper()
		b.until(`document.querySelector(".login")`)
		if page := ask[string](b, `location.href + document.documentElement.outerHTML`); strings.Contains(page, "private") {
			t.Errorf("the page still has data: %s", page)
		}
	}

	key := logIn()
	b.sees("private-value")
	b.js(`(now => Date.now = () => now() + 31 * 60 * 1000)(Date.now)`)
	b.sees("Your session has expired.")
	wantNoData()
	b.wantLoggedOut(key)
	b.picture("expired")

	logIn()
	b.sees("private-value")
	s.run("AUTH secret", "ACL SETUSER default resetpass >other") // this view sends no requests of its own
	wantNoData()
	s.run("AUTH other", "ACL SETUSER default >secret")

	key = logIn()
	b.sees("private-value")
	b.cutNetwork(true)
	b.press("Log out")
	b.until(`document.querySelector(".gone")`)
	wantNoData()
	b.cutNetwork(false)
	b.until(`!document.querySelector(".gone")`)
	wantNoData()
	b.wantLoggedOut(key)
}

func TestViewsUseTheRightDatabase(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--user", "default on >secret ~* &* +@all", "--user", "jobs on >pw db=3 ~* +@read +info")
	s.run("AUTH secret", "SELECT 3", "SET job waiting")
	b := open(t, s, "keys", 1200)
	b.logIn("jobs", "pw")
	b.until(`document.querySelector("[role=treeitem] .name")?.textContent === "job"`)
	for hash, want := range map[string]string{"keys/99/x": "There is no database 99.", "keys/5/x": "No permission"} {
		b.js(`location.hash = ` + quoted(hash))
		b.sees(want)
		b.press("Overview")
		b.sees("Up since")
	}
}

// TestViewsChangeNoStatistics opens every view and every key. With these settings, each access raises OBJECT FREQ.
func TestViewsChangeNoStatistics(t *testing.T) {
	longBrowserTest(t)
	t.Run("keys in memory", func(t *testing.T) { testViewsChangeNoStatistics(t, "PING") })
	t.Run("keys on disk", func(t *testing.T) { testViewsChangeNoStatistics(t, "DEBUG RELOAD") })
}

// testViewsChangeNoStatistics runs the command prepare before it reads the frequencies, and again before it opens the views.
func testViewsChangeNoStatistics(t *testing.T, prepare string) {
	s := start(t, "--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0", "--backup-to", t.TempDir(),
		"--enable-debug-command", "yes")
	keys := []string{"string", "hash", "list", "set", "zset", "stream", "json", "long", "filter"}
	s.run("FT.CREATE index SCHEMA f TEXT", "FEED.CREATE changes MAXLEN 100", "SET string v", "HSET hash f word", "RPUSH list a", "SADD set a",
		"ZADD zset 1 a", "XADD stream * f v", "JSON.SET json $ [1]", "CACHE.LOCK lock owner 600000", "GET string", "GET none",
		"SETRANGE long 5000000 a", "BF.ADD filter a")
	frequencies := func() (all string) {
		for _, key := range append(keys, "lock") {
			all += s.run("OBJECT FREQ " + key)
		}
		return all
	}
	lookups := func() string {
		return fmt.Sprint(regexp.MustCompile(`(keyspace_|,)(hits|misses)[:=]\d+`).FindAllString(s.run("INFO stats dbstats"), -1))
	}
	s.run(prepare)
	frequenciesBefore := frequencies()
	s.run(prepare)
	lookupsBefore := lookups()

	b := open(t, s, "overview", 1200)
	b.sees("Up since")
	for _, view := range ask[[]string](b, `[...document.querySelectorAll("nav a")].map(a => a.textContent)`) {
		b.press(view)
		b.until(`document.querySelector("main h1").textContent === ` + quoted(view))
		b.reloadViews()
		switch view {
		case "Search":
			b.sees("word")
		case "Memory":
			b.sees("keys of the database.")
			b.press("Find big keys")
			b.sees("keys scanned")
		}
	}
	for _, key := range keys {
		b.visitKey(key)
	}
	b.js(`location.hash = "keys/0/none"`)
	b.sees("There is no such key.")

	if got := lookups(); got != lookupsBefore {
		t.Errorf("the lookups have changed from %s to %s", lookupsBefore, got)
	}
	if got := frequencies(); got != frequenciesBefore {
		t.Errorf("the frequencies of %v have changed from %q to %q", keys, frequenciesBefore, got)
	}
}
