package document

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// testPieces is a stored document with pieces of any size.
type testPieces struct {
	doc       []byte
	pieceSize int
	reads     int
	maxReads  int // further pieces cannot be read; 0: all can
}

func (p *testPieces) Len() int { return len(p.doc) }

func (p *testPieces) Piece(at int) (int, []byte) {
	p.reads++
	start := at - at%p.pieceSize
	if p.maxReads > 0 && p.reads > p.maxReads {
		return start, nil
	}
	return start, bytes.Clone(p.doc[start:min(start+p.pieceSize, len(p.doc))])
}

func (p *testPieces) Move(to, from, n int) { p.Write(to, bytes.Clone(p.doc[from:from+n])) }

func (p *testPieces) Write(at int, part []byte) {
	p.doc = append(p.doc, make([]byte, max(at+len(part)-len(p.doc), 0))...)
	copy(p.doc[at:], part)
}

func (p *testPieces) Truncate(size int) { p.doc = p.doc[:size] }

func randomJSON(r *rand.Rand, depth int) string {
	var parts []string
	switch kind := r.IntN(10); {
	case depth == 0 || kind < 3:
		return []string{"null", "true", "0", "7", "2.5", `""`, `"a\n"`, `"` + strings.Repeat("x", 125) + `"`}[r.IntN(8)]
	case kind < 6:
		for range r.IntN(5) {
			parts = append(parts, randomJSON(r, depth-1))
		}
		return "[" + strings.Join(parts, ",") + "]"
	}
	for range r.IntN(5) {
		parts = append(parts, fmt.Sprintf("%q:%s", []string{"a", "b", "c", "", "long name"}[r.IntN(5)], randomJSON(r, depth-1)))
	}
	return "{" + strings.Join(parts, ",") + "}"
}

var testPaths = []string{
	"$", "$.a", "$.*", "$..a", "$..*", "$..[0]", "$..[-1]", "$.*[1:3]", "$..['']", "$.*.*", "$..[?@ > 1]", "$..[?@.a == $.a]", "$..[?@ == $.b]", "$..[?7 in @]",
	"$..[?@.length() > 1]", "$..[?@ =~ 'x+']", "$..[?@ anyof [0, 7]]", "$..[?@.first() == 0]", "$..[?@.sum() > 0]", "$..[?'a' in @.keys()]",
	"$.a.append($.b, 1)", "$..a.count()", "$.*.keys()", "$.b.last()",
}

// testOperation returns an operation, the nodes that it fits, and the same change made by the functions on contiguous nodes.
func testOperation(r *rand.Rand, b *Budget, node []byte) (op Operation, fits func(Kind) bool, want Change) {
	is := func(kind Kind) func(Kind) bool { return func(k Kind) bool { return k == kind } }
	all, half := func(Kind) bool { return true }, func(n int) int { return n / 2 }
	keep := func(change func(dst []byte, from int) []byte) Change {
		return func(_ int, dst []byte, from int) ([]byte, bool) { return change(dst, from), true }
	}
	switch r.IntN(8) {
	case 0:
		return Replacing(node), all, Replace(node)
	case 1:
		return Clearing(), isContainer, keep(Cleared)
	case 2:
		return Removing(), all, Remove
	case 3:
		name := []byte(strconv.Itoa(r.Int()))
		return Adding(name, node), is(Object), keep(func(dst []byte, from int) []byte { return Add(dst, from, name, node) })
	case 4:
		return Extending([]byte("more")), is(String), keep(func(dst []byte, from int) []byte {
			return AppendString(dst[:from], []byte(string(Text(dst[from:]))+"more"))
		})
	case 5:
		return Inserting(b, node, 1, half), is(Array), keep(func(dst []byte, from int) []byte { return Insert(dst, from, Len(dst[from:])/2, node, 1) })
	case 6:
		return Trimming(b, func(n int) (int, int) { return n / 3, n - n/3 }), is(Array), keep(func(dst []byte, from int) []byte {
			n := Len(dst[from:])
			return Cut(dst, from, n/3, n-n/3)
		})
	}
	if KindOf(node) != Object {
		return Replacing(node), all, Replace(node)
	}
	return Merging(b, node), all, keep(func(dst []byte, from int) []byte { return append(dst[:from], Merge(nil, dst[from:], node)...) })
}

func printed(t *Tree, at int) string {
	var text []byte
	p := Printer{Layout: Layout{" ", "\n", " "}, Flush: func(part []byte) { text = append(text, part...) }, FlushSize: 10}
	p.Value(t, at, 0)
	return string(text) + string(p.Text)
}

