package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// hasRow waits until a table has a row that starts with the given cells.
func (b *tab) hasRow(table string, cells ...string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`[...document.querySelectorAll("[aria-label=%s] tbody tr")].some(row =>
		[...row.cells].map(c => c.textContent.replace(/[\u00a0\u202f]/g, " ") + "|").join("").startsWith(%s))`, table, quoted(strings.Join(cells, "|")+"|")))
}

// setField sets the input or selection of the field whose label starts with label. It is much faster than typing.
func (b *tab) setField(label, value string) {
	b.t.Helper()
	field := `[...document.querySelectorAll("label")].find(e => e.textContent.startsWith(` + quoted(label) + `))?.control`
	b.until(field)
	b.awaitEffects()
	b.until(fmt.Sprintf(`(e => e && (e.focus(), e.value = %s, e.dispatchEvent(new Event("input"))))(%s)`, quoted(value), field))
}

// submit sets a field and presses Enter in it.
func (b *tab) submit(label, value string) {
	b.t.Helper()
	b.setField(label, value)
	b.do(chromedp.KeyEvent(kb.Enter))
}

// runLine runs a line in the command line, and returns its output.
func (b *tab) runLine(line string) string {
	b.t.Helper()
	b.js(`location.hash = "shell"`)
	b.until(`document.querySelector(".shell")`)
	before := ask[int](b, `document.querySelectorAll(".past pre").length`)
	b.submit(">", line)
	b.until(fmt.Sprintf(`document.querySelectorAll(".past pre").length > %d`, before))
	return ask[string](b, `[...document.querySelectorAll(".past pre")].at(-1).textContent`)
}

func (b *tab) checkLine(line, want string) {
	b.t.Helper()
	if got := b.runLine(line); !strings.Contains(got, want) {
		b.t.Errorf("%s: got %q, want %q in it", line, got, want)
	}
}

// awaitIndex waits until an index has been built and has all earlier writes.
func (s *server) awaitIndex(name string) {
	s.t.Helper()
	eventually(s.t, "the index is built", func() bool {
		return strings.Contains(s.do([]string{"FT.SEARCH", name, "*", "LIMIT", "0", "0"}, []string{"FT.INFO", name}), "+indexing\r\n:0\r\n")
	})
}

const productMarkup = `<img src=x onerror="document.title='broken'">`

// addProducts creates an index of 25 hashes and one that cannot be indexed, and an index of one JSON document.
func addProducts(s *server) {
	commands := [][]string{
		strings.Fields("FT.CREATE products PREFIX 2 product: \xff: SCHEMA name TEXT price NUMERIC SORTABLE embedding VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"),
		strings.Fields("FT.CREATE reviews/<b> ON JSON PREFIX 1 review: SCHEMA $.text AS text TEXT"),
		{"JSON.SET", "review:1", "$", `{"text":"Très chaud","id":9007199254740993,"meta":{"vector":[1,2,3,4,5,6,7,8,9],"tags":["a"]}}`},
	}
	for i := range 25 {
		commands = append(commands, []string{"HSET", fmt.Sprint("product:", i), "name", "Wool scarf", "price", fmt.Sprint(i), "embedding", "AAAAAAA" + string(rune('A'+i))})
	}
	s.do(append(commands, []string{"HSET", "product:24", "name", productMarkup, "<b>photo</b>", strings.Repeat("\xff", 2000), "story", strings.Repeat("€", 1000)})...)
	s.awaitIndex("products")
	s.awaitIndex("reviews/<b>")
	s.do([]string{"HSET", "product:bad", "price", "<b>free</b>"}) // after the build, which could count the failure a second time
	s.awaitIndex("products")
}

// TestSearchView runs in one browser, because starting one takes longer than all of the steps.
func TestSearchView(t *testing.T) {
	longBrowserTest(t)
	s := start(t, "--user", "reader on >secret ~product:1* +ft.search")
	b := open(t, s, "search", 1200)
	b.sees("There are no search indexes.")
	b.picture("empty")
	example, _, _ := strings.Cut(ask[string](b, `document.querySelector("[aria-label=Example]").textContent`), "\n")
	b.checkLine(example, "changes are off")
	if got := s.do(strings.Fields(example), []string{"FT.DROPINDEX", "products"}); got != "+OK\r\n+OK\r\n" {
		t.Errorf("the example: got %q, want two OKs", got)
	}

	addProducts(s)
	b.checkLine("FT.DROPINDEX products", "changes are off")
	b.checkLine("FT.AGGREGATE products * GROUPBY 0 REDUCE SUM 1 @price AS sum", `"sum" => "300"`)
	b.js(`location.hash = "search"`)
	b.hasRow("Indexes", "products", "HASH", `product:, \xff:`, "25", "ready", "1")
	b.sees("Last failure in products: product:bad: ")
	b.hasRow("Fields", "price", "NUMERIC", "price", "SORTABLE, UNF")
	b.sees("25 results in ")

	b.setField("Sort by", "price")
	b.setField("Order", "DESC")
	b.submit("Query", "@price:[2 +inf]")
	b.sees("23 results in ")
	b.hasRow("Results", "product:24", productMarkup, "24", "vector, 2 × FLOAT32", "binary, 2 KiB", strings.Repeat("€", 33)+" … 2.9 KiB")
	if ask[bool](b, `!!document.querySelector("main img, main b")`) {
		t.Error("a document's text has become markup")
	}
	b.picture("results")
	b.press("Next")
	b.sees("Showing 21 to 23.")
	b.press("product:2")
	b.sees("3 fields")
	b.js(`history.back()`)
	b.sees("Showing 21 to 23.")

	b.setField("Parameters", `v "AAAAAAA\x44"`)
	b.submit("Query", "*=>[KNN 1 @embedding $v AS distance]")
	b.hasRow("Results", "product:3", "Wool scarf", "3", "vector, 2 × FLOAT32", "0")
	b.submit("Query", "écharpe @color:{red}")
	b.sees("Unknown field at offset 9")
	b.until(`document.querySelector("mark").previousSibling.textContent === "écharpe "`)
	b.picture("error")

	b.click(`[aria-label=Indexes] tr:nth-child(2) a`)
	b.hasRow("Results", "review:1", "Très chaud", "9007199254740993", `{"vector":[9 numbers],"tags":["a"]}`)
	b.picture("json")

	b.press("Log out")
	b.setField("User", "reader")
	b.submit("Password", "secret")
	b.sees("No permission for FT._LIST")
	b.submit("Index name", "products")
	b.sees("No permission for FT.INFO")
	b.sees("11 results in ")
	b.picture("restricted")
}

// checkSearchAcrossNodes creates an index from the console of one node, and finds the documents of both. Changes must be on.
func checkSearchAcrossNodes(b *tab, first, second *server) {
	b.t.Helper()
	b.checkLine("FT.CREATE items PREFIX 1 item: SCHEMA n NUMERIC", "OK")
	for i := range 8 {
		set := []string{"HSET", fmt.Sprint("item:", i), "n", fmt.Sprint(i)}
		eventually(b.t, "one of the nodes leads the key's shard", func() bool { return first.do(set)[0] == ':' || second.do(set)[0] == ':' })
	}
	second.awaitIndex("items")
	b.js(`location.hash = "search"`)
	b.hasRow("Indexes", "items", "HASH", "item:", "8")
	b.sees("8 results in ")
}
