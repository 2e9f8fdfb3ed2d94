package test

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// sessions are commands that store n sessions, and three other keys.
func sessions(n int) [][]string {
	commands := [][]string{{"SET", "greeting", "hello"}, {"SET", "sessions", "all of them"}, {"HSET", "user:1", "name", "Ada"}}
	for i := range n {
		commands = append(commands, []string{"SET", fmt.Sprintf("session:%d", i), "x"})
	}
	return commands
}

// TestSessionsAreDeletedByTheirPattern checks that the user must type the number of matches, and that only matching keys are deleted.
func TestSessionsAreDeletedByTheirPattern(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do(sessions(12345)...)
	b := open(t, s, "keys", 1200)
	b.fill("Pattern", "session:*")
	b.press("Delete by pattern…")
	b.press("Count")
	b.sees("12 345 keys match session:* in database 0")
	b.sees("Changes are off")
	b.press("Switch them on")
	b.fill("Type 12345 to delete them", "1234")
	if ask[bool](b, `[...document.querySelectorAll(".sweep button")].some(b => b.textContent.startsWith("Delete") && !b.disabled)`) {
		t.Error("a wrong count enables the Delete button")
	}
	b.do(chromedp.KeyEvent("5"))
	b.press("Delete 12 345 keys")
	b.sees("12 345 keys deleted.")
	if got := s.do([]string{"DBSIZE"}); got != ":3\r\n" {
		t.Errorf("DBSIZE = %q, want 3", got)
	}
	b.sees("No matching keys.")
	b.picture("done")
}

// TestTheSlowestCommandIsOnTop compares the table's first row with the slow log, after logging has been disabled.
func TestTheSlowestCommandIsOnTop(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--slowlog-log-slower-than", "0")
	s.do([]string{"SET", "a", "1"}, []string{"EVAL", "local n = 0 for i = 1, 3000000 do n = n + i end return n", "0"}, []string{"GET", "a"},
		[]string{"CONFIG", "SET", "slowlog-log-slower-than", "-1"})
	slowest, most := "", -1
	entry := regexp.MustCompile(`\*6\r\n:\d+\r\n:\d+\r\n:(\d+)\r\n\*\d+\r\n\$\d+\r\n(\w+)`)
	for _, match := range entry.FindAllStringSubmatch(s.do([]string{"SLOWLOG", "GET", "-1"}), -1) {
		if took, _ := strconv.Atoi(match[1]); took > most {
			slowest, most = match[2], took
		}
	}
	b := open(t, s, "overview", 1200)
	b.press("Commands")
	b.until(`document.querySelector("[aria-label='Slow commands'] tbody tr .command")?.textContent.startsWith(` + quoted(slowest) + `)`)
}

// TestTheOverviewWarnsOfSlowCommands checks that the overview names a slow command with its count, and omits quick ones.
func TestTheOverviewWarnsOfSlowCommands(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--slowlog-log-slower-than", "0", "--enable-debug-command", "yes")
	b := open(t, s, "overview", 1200)
	b.sees("All nodes and shards are working.")
	slow := []string{"DEBUG", "SLEEP", "0.6"}
	s.do(slow, []string{"SET", "a", "1"}, slow)
	b = open(t, s, "overview", 1200)
	b.sees("DEBUG was slow 2 times in the last 10 min: it took up to ")
	if ask[bool](b, `document.querySelector(".alarms").textContent.includes("SET")`) {
		t.Error("the warning names a fast command")
	}
	b.picture("warned")
}

// TestSlowCommandsAreAddedUp compares the sums with the slow log, after logging has been disabled.
func TestSlowCommandsAreAddedUp(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--slowlog-log-slower-than", "0")
	slow := []string{"EVAL", "local n = 0 for i = 1, 3000000 do n = n + i end return n", "0"}
	s.do(slow, []string{"SET", "a", "1"}, slow, []string{"SET", "a", "1"}, slow, []string{"CONFIG", "SET", "slowlog-log-slower-than", "-1"})
	total := 0
	for _, match := range regexp.MustCompile(`:(\d+)\r\n\*3\r\n\$4\r\nEVAL`).FindAllStringSubmatch(s.do([]string{"SLOWLOG", "GET", "-1"}), -1) {
		took, _ := strconv.Atoi(match[1])
		total += took
	}
	b := open(t, s, "commands", 1200)
	b.until(`document.querySelector("[aria-label='Slow commands by name'] tbody tr")`)
	want := "EVAL 3 " + ask[string](b, fmt.Sprintf(`import("/console/figures.js").then(m => m.micros(%d))`, total))
	got := ask[string](b, `[...document.querySelector("[aria-label='Slow commands by name'] tbody tr").cells].slice(0, 3).map(c => c.textContent).join(" ")`)
	if got != want {
		t.Errorf("the first line is %q, not %q", got, want)
	}
}

