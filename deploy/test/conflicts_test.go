package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// run sends commands whose arguments have no spaces, and returns their raw replies.
func (s *server) run(lines ...string) string {
	s.t.Helper()
	var commands [][]string
	for _, line := range lines {
		commands = append(commands, strings.Fields(line))
	}
	return s.do(commands...)
}

// cutNetwork makes the page's requests fail until it is called with false.
func (b *tab) cutNetwork(cut bool) {
	b.t.Helper()
	b.js(fmt.Sprintf(`window.realFetch ??= fetch.bind(window)
		window.fetch = %v ? () => Promise.reject(new TypeError("offline")) : realFetch`, cut))
}

// visitKey opens a key of database 0, and waits until it is loaded.
func (b *tab) visitKey(key string) {
	b.t.Helper()
	b.js(`location.hash = "keys/0/` + key + `"`)
	b.until(`document.querySelector(".key h2")?.textContent === ` + quoted(key) + ` && 
		(document.querySelector(".key :is(pre, table, select)") || document.querySelector(".key").textContent.includes("cannot be shown"))`)
}

// reloadViews does what a reconnection does, and waits for the requests that this causes.
func (b *tab) reloadViews() {
	b.t.Helper()
	ask[bool](b, `(async () => {
		const real = window.fetch, frame = () => new Promise(done => requestAnimationFrame(() => setTimeout(done)))
		let pending = 0, quietFrames = 0
		window.fetch = (...request) => (pending++, real(...request).finally(() => pending--))
		const m = await import("/console/shared.js")
		m.share({round: m.shared.round + 1})
		for (; quietFrames < 3; quietFrames = pending ? 0 : quietFrames + 1) await frame()
		window.fetch = real
		return true
	})()`)
}

// keepsInput checks that a field still has a text.
func (b *tab) keepsInput(text string) {
	b.t.Helper()
	if !ask[bool](b, `[...document.querySelectorAll("input, textarea")].some(e => e.value === `+quoted(text)+`)`) {
		b.t.Errorf("the input %q is lost:\n%s", text, ask[string](b, "document.body.innerText"))
	}
}

// TestEditorsOfKeysDetectConflicts lets a second client change each kind of key between the opening of an editor and its saving.
// The view reloads in between, which must change neither the input nor the state that the user has seen.
func TestEditorsOfKeysDetectConflicts(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "keys", 1200)
	b.press("Changes are off")
	const expires, gone = "PEXPIREAT K 1", "The key no longer exists."
	for i, c := range []struct {
		setUp, opens string
		fields       []string // each gets the text 77
		other, saves string
		want         string
	}{
		{"SET K a", "Edit", []string{"Value"}, "SET K b", "Save", "The value was changed by another client."},
		{"SET K a", "Edit", []string{"Value"}, expires, "Save", gone},
		{"SET K a", "Edit", []string{"Value"}, "SUNIONSTORE K members", "Save", "with one of another type."},
		{"JSON.SET K $ [1]", "Edit", []string{"Value"}, "JSON.ARRAPPEND K $ 2", "Save", "The value was changed by another client."},
		{"HSET K f a", "Edit", []string{"Value"}, "HSET K f b", "Save", "The field was changed by another client."},
		{"HSET K f a g a", "Edit", []string{"Value"}, "HDEL K f", "Save", "The field no longer exists."},
		{"HSET K f a", "Edit", []string{"Value"}, expires, "Save", gone},
		{"ZADD K 1 m", "Edit", []string{"Score"}, "ZADD K 2 m", "Save", "The member was changed by another client."},
		{"ZADD K 1 m 2 n", "Edit", []string{"Score"}, "ZREM K m", "Save", "The member no longer exists."},
		{"RPUSH K a", "Edit", []string{"Value"}, "LPUSH K b", "Save", "The list was changed by another client."},
		{"RPUSH K a", "", []string{"Value to append"}, expires, "Add", gone},
		{"XADD K 1-1 f v", "", []string{"Field", "Value"}, expires, "Add", gone},
		{"HSET K f a", "", []string{"Field", "Value"}, "HSETEX K EX 9999 FIELDS 1 77 b", "Add", "The field already exists."},
		{"SADD K a", "", []string{"Member"}, "SADD K 77", "Add", "The member already exists."},
		{"ZADD K 1 m", "", []string{"Score", "Member"}, "ZADD K 2 77", "Add", "The member already exists."},
		{"DEL K", "", []string{"Value"}, "SET K b", "Add", "Another client has just created this key."},
		{"SET K a", "", []string{"TTL"}, expires, "Set", gone},
	} {
		key := fmt.Sprint("k", i)
		onKey := strings.NewReplacer(" K", " "+key).Replace
		s.run("SADD members a", onKey(c.setUp))
		b.visitKey(key)
		if c.opens != "" {
			b.press(c.opens)
			b.until(`document.querySelector("form.edit")`)
		}
		for _, label := range c.fields {
			b.fill(label, "77")
		}
		b.awaitEffects()
		s.run(onKey(c.other))
		before := s.run(onKey("DUMP K"), onKey("PEXPIRETIME K"))
		b.reloadViews()
		b.press(c.saves)
		b.sees(c.want)
		b.keepsInput("77")
		if after := s.run(onKey("DUMP K"), onKey("PEXPIRETIME K")); after != before {
			t.Errorf("%s, %s: the key has changed from %q to %q", c.setUp, c.other, before, after)
		}
		b.picture(key)
	}
}