// TestPiecesMatchMemory checks that paths, text and sequences of changes have the same results for a document in pieces as for a contiguous one.
func TestPiecesMatchMemory(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		text := fmt.Sprintf(`{"a":%s,"b":%s}`, randomJSON(r, 4), randomJSON(r, 3))
		flat, budget := parsed(t, text), new(Budget)
		stored := &testPieces{doc: bytes.Clone(flat), pieceSize: 1 + r.IntN(100)}
		tree := OpenPieces(stored, budget)
		for range 4 {
			pathText := testPaths[r.IntN(len(testPaths))]
			path, err := ParseQuery([]byte(pathText))
			if err != nil {
				t.Fatal(pathText, err)
			}
			if path.IsProjection() {
				want, _, _ := path.Project(flat, new(int))
				if got, _, err := tree.Project(path); err != nil || !bytes.Equal(got.Bytes(), want) {
					t.Fatalf("%s of %s: %v, want %s", pathText, AppendText(nil, flat), err, AppendText(nil, want))
				}
				continue
			}
			want, _ := path.Find(flat, new(int))
			if got, err := tree.Find(path); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s of %s: %v, %v, want %v", pathText, AppendText(nil, flat), got, err, want)
			}
			op, fits, change := testOperation(r, budget, parsed(t, randomJSON(r, 2)))
			places := slices.DeleteFunc(Places(want), func(at int) bool { return !fits(KindOf(flat[at:])) || op.removes && at == 0 })
			if len(places) == 0 {
				continue
			}
			if flat, err = Edit(flat, places, change); err != nil {
				t.Fatal(err)
			}
			if tree, err = tree.Edit(places, op); err != nil {
				t.Fatal(err)
			}
			if got, want := printed(tree, 0), string(Layout{" ", "\n", " "}.Append(nil, flat, 0)); got != want {
				t.Fatalf("a change of %s in %s gives\n%s, want\n%s", pathText, text, got, want)
			}
		}
		if tree.CanCommit() {
			tree.Commit(stored)
		}
		if !bytes.Equal(stored.doc, flat) {
			t.Fatalf("stored %x, want %x", stored.doc, flat)
		}
	}
}

// TestBadPiecesEndInErrors checks that unreadable or damaged pieces cause no panic and no endless loop, and that an unreadable one is reported.
func TestBadPiecesEndInErrors(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range 10_000 {
		stored := &testPieces{doc: parsed(t, fmt.Sprintf(`{"a":%s,"b":%s}`, randomJSON(r, 3), randomJSON(r, 3))), pieceSize: 16}
		if i%2 == 0 {
			stored.maxReads = 1 + r.IntN(10)
		} else {
			stored.doc[r.IntN(len(stored.doc))] = byte(r.IntN(256) >> r.IntN(7))
		}
		budget := new(Budget)
		tree := OpenPieces(stored, budget)
		path, _ := ParseQuery([]byte(testPaths[r.IntN(len(testPaths))]))
		if path.IsProjection() {
			_, _, _ = tree.Project(path)
		} else if places, err := tree.Find(path); err == nil && len(places) > 0 {
			printed(tree, places[0])
			_, _ = tree.Edit(Places(places), Merging(budget, parsed(t, `{"a":{"b":1},"c":null}`)))
		}
		if stored.maxReads > 0 && stored.reads > stored.maxReads && !errors.Is(budget.Err(), errUnreadable) {
			t.Fatalf("got %v after a piece could not be read", budget.Err())
		}
	}
}

func repeated(element string, n int) string {
	return "[" + strings.Repeat(element+",", n-1) + element + "]"
}