// TestHotKeysAreCountedOnceAskedFor enables the counting of hot keys from the page, and reads a key until the page lists it.
func TestHotKeysAreCountedOnceAskedFor(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "commands", 1200)
	b.sees("Hot keys are not counted. CONFIG SET hotkeys-top-k 16 makes")
	b.press("Changes are off")
	b.press("Count hot keys")
	b.sees("Hot keys are counted until the nodes restart.")
	reads := slices.Repeat([][]string{{"GET", "price:1"}}, 1000)
	const listed = `!!document.querySelector("[aria-label='Hot keys']")?.textContent.includes("price:1")`
	for end := time.Now().Add(waitTimeout); !ask[bool](b, listed); {
		if time.Now().After(end) {
			t.Fatal(ask[string](b, "document.body.innerText"))
		}
		s.do(reads...)
	}
	b.picture("listed")
}

// TestMemoryByPrefix checks that a small database is measured completely, and that a larger one's result is labeled as a sample.
func TestMemoryByPrefix(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	long := strings.Repeat("x", 5000)
	s.do([]string{"SET", "<b>page</b>:1", long}, []string{"SET", "<b>page</b>:2:a", long}, []string{"SET", "account:1", "Ada"}, []string{"SET", "counter", "1"})
	b := open(t, s, "memory", 1200)
	b.sees("Runtime, indexes and scripts")
	b.sees("Reads served from memory")
	sample := func() { // the tables above may grow at any time, and the button then is elsewhere
		t.Helper()
		b.until(`[...document.querySelectorAll("button:enabled")].some(e => e.textContent.startsWith("Take") && (e.click(), true))`)
	}
	sample()
	b.sees("All 4 keys of the database.")
	const rows = `[...document.querySelectorAll("[aria-label='Memory by prefix'] tbody tr")].map(r => r.cells[2].textContent + " " + r.cells[3].textContent)`
	if got := ask[[]string](b, rows); len(got) != 3 || got[0] != "2 <b>page</b>:" || !slices.Contains(got, "1 account:") || !slices.Contains(got, "1 none") {
		t.Errorf("the prefixes are %q", got)
	}
	b.fill("Depth", "2")
	sample()
	b.sees("<b>page</b>:2:")
	b.fill("Depth", "1")
	s.do(sessions(12345)...)
	sample()
	b.sees("Estimated from a sample.")
	if got := ask[[]string](b, rows); !strings.HasSuffix(got[0], " session:") {
		t.Errorf("the prefixes are %q", got)
	}
	b.picture("sample")
}

// A cache of twice the size would have had every key that this one has missed.
func TestMemoryShowsTheHitRatioAtOtherSizes(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--db-config", "0 maxbytes 100kb policy allkeys-lru")
	var writes, reads [][]string
	for i := range 150 {
		writes = append(writes, []string{"SET", fmt.Sprint("page:", i), strings.Repeat("x", 1000)})
		reads = append(reads, []string{"EXISTS", fmt.Sprint("page:", i)})
	}
	s.do(writes...)
	b := open(t, s, "memory", 1200)
	const cells = `[...document.querySelectorAll("[aria-label='Hit ratio by size'] tbody td")].map(c => c.textContent)`
	b.until(`parseFloat(` + cells + `[4]) > 45`)
	s.do(reads...)
	b.until(cells + `[3] === "100.0\u00a0%" && parseFloat(` + cells + `[2]) < 70`)
	b.picture("sizes")
}

// TestMemoryByPrefixCountsLargeKeys: one list holds half of this database's memory, and as much again is in another database.
func TestMemoryByPrefixCountsLargeKeys(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	element := strings.Repeat("x", 1000)
	var commands [][]string
	for i := range 10_000 {
		commands = append(commands, []string{"SET", fmt.Sprint("page:", i), element[:150]})
	}
	for _, db := range []string{"0", "1", "1"} {
		commands = append(commands, []string{"SELECT", db}, append([]string{"RPUSH", "queue:jobs"}, slices.Repeat([]string{element}, 2000)...))
	}
	s.do(commands...)
	b := open(t, s, "memory", 1200)
	b.sees("Estimated from a sample.")
	shares := ask[map[string]float64](b, `Object.fromEntries([...document.querySelectorAll("[aria-label='Memory by prefix'] tbody tr")]
		.map(r => [r.cells[3].textContent.split(":")[0], parseFloat(r.cells[1].textContent)]))`)
	for name, want := range map[string]float64{"queue": 50, "page": 50, "Unattributed": 0} {
		if got := shares[name]; got < want-8 || got > want+8 {
			t.Errorf("%s has %v %%, want about %v: %v", name, got, want, shares)
		}
	}
	b.picture("large")
}

