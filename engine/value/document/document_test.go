package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

func parsed(t *testing.T, text string) []byte {
	t.Helper()
	node, err := Parse(nil, []byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if err := Check(node); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return node
}

// TestTexts freezes how documents are written: it is part of what replicas have to agree on.
func TestTexts(t *testing.T) {
	for text, want := range map[string]string{
		` { "a" : [ 1 , 2.50, -3e2 ] , "b" : null } `: `{"a":[1,2.5,-300.0],"b":null}`,
		`[true,false,{},[]]`:                          `[true,false,{},[]]`,
		`{"a":1,"b":2,"a":{"c":3}}`:                   `{"a":{"c":3},"b":2}`,
		`{"a":{"x":1,"x":2},"a":{"x":3,"x":4}}`:       `{"a":{"x":4}}`,
		`[9223372036854775807,-9223372036854775808,9223372036854775808,18446744073709551615,18446744073709551616]`: `[9223372036854775807,-9223372036854775808,9223372036854775808,18446744073709551615,1.8446744073709552e19]`,
		`[-0,0,0.0,1e0,1e15,1e16,123456789012345678901,0.0001,0.00001,0.0000012,1.7976931348623157e308,5e-324]`:    `[-0.0,0,0.0,1.0,1000000000000000.0,1e16,1.2345678901234568e20,0.0001,0.00001,1.2e-6,1.7976931348623157e308,5e-324]`,
		`"\u0041\u00e9\ud83d\ude00\/\b\f\n\r\t\"\\\u001f\u007f"`:                                                   "\"Aé😀/\\b\\f\\n\\r\\t\\\"\\\\\\u001f\u007f\"",
	} {
		if got := string(AppendText(nil, parsed(t, text))); got != want {
			t.Errorf("%s\n is  %s\n not %s", text, got, want)
		}
	}
	indented := Layout{Indent: "  ", Newline: "\n", Space: " "}
	if got, want := string(indented.Append(nil, parsed(t, `{"a":[1,{"b":[]}]}`), 0)), "{\n  \"a\": [\n    1,\n    {\n      \"b\": []\n    }\n  ]\n}"; got != want {
		t.Errorf("got %s", got)
	}
}

func TestWhatIsNoJSON(t *testing.T) {
	deep := strings.Repeat("[", MostDepth) + strings.Repeat("]", MostDepth)
	parsed(t, deep)
	for text, want := range map[string]string{
		"":               "EOF while parsing a value at line 1 column 0",
		"foo":            "expected ident at line 1 column 2",
		"{":              "EOF while parsing an object at line 1 column 1",
		"[1,]":           "trailing comma at line 1 column 4",
		"[1 2]":          "expected `,` or `]` at line 1 column 4",
		"{a:1}":          "key must be a string at line 1 column 2",
		`{"a" 1}`:        "expected `:` at line 1 column 6",
		"1 2":            "trailing characters at line 1 column 3",
		"[1,\n x]":       "expected value at line 2 column 2",
		"01":             "invalid number at line 1 column 2",
		"1e400":          "number out of range at line 1 column 6",
		`"\ud800"`:       "unexpected end of hex escape at line 1 column 8",
		`"\udc00"`:       "lone leading surrogate in hex escape at line 1 column 8",
		"\"\xff\"":       "invalid unicode code point at line 1 column 2",
		"\"\x01\"":       `control character (\u0000-\u001F) found while parsing a string at line 1 column 3`,
		"[" + deep + "]": "recursion limit exceeded at line 1 column 129",
	} {
		if _, err := Parse(nil, []byte(text)); err == nil || err.Error() != want {
			t.Errorf("%.40q: %v, want %s", text, err, want)
		}
	}
}

const store = `{"books":[{"title":"A","price":8,"tags":["x","y"]},{"title":"B","price":12.5,"isbn":"1"},{"title":"C","price":9,"isbn":"2"}],
	"title":"S","open":true,"a b":{"c.d":7}}`

func TestPaths(t *testing.T) {
	doc := parsed(t, store)
	for path, want := range map[string]string{
		"$.title":                                 `["S"]`,
		"$..title":                                `["S","A","B","C"]`,
		"$.books[0].title":                        `["A"]`,
		"$.books[-1].title":                       `["C"]`,
		"$.books[9]":                              `[]`,
		"$.books[0,2].title":                      `["A","C"]`,
		"$.books[1:].title":                       `["B","C"]`,
		"$.books[:-1].title":                      `["A","B"]`,
		"$.books[::2].title":                      `["A","C"]`,
		"$.books[*].tags[*]":                      `["x","y"]`,
		"$.books..*":                              `[{"title":"A","price":8,"tags":["x","y"]},{"title":"B","price":12.5,"isbn":"1"},{"title":"C","price":9,"isbn":"2"},"A",8,["x","y"],"x","y","B",12.5,"1","C",9,"2"]`,
		`$["a b"]['c.d']`:                         `[7]`,
		`$['title','open']`:                       `["S",true]`,
		"$.books[?(@.price<10)].title":            `["A","C"]`,
		"$.books[?(@.price < 10 && @.isbn)]":      `[{"title":"C","price":9,"isbn":"2"}]`,
		`$.books[?(@.title=="B"||!@.isbn)].title`: `["A","B"]`,
		`$.books[?(@.title=~"^[AB]$")].title`:     `["A","B"]`,
		`$.books[?(@.title==$.title)]`:            `[]`,
		`$.books[?@.price>=12.5].title`:           `["B"]`,
		`$.books[?('x'==@.tags[0])].title`:        `["A"]`,
		".books[1].title":                         `["B"]`,
		"title":                                   `["S"]`,
		".":                                       `[` + string(AppendText(nil, doc)) + `]`,
		"$":                                       `[` + string(AppendText(nil, doc)) + `]`,
		"$.[\"title\"]":                           `["S"]`,
	} {
		p, err := ParsePath([]byte(path))
		if err != nil {
			t.Errorf("%s: %v", path, err)
			continue
		}
		places, err := p.Find(doc, new(int))
		if err != nil {
			t.Fatal(err)
		}
		got := []byte("[")
		for i, at := range places {
			if i > 0 {
				got = append(got, ',')
			}
			got = AppendText(got, doc[at:])
		}
		if got := string(got) + "]"; got != want {
			t.Errorf("%s\n is  %s\n not %s", path, got, want)
		}
	}
	for _, path := range []string{"", "$a", "$.", "$..", "$[", "$['a", "$[1", "$[x]", "$[1:2:0]", "$[?(@.a=)]", "$[?(@.a==1]", "$[?(@.a=~\"(\")]", "$]",
		"$[?(" + strings.Repeat("(", 100) + "1" + strings.Repeat(")", 100) + ")]", "$[?(" + strings.Repeat("!", 100) + "1)]"} {
		if _, err := ParsePath([]byte(path)); err == nil {
			t.Errorf("%.40s is taken for a path", path)
		}
	}
}

// TestExpressions freezes what conditions and projections compute at the edges. The documented examples are with the tests of the commands.
func TestExpressions(t *testing.T) {
	doc := parsed(t, `{"n":7,"least":-9223372036854775808,"s":"äb","no":false,"a b":1,"l":[2,4,4,4,5,5,7,9],"o":{"x":1},"m":[{"t":["x","y"]},{"t":["z"]},{}]}`)
	for text, want := range map[string]string{
		"-$.n":                                  "[-7]",
		"$.n - 2 - 1":                           "[4]",
		"$.n % 4 + $.n % 2.5":                   "[5.0]",
		"$.n % 0":                               "[]",
		"$.n * 1e308":                           "[]",
		"$.least - 1":                           "[-9.223372036854776e18]",
		"$.least % -1":                          "[0]",
		"abs($.least)":                          "[]",
		"$.s + 1":                               "[]",
		"$.s.length()":                          "[2]",
		"length($.s, $.s)":                      "[]",
		"$.l.stddev()":                          "[2.0]",
		"$.l.max() - min($.l)":                  "[7.0]",
		"$.m.sum()":                             "[]",
		"$.l.index(1e300)":                      "[]",
		"$.l.index(-1.9)":                       "[9]",
		"$.o.keys().length()":                   "[1]",
		"$.o.keys().append($.l[0:2], 3)":        `["x",[2,4],3]`,
		"$.l.append($.none)":                    "[]",
		"$.none.count()":                        "[0]",
		"$.m[?@.t[*] == 'y'].t.first()":         `["x"]`,
		"$.m[?@.t[*]].count()":                  "[2]",
		"$.m[?@.t anyof ['z', 'q']].t.last()":   `["z"]`,
		"$.m[?'t' in @.keys()].count()":         "[2]",
		"$.m[?length(@.t) != 1].count()":        "[1]",
		"$.m[?(@.t size 1 || !(@.t))].count()":  "[2]",
		"$[?@ == false && $.no].count()":        "[1]",
		"$.m[*].t[?match(@, 'x|y')].count()":    "[2]",
		"$.m[*].t[?!search(@, $.m[1].t[0])][0]": "",
		"$.l[?match('a', '(')].count()":         "[0]",
		"($.n)":                                 "",
		"$.a b":                                 "",
	} {
		path, err := ParseQuery([]byte(text))
		if err != nil || path.IsProjection() != (want != "") {
			t.Errorf("%s: %+v, %v", text, path, err)
		} else if want != "" {
			if array, _, err := path.Project(doc, new(int)); err != nil || string(AppendText(nil, array)) != want {
				t.Errorf("%s is %v, %v, not %s", text, array, err, want)
			}
		}
	}
}

// TestLimitsOfExpressions: a short expression cannot take much memory or time.
func TestLimitsOfExpressions(t *testing.T) {
	doc := parsed(t, `{"s":"`+strings.Repeat("x", 1<<20)+`","l":[`+strings.Repeat("0,", 100_000)+"0]}")
	for _, text := range []string{
		"concat(" + strings.Repeat("$.s,", 100) + "$.s)",
		"$.l.append(" + strings.Repeat("$.s,", 100) + "$.s)",
		"$.l" + strings.Repeat(".append(1)", 5000),
		"$.l[?1 in $.l].count()",
		"$.l[?$.l[*] > $.l[*]].count()",
	} {
		path, err := ParseQuery([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		work := maxWork - 2_000_000
		if _, _, err := path.Project(doc, &work); err != ErrWork {
			t.Errorf("%.30s: %v, after %d", text, err, work)
		}
	}
	for _, open := range []string{"-", "[", "abs("} {
		if _, err := ParsePath([]byte("$[?" + strings.Repeat(open, 10_000))); err == nil || !strings.Contains(err.Error(), "too many") {
			t.Errorf("%s within one another: %v", open, err)
		}
	}
}

func TestChanges(t *testing.T) {
	one := parsed(t, "1")
	for _, x := range []struct {
		doc, path string
		change    Change
		want      string
	}{
		{`{"a":2,"b":{"a":[3]}}`, "$..a", Replace(one), `{"a":1,"b":{"a":1}}`},
		{`{"a":{"a":2},"b":3}`, "$..a", Remove, `{"b":3}`},
		{`[[1],[2,3]]`, "$..[0]", Remove, `[[3]]`},
		{`{"a":[1],"b":{"a":[[2]]}}`, "$..a", func(_ int, dst []byte, from int) ([]byte, bool) { return Insert(dst, from, 1, one, 1), true }, `{"a":[1,1],"b":{"a":[[2],1]}}`},
		{`[[1,2,3],[4,5,6]]`, "$[*]", func(_ int, dst []byte, from int) ([]byte, bool) { return Cut(dst, from, 1, 2), true }, `[[2],[5]]`},
		{`[[1,2,3],[4,5,6]]`, "$[*]", func(_ int, dst []byte, from int) ([]byte, bool) { return Take(dst, from, 0), true }, `[[2,3],[5,6]]`},
		{`[{},{"b":1}]`, "$[*]", func(_ int, dst []byte, from int) ([]byte, bool) { return Add(dst, from, []byte("x"), one), true }, `[{"x":1},{"b":1,"x":1}]`},
	} {
		doc := parsed(t, x.doc)
		p, err := ParsePath([]byte(x.path))
		if err != nil {
			t.Fatal(err)
		}
		places, err := p.Find(doc, new(int))
		if err != nil {
			t.Fatal(err)
		}
		out, err := Edit(doc, Places(places), x.change)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(AppendText(nil, out)); got != x.want {
			t.Errorf("%s %s: %s, want %s", x.doc, x.path, got, x.want)
		}
	}
	deep := parsed(t, strings.Repeat("[", MostDepth)+strings.Repeat("]", MostDepth))
	if _, err := Edit(parsed(t, "[1]"), []int{headerSize}, Replace(deep)); err == nil {
		t.Error("a document becomes too deep")
	}
}

// TestMergePatches has the cases of RFC 7396.
func TestMergePatches(t *testing.T) {
	for _, x := range [][3]string{
		{`{"a":"b"}`, `{"a":"c"}`, `{"a":"c"}`}, {`{"a":"b"}`, `{"b":"c"}`, `{"a":"b","b":"c"}`}, {`{"a":"b"}`, `{"a":null}`, `{}`},
		{`{"a":"b","b":"c"}`, `{"a":null}`, `{"b":"c"}`}, {`{"a":["b"]}`, `{"a":"c"}`, `{"a":"c"}`}, {`{"a":"c"}`, `{"a":["b"]}`, `{"a":["b"]}`},
		{`{"a":{"b":"c"}}`, `{"a":{"b":"d","c":null}}`, `{"a":{"b":"d"}}`}, {`["a","b"]`, `["c","d"]`, `["c","d"]`}, {`{"a":"b"}`, `["c"]`, `["c"]`},
		{`{"a":"foo"}`, `null`, `null`}, {`{"e":null}`, `{"a":1}`, `{"e":null,"a":1}`}, {`[1,2]`, `{"a":"b","c":null}`, `{"a":"b"}`},
		{`{}`, `{"a":{"bb":{"ccc":null}}}`, `{"a":{"bb":{}}}`},
	} {
		if got := string(AppendText(nil, Merge(nil, parsed(t, x[0]), parsed(t, x[1])))); got != x[2] {
			t.Errorf("%s merged with %s: %s, want %s", x[0], x[1], got, x[2])
		}
	}
}

// FuzzParse: whatever is JSON for encoding/json is so here, with the same value, and is read again as it was written.
func FuzzParse(f *testing.F) {
	for _, text := range []string{store, `[1e5,"\u00e9",{"a":{}}]`, `-0.1e-3`, `{"a":1,"a":2}`} {
		f.Add([]byte(text), []byte("$..a"))
		f.Add([]byte(text), []byte("$..[?-@.a * 2 in [1,'x'] || match(@, 'a')].keys().append($~).index(1)"))
	}
	f.Fuzz(func(t *testing.T, text, path []byte) {
		node, err := Parse(nil, text)
		if err != nil {
			return
		}
		if err := Check(node); err != nil {
			t.Fatal(err)
		}
		out := AppendText(nil, node)
		again, err := Parse(nil, out)
		if err != nil || !bytes.Equal(again, node) {
			t.Fatalf("%q is written as %q: %v", text, out, err)
		}
		var a, b any
		if json.Unmarshal(text, &a) != nil || json.Unmarshal(out, &b) != nil || !reflect.DeepEqual(a, b) {
			t.Fatalf("%q is written as %q", text, out)
		}
		p, err := ParseQuery(path)
		if err != nil {
			return
		}
		if p.IsProjection() {
			if array, _, err := p.Project(node, new(int)); err == nil && !json.Valid(AppendText(nil, array)) {
				t.Fatalf("%q computes %q", path, AppendText(nil, array))
			}
			return
		}
		places, err := p.Find(node, new(int))
		if err != nil {
			return
		}
		if _, err := Edit(node, Places(places), Remove); err != nil {
			t.Fatal(err)
		}
		if !slices.IsSorted(Outermost(node, Places(places))) {
			t.Fatal("places are not sorted")
		}
	})
}

// TestLimits: what a few bytes ask for ends soon, whatever it would come to.
func TestLimits(t *testing.T) {
	long.Costly(t, "reaches the limits of size and work")
	doc := parsed(t, "["+strings.Repeat("0,", 100_000)+"0]")
	path, err := ParsePath([]byte("$[*]"))
	if err != nil {
		t.Fatal(err)
	}
	places, err := path.Find(doc, new(int))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Edit(doc, places, Replace(AppendString(nil, make([]byte, 1<<20)))); err != ErrTooLarge {
		t.Errorf("a change to 100 GB: %v", err)
	}
	for _, text := range []string{
		"$[" + strings.Repeat("9999999,", 8000) + "1]",
		"$[?(@==0" + strings.Repeat("&&@==0", 8000) + ")]",
		"$[?($==$)]",
	} {
		path, err := ParsePath([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		work := maxWork / 2
		if _, err := path.Find(doc, &work); err != nil && err != ErrWork || work > 2*maxWork {
			t.Errorf("%.30s: %v, after %d", text, err, work)
		}
	}
	for _, text := range []string{strings.Repeat(".{1000}", 100), `\\p{Letter}`, "(?P<a>x)", "(?i)ä", `\\`} {
		if _, err := ParsePath([]byte(`$[?(@=~"` + text + `")]`)); err == nil {
			t.Errorf("the pattern %.30s is taken", text)
		}
	}
	if _, err := ParsePath([]byte("$.\xff")); err == nil {
		t.Error("a path that is not UTF-8 is taken")
	}
	if _, err := Parse(nil, []byte(`"`+strings.Repeat("x", MostBytes)+`"`)); err == nil {
		t.Error("a text that is too long is taken")
	}
}

// TestLargeObjects: objects with so many members that they are found by a map are merged and compared as small ones are.
func TestLargeObjects(t *testing.T) {
	var old, patch, want []string
	for i := range 100 {
		old = append(old, fmt.Sprintf(`"k%d":%d`, i, i))
		switch i % 3 {
		case 0:
			patch = append(patch, fmt.Sprintf(`"k%d":null`, i))
		case 1:
			patch = append(patch, fmt.Sprintf(`"k%d":"new"`, i))
			want = append(want, fmt.Sprintf(`"k%d":"new"`, i))
		default:
			want = append(want, fmt.Sprintf(`"k%d":%d`, i, i))
		}
	}
	patch, want = append(patch, `"more":1`, `"none":null`), append(want, `"more":1`)
	object := func(members []string) []byte { return parsed(t, "{"+strings.Join(members, ",")+"}") }
	merged := Merge(nil, object(old), object(patch))
	if got := string(AppendText(nil, merged)); got != "{"+strings.Join(want, ",")+"}" {
		t.Errorf("merged: %s", got)
	}
	slices.Reverse(want)
	if !Equal(merged, object(want)) || Equal(merged, object(old)) {
		t.Error("large objects are compared wrongly")
	}
}