// TestAllWorkIsCounted checks that paths whose work grows faster than the document use up a budget, here one with little left.
func TestAllWorkIsCounted(t *testing.T) {
	const left = 200_000
	name := strings.Repeat("n", 20_000)
	var members, reversed []string
	for i := range 300 {
		members = append(members, fmt.Sprintf(`"%c":0`, 'あ'+i))
		reversed = append(reversed, fmt.Sprintf(`"%c":0`, 'あ'+299-i))
	}
	for _, c := range []struct{ doc, path string }{
		{repeated(repeated("0", 20_000), 2), "$[" + strings.Repeat("0,", 999) + "0][-1:]"},
		{`[{"` + name[1:] + `m":0}]`, "$[" + strings.Repeat("0,", 4999) + "0]." + name},
		{`["(?i)[B-\\x{1e900}]","(?i)[C-\\x{1e900}]"]`, "$[?@ =~ @]"},
		{repeated("1", 100), "$[?@ % 5e-324 == 1]"},
		{"[{" + strings.Join(reversed, ",") + "}," + repeated("{"+strings.Join(members, ",")+"}", 500) + "]", "$[1][?@ == $[0]]"},
	} {
		path, err := ParsePath([]byte(c.path))
		if err != nil {
			t.Fatal(err)
		}
		doc := parsed(t, c.doc)
		if _, err := Open(doc, &Budget{Work: maxWork - left}).Find(path); err != ErrWork {
			t.Errorf("%.40s: got %v, want %v", c.path, err, ErrWork)
		}
		if _, err := Open(doc, &Budget{Work: maxWork - left, Legacy: true}).Find(path); err != nil {
			t.Errorf("%.40s: got %v by the legacy rules", c.path, err)
		}
	}
	budget := &Budget{Work: maxWork - left}
	if _, err := budget.ParsePath([]byte(`$[?@ =~ '(?i)[B-\\x{1e900}]']`)); err == nil {
		t.Error("compiling a long case-insensitive range is not counted")
	}
	budget = &Budget{Work: maxWork - left}
	if Open(parsed(t, repeated("0", 4*left+8)), budget).Index(0, parsed(t, "1"), 0, math.MaxInt32); budget.Err() != ErrWork {
		t.Errorf("Index: got %v, want %v", budget.Err(), ErrWork)
	}
}

// TestWorkIsLinear checks that loop-invariant operands and large merge patches are not paid for at every place.
func TestWorkIsLinear(t *testing.T) {
	const n = 5000
	var nulls []string
	for i := range n {
		nulls = append(nulls, fmt.Sprintf(`"f%d":null`, i))
	}
	budget := new(Budget)
	tree := Open(parsed(t, repeated(`{"ts":1}`, n)), budget)
	path, _ := ParsePath([]byte("$[?(@.ts < $[-1:].ts + 100)]"))
	places, err := tree.Find(path)
	if err == nil {
		_, err = tree.Edit(places, Merging(budget, parsed(t, "{"+strings.Join(nulls, ",")+"}")))
	}
	if err != nil || len(places) != n || budget.Work > 30*n {
		t.Errorf("%d places took %d units of work, want at most %d: %v", len(places), budget.Work, 30*n, err)
	}
}

func TestWorkingMemoryIsLimited(t *testing.T) {
	doc := parsed(t, repeated(repeated("0", 1000), 10))
	for _, text := range []string{"$[*][*]", "$[?$[*][*] == 1]", "$[*].append(1)", "$[0].sum()"} {
		path, _ := ParseQuery([]byte(text))
		budget := &Budget{memory: maxMemory - 5000}
		tree := OpenPieces(&testPieces{doc: doc, pieceSize: 1000}, budget)
		if path.IsProjection() {
			_, _, _ = tree.Project(path)
		} else {
			_, _ = tree.Find(path)
		}
		if budget.Err() != ErrMemory {
			t.Errorf("%s: got %v, want %v", text, budget.Err(), ErrMemory)
		}
	}
}

// TestSlowDecimals compares the numbers that strconv is not asked for with its results.
func TestSlowDecimals(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	texts := []string{"5e-324", "2.4703282292062327e-324", "2.4703282292062328e-324", "-0e-300", "1e-330", "2.2250738585072011e-308", "1.79769313486231580793728971e308",
		"1.79769313486231580793728972e308", "0.00000000000000000000001E+700"}
	for range 2000 {
		f := math.Float64frombits(r.Uint64() >> (2 + 10*r.IntN(2)))
		middle := new(big.Float).SetPrec(100).SetFloat64(f)
		middle.Add(middle, big.NewFloat(math.Nextafter(f, 2))).SetMantExp(middle, -1)
		texts = append(texts, middle.Text('e', r.IntN(60)), fmt.Sprintf("-%d%de%d", 1+r.Uint32(), r.Uint64(), r.IntN(700)-380))
	}
	var p parser
	for _, text := range texts {
		want, err := strconv.ParseFloat(text, 64)
		if got, ok := p.parseFloat(text); ok != (err == nil) || math.Float64bits(got) != math.Float64bits(want) {
			t.Errorf("%s: got %v, %v, want %v, %v", text, got, ok, want, err)
		}
	}
	if _, _, slow := splitSlowDecimal("5e-324"); !slow {
		t.Error("a subnormal number is left to strconv")
	}
}