// TestClientsAreSortedAndTheirNamesAreText checks the clients' fields, sorting by a column, and the escaping of markup in names.
func TestClientsAreSortedAndTheirNamesAreText(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	markup := `<img/src=x/onerror="document.title='broken'">`
	s.do([]string{"ACL", "SETUSER", "<b>bold</b>", "on", "nopass", "~*", "+@all"})
	s.connect([]string{"CLIENT", "SETNAME", "worker-10"}, []string{"CLIENT", "SETINFO", "LIB-NAME", "go-redis"},
		[]string{"CLIENT", "SETINFO", "LIB-VER", "9.7"}, []string{"GET", "a"})
	s.connect([]string{"CLIENT", "SETNAME", "worker-9"}, []string{"CONFIG", "GET", "port"})
	s.connect([]string{"AUTH", "<b>bold</b>", "any"}, []string{"CLIENT", "SETNAME", markup}, []string{"PING"})
	b := open(t, s, "clients", 1200)
	const names = `[...document.querySelectorAll("[aria-label=Clients] td[data-head=Name]")].map(e => e.textContent).filter(Boolean).join(" ")`
	b.press("Name")
	b.until(names + ` === ` + quoted(markup+" console worker-9 worker-10"))
	b.press("Name")
	b.until(names + ` === ` + quoted("worker-10 worker-9 console "+markup))
	row := func(name string) string {
		return ask[string](b, `[...document.querySelectorAll("[aria-label=Clients] tbody tr")].map(r => [...r.cells].map(c => c.textContent))
			.filter(c => c[1] === `+quoted(name)+`).map(c => [c[2], c[3], c[6]].join("; ")).join()`)
	}
	for name, want := range map[string]string{
		"worker-10": "default; go-redis 9.7; GET", "worker-9": "default; ; CONFIG GET", markup: "<b>bold</b>; ; PING",
	} {
		if got := row(name); got != want {
			t.Errorf("%s has %q, not %q", name, got, want)
		}
	}
	if ask[bool](b, `!!document.querySelector("main img, main td b")`) || ask[string](b, "document.title") != "Clients · Larder" {
		t.Error("a client's text has become markup")
	}
	b.picture("sorted")

	b.press("Changes are off")
	b.js(`[...document.querySelectorAll("[aria-label=Clients] tbody tr")].find(r => r.cells[1].textContent === "worker-9").querySelector("button").click()`)
	b.press("Close it")
	b.until(names + ` === ` + quoted("worker-10 console "+markup))
	if got := s.do([]string{"CLIENT", "LIST"}); strings.Contains(got, "worker-9") || !strings.Contains(got, "worker-10") {
		t.Errorf("then the server lists %s", got)
	}
}

// TestValuesAreEditedWithoutDamage checks that the editor shows markup as text, and preserves invalid UTF-8.
func TestValuesAreEditedWithoutDamage(t *testing.T) {
	markup := `say "hi", <script>document.title = "broken"</script> <img src=x onerror="document.title='broken'"> \n 'ü'`
	for name, value := range map[string]string{
		"markup": markup, "binary": "\xff\x00\"quoted\" \\x41 \xc3\xa9\xc3 \r\n\t<b>", "lines": "\none\n\ntwo\n", "carriage": "one\r\ntwo",
		"turned": "a\u202eb\u200b",
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t)
			key := `<script>document.title="broken"</script>:"` + "\xfe'"
			s.do([]string{"SET", key, value, "EX", "5000"})
			b := open(t, s, "keys", 1200)
			b.until(`document.querySelector("[role=treeitem]")`)
			b.click(`[role=treeitem]`)
			b.until(`document.querySelector("pre.value")`)
			b.press("Changes are off")
			b.press("Edit")
			b.walk(kb.Tab, `e.tagName === "TEXTAREA"`)
			b.do(chromedp.KeyEvent(kb.End, chromedp.KeyModifiers(kb.ModifierCtrl)), chromedp.KeyEvent(`"more"`))
			b.press("Save")
			b.until(`!document.querySelector("textarea") && document.querySelector("pre.value").textContent.includes("more")`)
			if got := s.value(key); got != value+`"more"` {
				t.Errorf("%q has become %q", value, got)
			}
			if got := s.do([]string{"TTL", key}); got == ":-1\r\n" {
				t.Error("the edit removed the TTL")
			}
			if title := ask[string](b, "document.title"); title != "Keys · Larder" {
				t.Errorf("the title is %q", title)
			}
			b.picture("edited")
		})
	}
}

