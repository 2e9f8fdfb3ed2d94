package test

import (
	"fmt"
	"strings"
	"testing"
)

// fakeLists makes the page get its nodes, migrations, moves and backups from window.items, and records its changes in
// window.changes.
const fakeLists = `(real => window.fetch = async (path, options) => {
	if (path.startsWith("/v1/") && options.method !== "GET") {
		changes.push(options.method + " " + path)
		return Response.json({})
	}
	switch (path) {
	case "/v1/backup-status": return Response.json({backups: {to: "/backups"}})
	case "/v1/backups": return Response.json(items.map(n => ({name: "b" + n, state: "complete", keys: 1, bytes: 1})))
	case "/v1/status": return Response.json({...await (await real(path, options)).json(),
		nodes: items.map(n => ({id: "n" + n, client: "10.0.0." + n + ":6379", state: "up", answers: true})),
		migrations: items.map(n => ({id: n, from: n, to: 9, slots: [], state: "copying", sent: 0})),
		moves: items.map(n => ({id: n, shard: n, from: "n1", to: "n" + n, step: "copying", lag: 0}))})
	}
	return real(path, options)
})(fetch.bind(window))`

// askAbout presses the button with a confirmation in the row of a table that contains text. The button is disabled until the
// previous action has ended.
func (b *tab) askAbout(table, text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`[...document.querySelectorAll("[aria-label='%s'] tbody tr")]
		.filter(r => r.textContent.includes(%s)).map(r => r.querySelector(".danger:enabled")).some(button => button && (button.click(), true))`, table, quoted(text)))
	b.until(`document.querySelector(".sure")`)
}

// refresh reloads the view's data, and waits until the first cells of a table satisfy an expression on their joined text.
func (b *tab) refresh(table, expression string) {
	b.t.Helper()
	b.js(`import("/console/shared.js").then(m => m.share({round: m.shared.round + 1}))`)
	b.until(fmt.Sprintf(`(text => %s)([...document.querySelectorAll("[aria-label='%s'] tbody tr")].map(r => r.textContent).join())`, expression, table))
}

// TestConfirmationsStayWithTheirItem opens a confirmation in each table with an action, and then shifts the rows.
func TestConfirmationsStayWithTheirItem(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "users", 1200)
	b.press("Changes are off")
	b.js(fakeLists)
	for _, c := range []struct{ view, table, row, question, change string }{
		{"backups", "Backups", "b%d", "Delete backup b3?", "DELETE /v1/backups/b3"},
		{"cluster", "Nodes", "10.0.0.%d:", "Move the replicas of 10.0.0.3:6379 to other nodes?", "POST /v1/nodes/n3/drain"},
		{"cluster", "Slot migrations", "shard %d", "Cancel the migration from shard 3 to shard 9?", "DELETE /v1/migrations/3"},
		{"cluster", "Replica moves", "10.0.0.%d:", "Cancel the move of shard 3 to 10.0.0.3:6379?", "DELETE /v1/moves/3"},
	} {
		show := func(items string, last int) {
			t.Helper()
			b.js(`window.items = ` + items + `; location.hash = ` + quoted(c.view))
			b.refresh(c.table, "text.includes("+quoted(fmt.Sprintf(c.row, last))+")")
		}
		b.js(`window.changes = []`)
		show("[2, 3, 4]", 4)
		b.askAbout(c.table, fmt.Sprintf(c.row, 3))
		show("[3, 4, 5]", 5)
		b.sees(c.question)
		b.click(".sure .danger")
		b.until(`changes.length`)
		if got := ask[string](b, `changes.join()`); got != c.change {
			t.Errorf("%s: the page has sent %q, want %q", c.table, got, c.change)
		}

		b.askAbout(c.table, fmt.Sprintf(c.row, 4))
		show("[3, 6, 5]", 6)
		if ask[bool](b, `!!document.querySelector(".sure")`) {
			t.Errorf("%s: a confirmation has outlived its item", c.table)
		}
	}

	s.do([]string{"ACL", "SETUSER", "bob"}, []string{"ACL", "SETUSER", "carol"})
	b.js(`location.hash = "users"`)
	b.askAbout("Users", "carol")
	s.do([]string{"ACL", "SETUSER", "ada"})
	b.refresh("Users", `text.includes("ada")`)
	b.sees("Delete the user “carol”?")
	b.click(".sure .danger")
	b.refresh("Users", `text.includes("bob") && !text.includes("carol")`)

	s.connect([]string{"CLIENT", "SETNAME", "worker-2"})
	b.js(`location.hash = "clients"`)
	b.press("Name")
	b.askAbout("Clients", "worker-2")
	s.connect([]string{"CLIENT", "SETNAME", "worker-1"})
	b.refresh("Clients", `text.includes("worker-1")`)
	b.click(".sure .danger")
	b.refresh("Clients", `text.includes("worker-1") && !text.includes("worker-2")`)

	s.do([]string{"ZADD", "ranks", "2", "second", "3", "third"})
	b.js(`location.hash = "keys/0/ranks"`)
	b.askAbout("Contents", "third")
	s.do([]string{"ZADD", "ranks", "1", "first", "4", "fourth"})
	b.refresh("Contents", `text.includes("first")`)
	b.sees("Delete the member “third”?")
	b.click(".sure .danger")
	b.refresh("Contents", `text.includes("second") && !text.includes("third")`)
}