func TestDeletionsAndTTLsDetectConflicts(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "keys", 1200)
	b.press("Changes are off")
	const changed = "The value was changed by another client."
	for i, c := range []struct{ setUp, asks, other, confirms, want string }{
		{"SET K a", "Delete this key", "SET K b", "Yes, delete", changed},
		{"HSET K f a", "Delete this key", "SET K b", "Yes, delete", "with one of another type."},
		{"HSET K f a", "Delete this key", "HSET K f b", "Yes, delete", changed},
		{"RPUSH K a", "Delete this key", "LSET K 0 b", "Yes, delete", changed},
		{"SADD K a", "Delete this key", "SUNIONSTORE K members", "Yes, delete", changed},
		{"ZADD K 1 m", "Delete this key", "ZADD K 2 m", "Yes, delete", changed},
		{"XADD K 1-1 f v", "Delete this key", "XADD K MAXLEN 1 2-1 f v", "Yes, delete", changed},
		{"JSON.SET K $ [1]", "Delete this key", "JSON.SET K $ [2]", "Yes, delete", changed},
		{"BF.ADD K a", "Delete this key", "BF.ADD K b", "Yes, delete", changed},
		{"SETRANGE K 300000 a", "Delete this key", "SETRANGE K 300000 b", "Yes, delete", changed},
		{"RPUSH K a", "Delete", "LPUSH K b", "Yes", "The list was changed by another client."},
		{"HSET K f a", "Delete", "HSET K f b", "Yes", "The field was changed by another client."},
		{"ZADD K 1 m", "Delete", "ZADD K 2 m", "Yes", "The member was changed by another client."},
		{"SADD K a", "Delete", "SUNIONSTORE K members", "Yes", "The member no longer exists."},
		{"XADD K 1-1 f v", "Delete", "XDEL K 1-1", "Yes", "The entry no longer exists."},
		{"SET K a EX 9999", "", "EXPIRE K 5555", "Remove TTL", "The TTL was changed by another client."},
	} {
		key := fmt.Sprint("k", i)
		onKey := strings.NewReplacer(" K", " "+key).Replace
		s.run("SADD members b", onKey(c.setUp))
		b.visitKey(key)
		if c.asks != "" {
			b.press(c.asks)
		}
		s.run(onKey(c.other))
		before := s.run(onKey("DUMP K"), onKey("PEXPIRETIME K"))
		b.press(c.confirms)
		b.sees(c.want)
		if after := s.run(onKey("DUMP K"), onKey("PEXPIRETIME K")); after != before {
			t.Errorf("%s, %s: the key has changed from %q to %q", c.setUp, c.other, before, after)
		}
	}
}