// TestElementsAreChanged edits single elements of each collection type.
func TestElementsAreChanged(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do([]string{"HSET", "k:hash", "field", "old"}, []string{"HPEXPIRE", "k:hash", "9999999", "FIELDS", "1", "field"},
		[]string{"RPUSH", "k:list", "old", "same", "same"},
		[]string{"ZADD", "k:zset", "1.5", "member"}, []string{"SADD", "k:set", "old"}, []string{"XADD", "k:stream", "1-1", "field", "old"})
	b := open(t, s, "keys/0/k:hash", 1200)
	b.press("Changes are off")
	b.press("Edit")
	b.fill("Value", "new\xff") // a browser types no bytes: it becomes U+FFFD
	b.press("Save")
	b.until(`!document.querySelector(".members textarea")`)
	got := s.do([]string{"HGET", "k:hash", "field"}, []string{"HPTTL", "k:hash", "FIELDS", "1", "field"})
	if !strings.HasPrefix(got, "$6\r\nnew\uFFFD\r\n*1\r\n:9") {
		t.Errorf("the field has become %q", got)
	}
	visit := func(key string) { b.js(`location.hash = "keys/0/` + key + `"`); b.sees("Add") }
	visit("k:list")
	b.until(`document.querySelectorAll(".members tbody tr").length === 3`)
	b.click(`.members tbody tr:nth-child(2) .danger`)
	b.press("Yes")
	b.until(`document.querySelectorAll(".members tbody tr").length === 2`)
	b.fill("Value to append", "last")
	b.press("Add")
	b.until(`document.querySelectorAll(".members tbody tr").length === 3`)
	if got := s.do([]string{"LRANGE", "k:list", "0", "-1"}); got != "*3\r\n$3\r\nold\r\n$4\r\nsame\r\n$4\r\nlast\r\n" {
		t.Errorf("the list has become %q", got)
	}
	b.fill("Value to append", "one\ntwo")
	b.press("Add")
	b.until(`document.querySelectorAll(".members tbody tr").length === 4`)
	if got := s.do([]string{"LINDEX", "k:list", "-1"}); got != "$7\r\none\ntwo\r\n" {
		t.Errorf("two lines have become %q", got)
	}
	s.do([]string{"LPUSH", "k:list", "first"})
	b.click(`.members tbody tr:nth-child(2) .danger`)
	b.press("Yes")
	b.sees("The list was changed by another client")
	if got := s.do([]string{"LLEN", "k:list"}); got != ":5\r\n" {
		t.Errorf("LLEN = %q after the refused deletion, want 5", got)
	}
	visit("k:zset")
	b.until(`document.querySelector(".members td")?.textContent === "1.5"`)
	b.press("Edit")
	b.fill("Score", "2.25")
	b.press("Save")
	b.until(`document.querySelector(".members td")?.textContent === "2.25"`)
	for key, then := range map[string]string{"k:set": "There is no such key.", "k:stream": "0 entries"} {
		visit(key)
		b.until(`document.querySelector(".members td")?.textContent.match(/^(old|1-1)$/)`)
		b.click(`.members .danger`)
		b.press("Yes")
		b.sees(then)
	}
	b.press("New key…")
	b.fill("Name of the new key", `new: "ü"`)
	b.press("Continue")
	b.until(`document.querySelector(".key h2").textContent.startsWith("new:")`) // the previous key may be missing too
	b.sees("There is no such key.")
	b.js(`{
		const type = document.querySelector("select")
		type.value = "hash"
		type.dispatchEvent(new Event("change", {bubbles: true}))
	}`)
	b.fill("Field", "name")
	b.fill("Value", "Ada")
	b.press("Add")
	b.sees("1 field")
	if got := s.do([]string{"HGETALL", `new: "ü"`}); got != "*2\r\n$4\r\nname\r\n$3\r\nAda\r\n" {
		t.Errorf("the new key has %q", got)
	}
}