func TestNewUserDoesNotReplaceAnExistingOne(t *testing.T) {
	longBrowserTest(t)
	s := start(t)
	b := open(t, s, "users", 1200)
	b.press("Changes are off")
	b.press("New user")
	s.do([]string{"ACL", "SETUSER", "ada", "on", "nopass", "~own:*"})
	b.fill("Name", "ada")
	b.fill("Password", "secret")
	b.press("Save")
	b.sees("The user already exists")
	if got := s.do([]string{"ACL", "LIST"}); !strings.Contains(got, "~own:*") {
		t.Errorf("the users have become %q", got)
	}
}

func TestSumsKeepThePastOfLostNodes(t *testing.T) {
	longBrowserTest(t)
	b := open(t, start(t), "users", 1200)
	b.sees("Usage on this node")
	for _, step := range []struct {
		when, histories string
		seconds         int
		want            string
	}{
		{"both run", `{a: "1,1,1", b: "10,20,30"}`, 0, "11,21,31"},
		{"b is down", `{a: "1,1,1,1,1"}`, 20, "11,21,31,1,1"},
		{"b has restarted", `{a: "1,1,1,1,1,1", b: "40"}`, 30, "11,21,31,1,1,41"},
		{"both run again", `{a: "1,1,1,1,1,1,1", b: "40,50"}`, 40, "11,21,31,1,1,41,51"},
	} {
		got := ask[string](b, fmt.Sprintf(`import("/console/totals.js").then(m => m.sumHistories(Object.entries(%s)
			.map(([id, text]) => ({id, fields: {history_commands_per_sec: text}})), %d).commands.join())`, step.histories, 1000*step.seconds))
		if got != step.want {
			t.Errorf("%s: the sums are %s, want %s", step.when, got, step.want)
		}
	}
}

// TestSlowScriptIsListedByItsName also checks that the console's own polling is not listed.
func TestSlowScriptIsListedByItsName(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--slowlog-log-slower-than", "0")
	s.do([]string{"EVAL", "local n = 0 for i = 1, 20000000 do n = n + i end return redis.call('SET', KEYS[1], n)", "1", "k"})
	b := open(t, s, "overview", 1200)
	b.sees("Up since")
	b.press("Commands")
	const names = `[...document.querySelectorAll("[aria-label='Slow commands by name'] tbody tr")].map(r => r.cells[0].textContent)`
	b.until(names + ".length")
	if got := ask[string](b, names+".join()"); !strings.HasPrefix(got, "EVAL") || strings.Contains(got, "INFO") {
		t.Errorf("the slow commands are %s, want EVAL first, and no INFO", got)
	}
}
