package command

import (
	"bytes"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/redistest"
)

// TestSlowCommandsAreRefused checks that a command beyond a limit gets an error that names the limit, and changes nothing.
func TestSlowCommandsAreRefused(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	for _, line := range []string{
		"CF.RESERVE cf 1000 MAXITERATIONS 500", "CMS.INITBYDIM cms 10 256", "CMS.INITBYDIM wide 50000000 2", "TOPK.RESERVE top 100000",
		"TOPK.RESERVE slow 1 1 256 0.999999", "SETBIT s 4294967295 1", "SET one a", "SETBIT lcs 200000000 1", "JSON.SET j $ [[1,2,3]]",
	} {
		o.Ours(redistest.Words(t, line)...)
	}
	var bitmaps []string
	for i := range 33 {
		bitmaps = append(bitmaps, "s"+strconv.Itoa(i))
		o.Ours("SETBIT", bitmaps[i], "4294967295", "1")
	}
	many := func(n int, words ...string) string { return " " + strings.Join(slices.Repeat(words, n), " ") }
	zeros := "[0" + strings.Repeat(",0", 2100) + "]"
	for line, want := range map[string]string{
		"BF.INSERT new ERROR 1e-300 ITEMS" + many(60_000, "a"):        "20 million steps",
		"CF.INSERT new CAPACITY 100000000 ITEMS" + many(100_000, "a"): "20 million steps",
		"CF.INSERT cf ITEMS" + many(100_000, "a"):                     "20 million steps",
		"CMS.INCRBY cms" + many(80_000, "a", "1"):                     "20 million steps",
		"CMS.QUERY cms" + many(80_000, "a"):                           "20 million steps",
		"CMS.MERGE wide 6" + many(6, "wide"):                          "500 million cells",
		"TOPK.ADD top" + many(40_000, "a"):                            "20 million steps",
		"TOPK.QUERY top" + many(40_000, "a"):                          "20 million steps",
		"TOPK.INCRBY slow a 100000 b 100000":                          "20 million steps",
		"TOPK.ADD top " + strings.Repeat("a", maxTopBytes):            "16 MB",
		"BITOP OR new " + strings.Join(bitmaps, " "):                  "16 GB",
		"LCS one lcs": "16 MB",
		"JSON.NUMINCRBY j $" + zeros + zeros + " 1": "16 MB",
	} {
		if got := o.Ours(strings.Fields(line)...); got[0] != '-' || !strings.Contains(got, want) || len(o.events.ours) > 0 {
			t.Errorf("%.40s: got %.100q and the events %v, want an error with %q", line, got, o.events.ours, want)
		}
	}
	o.Newer("EXISTS new => :0")
}

// TestLargeCuckooFilterIsCompactedInPlace uses a filter that is too large to be copied.
func TestLargeCuckooFilterIsCompactedInPlace(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.Ours("CF.RESERVE", "cf", strconv.Itoa(maxCompactedInMemory))
	for range 6 { // two buckets hold four
		o.Ours("CF.ADD", "cf", "a")
	}
	parts := func() string { return redistest.Parts(t, o.Ours("CF.INFO", "cf"))[5] }
	o.Newer("CF.COMPACT cf => +OK")
	o.Newer("CF.COUNT cf a => :6")
	if got := parts(); got != ":2\r\n" {
		t.Fatalf("got %q parts, want 2", got)
	}
	o.Ours("CF.INSERT", "cf", "ITEMS", "b", "c") // they go to the last part
	o.Ours("CF.DEL", "cf", "a")
	o.Ours("CF.DEL", "cf", "a")
	o.Newer("CF.COMPACT cf => +OK")
	o.Newer("CF.MEXISTS cf a b c d => *4 :1 :1 :1 :0")
	if got := parts(); got != ":1\r\n" {
		t.Errorf("got %q parts, want 1", got)
	}
}

// A query must not have to sort all values of a t-digest with a high compression.
func TestDigestsKeepFewNewNodes(t *testing.T) {
	add := []string{"TDIGEST.ADD", "d"}
	for i := range maxNewNodes + 5 {
		add = append(add, strconv.Itoa(i))
	}
	for level, want := range map[uint8]int{3: maxNewNodes + 5, 4: 5} {
		o := newStandaloneOracle(t, 2)
		o.space.level = level
		o.Ours("TDIGEST.CREATE", "d", "COMPRESSION", "100000")
		o.Ours(add...)
		o.Newer("TDIGEST.RANK d 100 => *1 :100")
		if got := redistest.Parts(t, o.Ours("TDIGEST.INFO", "d"))[7]; got != ":"+strconv.Itoa(want)+"\r\n" {
			t.Errorf("level %d: got %q unmerged nodes, want %d", level, got, want)
		}
	}
}

// TestScriptsPayForSketchWork checks that a script cannot repeat a slow command for the price of its arguments.
func TestScriptsPayForSketchWork(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.Ours("TOPK.RESERVE", "top", "1", "1", "4", "0.9999")
	o.Ours("CMS.INITBYDIM", "cms", "5000000", "1")
	o.Ours("JSON.SET", "j", "$", "["+strings.Repeat("0,", 2000)+"0]")
	for _, line := range []string{"TOPK.INCRBY top a 100000", "CMS.MERGE cms 1 cms", `JSON.DEL j "$[?(1 in $)]"`} {
		o.Ours(redistest.Words(t, line)...)
		if got, want := o.space.tx.Effort()/bytesPerStep, 100_000; got < want {
			t.Errorf("%s costs %d steps, want at least %d", line, got, want)
		}
	}
}

// TestWorkersDoNotCopyPiecesForLookups checks that a read with too many lookups for an event loop has the same reply on a worker, at a small cost for each.
func TestWorkersDoNotCopyPiecesForLookups(t *testing.T) {
	const n = 2000
	o := newStandaloneOracle(t, 2)
	fillLongValues(o, 1200_000)
	var items, pairs string
	for i := range n {
		items += " " + strconv.Itoa(i/2+i%2*n)
		pairs += " " + strconv.Itoa(i) + " 1"
	}
	for key, lines := range map[string][2]string{"bf": {"BF.MADD bf" + pairs, "BF.MEXISTS bf" + items}, "cms": {"CMS.INCRBY cms" + pairs, "CMS.QUERY cms" + items}} {
		o.Ours(strings.Fields(lines[0])...)
		want, args, w := o.Ours(strings.Fields(lines[1])...), bytes.Fields([]byte(lines[1])), &respWriter{proto: 2}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		o.space.detached(o.now(), 0, []keyspace.Key{{Key: []byte(key)}}, false, func(tx *keyspace.Tx) { Lookup(args[0]).Run(tx, args, w) })
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; string(w.out) != want || allocated > n<<10 {
			t.Errorf("%s: allocated %d bytes for %s, want %s", args[0], allocated, shorten(string(w.out)), shorten(want))
		}
	}
}