// TestUsersKeepTheirRights checks that the form neither locks a user out, nor drops rules that it cannot display.
func TestUsersKeepTheirRights(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do([]string{"ACL", "SETUSER", "accent", "on", ">x", "~à:*", "+get"}, []string{"ACL", "SETUSER", "binary", "on", ">x", "~\xff*", "+get"})
	b := open(t, s, "users", 1200)
	b.press("Changes are off")
	change := func(user string) {
		b.until(`document.querySelector("[aria-label=Users] tbody")`)
		b.js(`[...document.querySelectorAll("[aria-label=Users] tbody tr")].find(r => r.textContent.startsWith(` + quoted(user) + `)).querySelector(".does button").click()`)
		b.until(`document.querySelector("form h3")?.textContent === ` + quoted(user))
	}
	change("default")
	b.press("needs no password")
	b.until(`document.querySelector("form [name=password]")`)
	if ask[bool](b, `document.querySelector("form.panel").checkValidity()`) {
		t.Error("the default user can be left without a way to log in")
	}
	b.press("Cancel")
	change("accent")
	if got := ask[string](b, `document.querySelector("[name=rules]").value`); !strings.Contains(got, "~à:*") {
		t.Errorf("the rules are shown as %q", got)
	}
	b.press("Cancel")
	change(`binary`)
	b.sees("These rules contain binary data")
	if !ask[bool](b, `document.querySelector("form.panel .main").disabled`) {
		t.Error("rules that are not shown can be saved")
	}
}

// TestKeyboardAlone opens a key in a folder, and changes it, without a pointer.
func TestKeyboardAlone(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do(sessions(20)...)
	b := open(t, s, "overview", 1200)
	b.sees("Commands per second")
	b.walk(kb.Tab, `e.textContent === "Keys"`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`document.querySelectorAll("[role=treeitem]").length === 4`)
	b.walk(kb.Tab, `e.role === "treeitem"`)
	b.do(chromedp.KeyEvent(kb.ArrowRight))
	b.until(`document.querySelectorAll("[role=treeitem]").length === 24`)
	b.walk(kb.ArrowDown, `e.textContent.startsWith("7")`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`document.activeElement.textContent === "session:7"`)
	b.until(`document.querySelector("pre.value")`)
	b.js(`document.querySelector("h1").focus()`)
	b.walk(kb.Tab, `e.role === "switch" || e.textContent === "Log out"`)
	b.do(chromedp.KeyEvent(" "))
	b.sees("Changes are on")
	b.walk(kb.Tab, `e.textContent === "Edit"`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`document.activeElement.tagName === "TEXTAREA"`)
	b.do(chromedp.KeyEvent("y"))
	b.walk(kb.Tab, `e.textContent === "Save"`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`!document.querySelector("textarea")`)
	if got := s.value("session:7"); len(got) != 2 || !strings.Contains(got, "y") {
		t.Errorf("the value has become %q", got)
	}
}