// A key that changes all the time never has the state that the user saw.
func TestBusyKeyIsDeletedOnlyOnExplicitRequest(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.run("RPUSH k a")
	b := open(t, s, "keys/0/k", 1200)
	b.press("Changes are off")
	b.press("Delete this key")
	s.run("RPUSH k second")
	b.reloadViews()
	b.sees("second")
	if ask[bool](b, `!!document.querySelector(".sure")`) {
		t.Fatal("a confirmation has outlived the value that it was about")
	}
	b.press("Delete this key")
	s.run("RPUSH k third")
	b.press("Yes, delete")
	b.sees("The value was changed by another client.")
	b.sees("third")
	b.press("Delete it regardless")
	s.run("RPUSH k fourth")
	b.press("Yes, regardless")
	b.sees("There is no such key.")
}

func TestDeletionByPatternKeepsKeysThatWereNotCounted(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.run("MSET job:1 a job:2 a")
	b := open(t, s, "keys", 1200)
	b.press("Changes are off")
	b.fill("Pattern", "job:*")
	b.press("Delete by pattern…")
	b.press("Count")
	b.fill("Type 2 to delete them", "2")
	s.run("DEL job:2", "SET job:3 a")
	b.press("Delete 2 keys")
	b.sees("1 key deleted.")
	if got := s.run("KEYS *"); got != "*1\r\n$5\r\njob:3\r\n" {
		t.Errorf("got the keys %q, want job:3", got)
	}
}

// TestOverwritingNeedsTheShownValue saves while offline, and then overwrites a value that changes a second time.
func TestOverwritingNeedsTheShownValue(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.run("SET k first")
	b := open(t, s, "keys/0/k", 1200)
	b.press("Changes are off")
	b.press("Edit")
	b.fill("Value", "mine")
	s.run("SET k second")
	b.cutNetwork(true)
	b.press("Save")
	b.until(`document.querySelector(".gone")`)
	b.cutNetwork(false)
	b.until(`!document.querySelector(".gone")`)
	b.press("Save")
	const current = `document.querySelector("[aria-label='Current value']")?.textContent`
	b.until(current + ` === "second"`)
	s.run("SET k third")
	b.press("Overwrite this value")
	b.until(current + ` === "third"`)
	b.press("Overwrite this value")
	b.until(`document.querySelector("[aria-label=Value]")?.textContent === "mine"`)

	for i, score := range []string{"0.1", "1e300", "-inf", "12345678901234567", "1e-7"} { // the page and the script must format them alike
		key := fmt.Sprint("z", i)
		s.run("ZADD " + key + " " + score + " m")
		b.visitKey(key)
		b.press("Edit")
		b.fill("Score", "5")
		b.press("Save")
		b.until(`document.querySelector(".members td")?.textContent === "5"`)
	}
}

func TestEditorOfUsersDetectsConflicts(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	s.run("ACL SETUSER ada on >old ~a:* +get")
	b := open(t, s, "users", 1200)
	b.press("Changes are off")
	b.press("Edit")
	b.fill("Rules", "~b:* +get")
	s.run("ACL SETUSER ada resetpass >new off")
	b.reloadViews()
	b.press("Save")
	b.sees("The user was changed by another client")
	b.sees("The user is now disabled, has 1 password (changed)")
	b.picture("conflict")
	b.press("Apply my changes to this user")
	b.until(`!document.querySelector("form.panel") && document.querySelector("[aria-label=Users]").textContent.includes("~b:*")`)
	if got := s.run("AUTH ada new", "ACL SETUSER ada on", "AUTH ada old", "AUTH ada new"); strings.Count(got, "WRONGPASS") != 2 || !strings.HasSuffix(got, "+OK\r\n") {
		t.Errorf("the user must be disabled, and have only the new password: %q", got)
	}

	b.reloadViews()
	b.press("Delete")
	s.run("ACL SETUSER ada +set")
	b.js(`document.querySelector(".sure .danger")?.click()`) // a poll may have withdrawn the question
	b.reloadViews()
	b.press("Edit")
	b.fill("Rules", "~c:* +get")
	if got := s.run("ACL DELUSER ada"); got != ":1\r\n" {
		t.Errorf("a user was deleted although it had changed: %q", got)
	}
	b.reloadViews()
	b.press("Save")
	b.sees("The user no longer exists")
	b.keepsInput("~c:* +get")
	if got := s.run("ACL USERS"); strings.Contains(got, "ada") {
		t.Errorf("the deleted user has returned: %q", got)
	}
}

func TestEditorOfDatabasesDetectsConflicts(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "memory", 1200)
	b.sees("All 0 keys") // the page has its final layout
	b.reloadViews()
	b.press("Changes are off")
	b.press("Change limit and policy…")
	b.fill("Limit", "1gb")
	b.js(`(e => (e.value = "allkeys-lfu", e.dispatchEvent(new Event("change"))))(document.querySelector(".panel select"))`)
	s.run("DB.CONFIG 0 MAXBYTES 5gb")
	b.reloadViews()
	b.press("Save")
	b.sees("The limit is now 5gb, and the policy default.")
	b.picture("conflict")
	if got := s.run("DB.CONFIG 0"); !strings.Contains(got, ":5368709120") {
		t.Errorf("the other client's limit is lost: %q", got)
	}
	b.press("Overwrite these settings")
	b.until(`/1\u00a0GiB.*allkeys-lfu/.test(document.querySelector("[aria-label=Databases]")?.textContent)`)
}

func TestCommandLineDoesNotIgnoreConditions(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "shell", 1200)
	send := func(lines ...string) {
		t.Helper()
		for _, line := range lines {
			b.click(".shell input")
			b.do(chromedp.KeyEvent(line), chromedp.KeyEvent(kb.Enter))
			b.until(`[...document.querySelectorAll(".line-sent")].at(-1)?.textContent.endsWith(` + quoted(line) + `)`)
		}
	}
	send("DB.CONFIG 0")
	b.sees("maxbytes")
	b.press("Changes are off")
	send("WATCH n")
	b.sees("watch needs a lasting connection")
	send("MULTI", "WATCH m", "SET n 5", "EXEC")
	b.sees("EXECABORT")
	if got := s.run("EXISTS n"); got != ":0\r\n" {
		t.Errorf("a part of the transaction has run: EXISTS n is %q", got)
	}
}

func TestFieldIsFoundAmongMany(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	command := []string{"HSET", "h"}
	for i := range 20_000 {
		command = append(command, fmt.Sprintf("field-%05d", i), "v")
	}
	s.do(command)
	b := open(t, s, "keys/0/h", 1200)
	const rows = `document.querySelectorAll(".members tbody tr").length`
	b.press("Changes are off")
	for b.until(rows); ask[int](b, rows) < 300; {
		before := ask[int](b, rows)
		b.press("Show more")
		b.until(fmt.Sprint(rows, " > ", before))
	}
	before := ask[int](b, rows)
	b.js(`document.querySelector(".members tr:last-child .does button").click()`)
	b.fill("Value", "edited")
	b.press("Save")
	b.until(`document.querySelector(".members").textContent.includes("edited")`)
	if after := ask[int](b, rows); after != before {
		t.Errorf("%d rows were shown before the edit, and %d after it", before, after)
	}
	b.fill("Find a field", "field-19876")
	b.press("Find")
	b.sees("20 000 fields, 1 shown")
}