// TestCommandLineShowsWhatRedisCliShows compares with redis-cli.
func TestCommandLineShowsWhatRedisCliShows(t *testing.T) {
	longBrowserTest(t)
	if _, err := exec.LookPath("redis-cli"); err != nil {
		t.Skip("there is no redis-cli")
	}
	s := start(t)
	s.do([]string{"HSET", "h", "a", "1", "b", "\xff\"\\\n"},
		[]string{"ZADD", "z", "1.5", "m", "2", "n"}, []string{"SADD", "s", "only"}, []string{"XADD", "x", "1-1", "f", "v"},
		[]string{"RPUSH", "l", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10"})
	b := open(t, s, "shell", 1200)
	for _, line := range []string{
		`PING`, `GET none`, `GET h`, `HGETALL h`, `ZRANGE z 0 -1 WITHSCORES`, `ZSCORE z m`, `SMEMBERS s`, `SMEMBERS none`, `XRANGE x - +`,
		`LRANGE l 0 -1`, `STRLEN none`,
		`HGETALL none`, `LRANGE none 0 -1`, `ECHO "a \x41\n\"b\" 'c' ü"`, `ECHO 'it''s'`, `ECHO 'it\'s'`, `ECHO à`,
		`ECHO "open`, `EVAL_RO "return {1, {2, {'x'}, false}, 'y'}" 0`, `nonsense`, `ECHO`,
		`CONFIG GET databases`, `MEMORY USAGE none`, `COMMAND INFO get`,
	} {
		b.until(`document.querySelector(".shell input")`)
		b.js(`document.querySelector(".shell input").focus()`)
		before := ask[int](b, `document.querySelectorAll(".past pre").length`)
		b.do(chromedp.KeyEvent(line), chromedp.KeyEvent(kb.Enter))
		b.until(fmt.Sprintf(`document.querySelectorAll(".past pre").length > %d`, before))
		got := ask[string](b, `[...document.querySelectorAll(".past pre")].at(-1).textContent`)
		cli := exec.Command("redis-cli", "-3", "--no-raw", "-p", s.port)
		cli.Stdin = strings.NewReader(line + "\n")
		out, err := cli.Output()
		if err != nil {
			t.Fatal(err)
		}
		if want := string(out); strings.TrimRight(got, "\n") != strings.TrimRight(want, "\n") {
			t.Errorf("%s:\n%s\nredis-cli shows:\n%s", line, got, want)
		}
	}
	b.do(chromedp.KeyEvent(kb.ArrowUp), chromedp.KeyEvent(kb.ArrowUp))
	if got := ask[string](b, `document.querySelector(".shell input").value`); got != "MEMORY USAGE none" {
		t.Errorf("the history has %q", got)
	}
}

// TestLoginAndRestart checks the login form, and that the console reconnects automatically after a restart.
func TestLoginAndRestart(t *testing.T) {
	s := start(t, "--user", "default on >secret ~* &* +@all", "--user", "reader on >open ~app:* +@read -@dangerous")
	b := open(t, s, "keys", 1200)
	b.fill("Password", "wrong")
	b.press("Log in")
	b.sees("Invalid username-password pair or user is disabled.")
	b.fill("User", "reader")
	b.fill("Password", "open")
	b.press("Log in")
	b.sees("This database is empty.")
	b.press("Users")
	b.sees("No permission for ACL")
	b.press("Log out")
	b.fill("Password", "secret")
	b.press("Log in")
	b.sees("Recent denials")
	b.js(`{
		const real = window.fetch
		window.fetch = (path, options) => {
			window.shown = options.headers["Larder-Console"]
			return real(path, options)
		}
	}`)
	b.press("Locks")
	b.until(`window.shown?.length > 20`)
	b.do(chromedp.Reload())
	b.until(`!window.shown`)
	b.sees("No locks are held.")
	s.stop()
	b.sees("The server is not responding.")
	b.picture("gone")
	s.start()
	b.sees("Your session has expired.")
	b.fill("Password", "secret")
	b.press("Log in")
	b.until(`!document.querySelector(".login, .gone")`)
	b.sees("Changes are off")
	b.press("Keys")
	b.sees("This database is empty.")
}

// TestViewsFit checks that no view scrolls horizontally, in a wide window or on a phone. It also renders each view in dark mode.
func TestViewsFit(t *testing.T) {
	s := start(t, "--slowlog-log-slower-than", "0", "--backup-to", t.TempDir())
	s.do(sessions(500)...)
	long := strings.Repeat("a-name-that-does-not-end-", 20)
	s.do([]string{"SET", long, strings.Repeat(long, 20)}, []string{"HSET", "user:2", long, long, "name", "Grace", "picture",
		"\x89PNG\r\n\x1a\n\x00\x00"},
		[]string{"CACHE.LOCK", "lock:" + long, "worker-1", "600000"}, []string{"CACHE.LOCK", "lock:mail", "worker-2", "600000"},
		[]string{"ACL", "SETUSER", "team-a", "on", ">x", "~a:*", "&*", "+@read", "+@write", "-@dangerous", "(~b:* +get)"},
		[]string{"EVAL", "local n = 0 for i = 1, 300000 do n = n + i end return n", "0"}, []string{"AUTH", "team-a", "wrong"},
		[]string{"FT.CREATE", long[:100], "PREFIX", "2", "user:", long, "SCHEMA", "name", "TEXT", long[:100], "TAG"})
	b := open(t, s, "overview", 1200)
	for _, view := range []string{"overview", "cluster", "keys", "keys/0/user:2", "keys/0/" + long, "search", "feeds", "memory", "commands", "clients", "locks",
		"users", "backups", "shell"} {
		for _, changes := range []bool{false, true} {
			b.js(`location.hash = ` + quoted(view))
			if ask[bool](b, `document.querySelector("[role=switch]")?.checked ?? false`) != changes {
				b.click("[role=switch]")
			}
			b.until(`document.querySelector("main h1") && ![...document.querySelectorAll("[role=status]")].some(e => /^(Loading|Scanning|Sampling)/.test(e.textContent))`)
			if fault := ask[string](b, `[...document.querySelectorAll(".fault")].map(e => e.textContent).join("; ")`); fault != "" {
				t.Errorf("%s: %s", view, fault)
			}
			name, _, _ := strings.Cut(strings.NewReplacer("/", "-", ":", "-").Replace(view), "a-name")
			for _, width := range []int64{1200, 360} {
				b.do(chromedp.EmulateViewport(width, 800))
				if wide := ask[int64](b, `document.documentElement.scrollWidth`); wide > width {
					t.Errorf("%s is %d wide in a window of %d", view, wide, width)
				}
				b.picture(fmt.Sprintf("%s-%d-%v", name, width, changes))
			}
			b.dark(true)
			b.do(chromedp.EmulateViewport(1200, 800))
			b.picture(fmt.Sprintf("%s-dark-%v", name, changes))
			b.dark(false)
		}
	}
}

// TestEscapesLeadBack checks that random bytes survive a round trip through the console's escaping and quoting.
func TestEscapesLeadBack(t *testing.T) {
	longBrowserTest(t)
	b := open(t, start(t), "overview", 1200)
	b.sees("Commands per second")
	wrong := ask[string](b, `import("/console/bytes.js").then(m => {
		let seed = 1
		const next = n => (seed = seed * 48271 % 2147483647) % n
		const parts = ["\\", "x4", "\"", "\n", "\r", "a", "é", "\u202e", "\ufeff", "😀", "'", " ", "\0"].map(m.fromText).concat("\xff", "\xc3", "\xed\xa0\x80")
		for (let i = 0; i < 20000; i++) {
			const bytes = Array.from({length: next(9)}, () => parts[next(parts.length)]).join("")
			if (m.unescape(m.escape(bytes)) !== bytes) return "escape: " + JSON.stringify(bytes)
			const read = m.split("SET " + m.quote(bytes))
			if (read.length !== 2 || read[1] !== bytes) return "quote: " + JSON.stringify(bytes)
			if (m.plain(bytes) && m.fromText(m.toText(bytes)) !== bytes) return "text: " + JSON.stringify(bytes)
		}
		return ""
	})`)
	if wrong != "" {
		t.Error(wrong)
	}
}

// TestTheHourIsDrawn injects an hour of metrics with a gap, because a new server has no history.
func TestTheHourIsDrawn(t *testing.T) {
	longBrowserTest(t)
	b := open(t, start(t), "locks", 1200)
	b.sees("No locks are held.")
	b.js(`{
		const real = window.fetch, hour = f => Array.from({length: 360}, (_, i) => i > 100 && i < 130 ? null : f(i))
		const series = {
			commands: hour(i => 52000 + 9000 * Math.sin(i / 30) + i % 7 * 400), hits: hour(i => 900 + i % 40),
				misses: hour(i => 40 + i % 9),
			p50: hour(i => 90 + i % 11), p99: hour(i => i === 200 ? 9000 : 800 + i % 50 * 9), memory: hour(i => 2e9 + i * 4e6),
				clients: hour(() => 212), keys: hour(i => 3e6 + i), disk: hour(i => 9e9 + i * 8e6), slowest: hour(i => 4000 + i % 13 * 300),
			"wait-log-sync": hour(i => 9 + i % 3), "wait-quorum": hour(i => 4 + i % 2), "wait-other-command": hour(i => i === 200 ? 40 : 1),
		}
		window.fetch = (path, options) => path === "/console/api/history"
			? Promise.resolve(new Response(JSON.stringify({every: 10, end: Math.floor(Date.now() / 1000), series}))) : real(path, options)
		location.hash = "overview"
	}`)
	b.until(`document.querySelectorAll(".chart canvas").length === 7`)
	b.until(`[...document.querySelectorAll(".chart canvas")].every(c => c.getContext("2d").getImageData(0, 0, c.width, c.height).data.some(v => v))`)
	got := ask[string](b, `document.querySelector(".chart [role=img]").ariaLabel`)
	if !strings.HasPrefix(got, "Commands per second: now ") || strings.Contains(got, "–") {
		t.Errorf("the chart's ARIA label is %q, want its name and current value", got)
	}
	b.picture("wide")
	b.dark(true)
	b.picture("dark")
	b.do(chromedp.EmulateViewport(360, 800))
	b.until(`[...document.querySelectorAll(".chart canvas")].every(c => c.clientWidth <= 360)`)
	b.picture("narrow")
}

// TestKeysOfAllNodes counts and deletes keys at a node that leads none of the shards.
func TestKeysOfAllNodes(t *testing.T) {
	longBrowserTest(t)
	common := []string{"--cluster-enabled", "yes", "--cluster-secret", "of-the-test", "--shards", "2"}
	first := start(t, append(common, "--cluster-port", freePort(t))...)
	second := start(t, "--cluster-enabled", "yes", "--cluster-secret", "of-the-test", "--cluster-port", freePort(t), "--cluster-join",
		"127.0.0.1:"+first.port)
	b := open(t, second, "cluster", 1200)
	b.until(`document.querySelectorAll("[aria-label=Nodes] tbody tr").length === 2`)
	b.until(`[...document.querySelectorAll("[aria-label=Shards] tbody tr td:last-child")].every(e => e.textContent === "healthy")`)
	b.picture("cluster")
	for i := range 100 {
		set := []string{"SET", fmt.Sprintf("session:%d", i), "x"}
		eventually(t, "one of the nodes leads the key's shard", func() bool {
			return first.do(set) == "+OK\r\n" || second.do(set) == "+OK\r\n"
		})
	}
	b.sees("Requests/s counts the commands on a shard's keys")
	b.press("Keys")
	b.until(`document.querySelector("[role=treeitem]")?.textContent === "session:100"`)
	b.fill("Pattern", "session:*")
	b.press("Changes are off")
	b.press("Delete by pattern…")
	b.press("Count")
	b.fill("Type 100 to delete them", "100")
	b.press("Delete 100 keys")
	b.sees("100 keys deleted.")
	eventually(t, "neither node has a key", func() bool { // one of them may lead nothing, and lag
		count := [][]string{{"READONLY"}, {"DBSIZE"}}
		return first.do(count...)+second.do(count...) == "+OK\r\n:0\r\n+OK\r\n:0\r\n"
	})
	list := ""
	for i := 0; i < 100 && list == ""; i++ {
		if key := fmt.Sprintf("list:%d", i); first.do([]string{"RPUSH", key, "a", "b"}) == ":2\r\n" {
			list = key
		}
	}
	b.js(`location.hash = "keys/0/` + list + `"`)
	b.until(`document.querySelectorAll(".members tbody tr").length === 2`)
	b.click(`.members .danger`)
	b.press("Yes")
	b.until(`document.querySelectorAll(".members tbody tr").length === 1`)
	if got := first.do([]string{"LRANGE", list, "0", "-1"}); got != "*1\r\n$1\r\nb\r\n" {
		t.Errorf("another node's list has become %q", got)
	}
	checkSearchAcrossNodes(b, first, second)
}

// TestKeysAtAFollower checks that a follower's console lists the leader's keys.
func TestKeysAtAFollower(t *testing.T) {
	longBrowserTest(t)
	common := []string{"--cluster-enabled", "yes", "--cluster-secret", "of-the-test"}
	first := start(t, append(common, "--shards", "1", "--cluster-port", freePort(t))...)
	first.do([]string{"SET", "greeting", "hello"})
	second := start(t, append(common, "--cluster-port", freePort(t), "--cluster-join", "127.0.0.1:"+first.port)...)
	b := open(t, second, "keys", 1200)
	b.until(`document.querySelector("[role=treeitem]")?.textContent === "greeting"`)
}

// TestDocumentsAreShownAndChanged checks that a JSON document is indented, and that invalid JSON shows the server's error.
func TestDocumentsAreShownAndChanged(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do([]string{"JSON.SET", "doc", "$", `{"name":"Ada","langs":["en"]}`})
	b := open(t, s, "keys/0/doc", 1200)
	b.sees("Type\nJSON")
	b.until(`document.querySelector("pre.value")?.textContent === ` + quoted("{\n  \"name\": \"Ada\",\n  \"langs\": [\n    \"en\"\n  ]\n}"))
	b.press("Changes are off")
	b.press("Edit")
	b.walk(kb.Tab, `e.tagName === "TEXTAREA"`)
	b.do(chromedp.KeyEvent(kb.End, chromedp.KeyModifiers(kb.ModifierCtrl)), chromedp.KeyEvent("x"))
	b.press("Save")
	b.sees("Trailing characters at line 6 column 2")
	b.do(chromedp.KeyEvent(kb.Backspace))
	b.walk(kb.Tab, `e.tagName === "TEXTAREA"`)
	b.do(chromedp.KeyEvent(kb.End, chromedp.KeyModifiers(kb.ModifierCtrl)), chromedp.KeyEvent(kb.Backspace), chromedp.KeyEvent(kb.Backspace), chromedp.KeyEvent(`,"age":36}`))
	b.press("Save")
	b.until(`!document.querySelector("textarea")`)
	if got := s.do([]string{"JSON.GET", "doc"}); !strings.Contains(got, `{"name":"Ada","langs":["en"],"age":36}`) {
		t.Errorf("the document is %s", got)
	}
	b.picture("changed")
}

func TestUsersShowTheirUsage(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.do([]string{"ACL", "SETUSER", "jobs:<b>", "on", ">x", "+ping", "max-connections=77"})
	s.connect([]string{"AUTH", "jobs:<b>", "x"})
	b := open(t, s, "users", 1200)
	b.until(`[...document.querySelectorAll("[aria-label=Usage] tbody tr")].some(r => [...r.cells].slice(0, 3).map(c => c.textContent).join() === "jobs:<b>,1,77")`)
}
