package query

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/text"
)

var testIndex = func() *schema.Definition {
	d, err := schema.Parse(bytes.Fields([]byte(`idx SCHEMA t TEXT u TEXT e TEXT INDEXEMPTY hidden TEXT NOINDEX
		g TAG cs TAG CASESENSITIVE INDEXEMPTY INDEXMISSING meta.kind TAG n NUMERIC loc GEO
		v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2`)))
	if err != nil {
		panic(err)
	}
	return d
}()

func testOptions(dialect int) Options {
	params := map[string][]byte{}
	for name, value := range map[string]string{
		"b": "12345678", "K": "7", "r": "0.5", "word": "Hello", "syntax": `x} | @g:{*\-`, "open": "(3", "unit": "KM",
		"empty": "", "wild": "A?c*", "nul": "a\x00b", "large": strings.Repeat("x", MaxLength/2),
	} {
		params[name] = []byte(value)
	}
	return Options{Dialect: dialect, Params: params, Slop: -1}
}

func check(t *testing.T, o Options, query, want string) {
	t.Helper()
	q, err := Parse(query, testIndex, o)
	if err != nil {
		t.Errorf("dialect %d: %s: %v", o.Dialect, query, err)
	} else if got := format(q); got != want {
		t.Errorf("dialect %d: %s\ngot  %s\nwant %s", o.Dialect, query, got, want)
	}
}

// commonCases have the same meaning in both dialects.
var commonCases = [][2]string{
	{"", "NONE"},
	{" * ", "ALL"},
	{"((*))", "ALL"},
	{"* @g:{x}", "g{x}"},
	{"the", "NONE"},
	{"-the | ~of", "NONE"},
	{"Hello, AND wörld!", "(hello wörld)"},
	{"x y | z w", "((x y) | (z w))"},
	{"x|the|y", "(x | y)"},
	{"x -y", "(x -y)"},
	{"john's dog's", "(john s dog s)"},
	{`Foo\-bar a\ b x\y`, "(foo-bar a b xy)"},
	{"3.14 -5 1st", "(3.14 -5 1st)"},
	{"-information", "-information"},
	{"ismissing", "ismissing"},
	{`"Lord of the-Rings"`, "(=lord =rings)/0>"},
	{`"say \"x\""`, `(=say ="x")/0>`},
	{`"the"`, "NONE"},
	{`"$word"`, "=word"},
	{`He* *lo *ell* "a b"* the*`, "(prefix<he> suffix<lo> infix<ell> prefix<a b> prefix<the>)"},
	{"h*", "NONE"},
	{"%X% %%the%% %%%$word%%%", "(fuzzy1<x> fuzzy2<the> fuzzy3<hello>)"},
	{"@u|t:x", "t,u:x"},
	{"@t:(x -y) @u:z", "((t:x -t:y) u:z)"},
	{"@t|u:(@u|e:x)", "u:x"},
	{"@hidden:x", "NONE"},
	{`@e:""`, "e:="},
	{"$word $word* $nul", "(hello prefix<hello> NONE)"},
	{"@t:$syntax", `t:x} | @g:{*-`},

	{"@g:{ A | the |New   York }", "g{a;the;new york}"},
	{`@g:{a\ b\|c\}\\|x\*|c:\dir}`, `g{a b|c}\;x*;c:\dir}`},
	{`@g:{a-b@c.d|-1.5|it's|o'k}`, "g{a-b@c.d;-1.5;it's;o'k}"},
	{`@g:{"a|b}" | 'C d' | "e-f"*}`, "g{a|b};c d;prefix<e-f>}"},
	{`@g:{ab*|*cd|*e\-f*|new yo* |x*|w'A?\*'|w'$wild'}`, `g{prefix<ab>;suffix<cd>;infix<e-f>;prefix<new yo>;wild<a?\*>;wild<a?c*>}`},
	{"@g:{$syntax|$word*}", `g{x} | @g:{*-;prefix<hello>}`},
	{`@cs:{Ab|""|$empty}`, "cs{Ab;;}"},
	{`@meta\.kind:{x} @meta.kind : {y}`, "(meta.kind{x} meta.kind{y})"},
	{"ismissing(@cs) -IsMissing( @cs )", "(missing(cs) -missing(cs))"},

	{"@n:[(1 +inf]", "n[(1 +Inf]"},
	{"@n:[-inf (-1.5e+3]", "n[-Inf (-1500]"},
	{"@n:[-Infinity, .5]", "n[-Inf 0.5]"},
	{"@n:[5]", "n[5 5]"},
	{"@n:[(-$r +$K]", "n[(-0.5 7]"},
	{"@n:[$open 1E3]", "n[(3 1000]"},
	{"@n==1 @n != -$K", "(n[1 1] -n[-7 -7])"},
	{"@n<1|@n<=1|@n > 1|@n>=-inf", "(n[-Inf (1] | n[-Inf 1] | n[(1 +Inf] | n[-Inf +Inf])"},
	{"@loc:[-122.4 37.7 2 km]", "loc[-122.4 37.7 2000m]"},
	{"@loc:[$K $K $r $unit]", "loc[7 7 500m]"},

	{"(x=>{$weight:2} | y) => { $weight: $r; }", "(x | y^0.5)"},
	{"(x y)=>{$slop:2; $inorder:true; $phonetic:false}", "(x y)/2>"},
	{`"x y"=>{$slop:2}=>{}`, "(=x =y)/0>"},
	{"the=>{$weight:2}", "NONE"},

	{"*=>[KNN 3 @v $b]", "ALL knn(3 v ef=10 exact=false as=__v_score)"},
	{"(*)=>[knn $K @v $b EF_RUNTIME $K HYBRID_POLICY BATCHES BATCH_SIZE 10 as s]", "ALL knn(7 v ef=7 exact=false as=s)"},
	{"@g:{x}=>[KNN 0 @v $b]=>{$HYBRID_POLICY: ADHOC_BF; $YIELD_DISTANCE_AS: $word}", "g{x} knn(0 v ef=10 exact=true as=Hello)"},
	{"(the)=>[KNN 3 @v $b]", "ALL knn(3 v ef=10 exact=false as=__v_score)"},
	{"x | -@v:[VECTOR_RANGE 1e-2 $b]", "(x | -range(v 0.01 eps=0.01 as=))"},

	// RedisVL, and the libraries that are built on it.
	{"(@v:[VECTOR_RANGE $r $b]=>{$YIELD_DISTANCE_AS: vector_distance; $EPSILON: 0.2} (@g:{a\\-1} (-@n:[1 1])))",
		"(range(v 0.5 eps=0.2 as=vector_distance) (g{a-1} -n[1 1]))"},
	{"(@v:[VECTOR_RANGE 2.0 $b]=>{$YIELD_DISTANCE_AS: distance_0} AND @v:[VECTOR_RANGE 1 $b]) AND (@g:{x})",
		"((range(v 2 eps=0.01 as=distance_0) range(v 1 eps=0.01 as=)) g{x})"},
	{`(@t:("x y") (-@u:"z"))=>[KNN 10 @v $b EPSILON $r AS vector_distance]`, "((t:=x t:=y)/0> -u:=z) knn(10 v ef=10 exact=false as=vector_distance)"},
	// Redis OM.
	{`( ( (@g:{a\ b}) (-@n:[(1 +inf]) ) | (@t:%%x%%) )`, "((g{a b} -n[(1 +Inf]) | t:fuzzy2<x>)"},
	{"(-(@g:{x}))| (@n:[1 2])", "(-g{x} | n[1 2])"},
	// LangChain.js and Spring AI.
	{`@t:(a\-b|c) => [KNN 4 @v $b AS vector_score]`, "(t:a-b | t:c) knn(4 v ef=10 exact=false as=vector_score)"},
	{"(@n:[2020 inf] | @g:{BG}) -@g:{Sofia | Plovdiv}", "((n[2020 +Inf] | g{bg}) -g{sofia;plovdiv})"},
}

func TestBothDialects(t *testing.T) {
	for _, c := range commonCases {
		check(t, testOptions(1), c[0], c[1])
		check(t, testOptions(2), c[0], c[1])
	}
}

func TestDialectDifferences(t *testing.T) {
	for _, c := range [][3]string{
		{"@t:x y", "(t:x t:y)", "(t:x y)"},
		{"@t:x y @u:z", "((t:x t:y) u:z)", "(t:x y u:z)"},
		{"@t:x|y", "(t:x | t:y)", "(t:x | y)"},
		{"@t:x=>{$weight:5} y", "(t:x^5 y)", "(t:x^5 y)"},
		{"-x y", "-(x y)", "(-x y)"},
		{"-x -y", "(-x -y)", "(-x -y)"},
		{"~x y", "~(x y)", "(~x y)"},
		{"-@g:{x} @n:[1 2]", "-(g{x} n[1 2])", "(-g{x} n[1 2])"},
		{`x y | "z" w`, "(((x y) | =z) w)", "((x y) | (=z w))"},
		{`"x" "y" | "z" "w"`, "(=x (=y | =z) =w)", "((=x =y) | (=z =w))"},
		{`x | -"y" z`, "(x | -(=y z))", "(x | (-=y z))"},
		{`x ~-"y" ~z`, "(x ~-=y ~z)", "(x ~-=y ~z)"},
		{"(@t:'x y')", "(t:x t:y)", "(t:=x t:=y)/0>"},
		{"(@t:'xy*')", "t:prefix<xy>", "t:=xy"},
		{"w'Xy*'", "(w prefix<xy>)", "wild<xy*>"},
		{"(~@t:(x | y) AND @g:{z})", "~((t:x | t:y) g{z})", "(~(t:x | t:y) g{z})"},
	} {
		check(t, testOptions(1), c[0], c[1])
		check(t, testOptions(2), c[0], c[2])
		check(t, testOptions(4), c[0], c[2])
	}
	// RedisVL's text and hybrid queries.
	check(t, testOptions(2), "(@t:(x=>{$weight:3.0} | y) => { $weight: 2.0 } | @u:(x)) AND @g:{z}", "(((t:x^6 | t:y^2) | u:x) g{z})")
	check(t, testOptions(2), "(~@t:(x | y) AND @g:{z})=>[KNN 1 @v $b AS d]", "(~(t:x | t:y) g{z}) knn(1 v ef=10 exact=false as=d)")
}

func TestUnknownFields(t *testing.T) {
	for query, want := range map[string]string{
		"@zz:x":          "Unknown field at offset 0 near zz",
		"@zz:{x}":        "Unknown field at offset 0 near zz",
		"@zz:[1 2]":      "Unknown field at offset 0 near zz",
		"@zz:[1 2 3 m]":  "Unknown field at offset 0 near zz",
		"ismissing(@zz)": "Unknown field at offset 10 near zz",
		"@g:x":           "Expected a TEXT field at offset 0 near g",
		"@t:{x}":         "Expected a TAG field at offset 0 near t",
		"@g>1":           "Expected a NUMERIC field at offset 0 near g",
	} {
		check(t, testOptions(1), query, "NONE")
		if _, err := Parse(query, testIndex, testOptions(2)); err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want %s", query, err, want)
		}
	}
}

func TestOptions(t *testing.T) {
	check(t, Options{Slop: -1, Verbatim: true, NoStopWords: true}, "the x", "(=the =x)")
	check(t, Options{Slop: -1, InFields: testIndex.Fields[:1]}, "x @u:y", "(t:x NONE)")
	check(t, Options{Slop: 3, InOrder: true}, `x y|"z w"`, "((x y)/3> | (=z =w)/0>)")
	check(t, Options{Slop: 3}, "(x y)=>{$slop:1}", "(x y)/1")
	check(t, Options{Slop: 3, InOrder: true}, "@t:x @u:y", "(t:x u:y)")
}

func TestErrors(t *testing.T) {
	o := testOptions(2)
	for _, c := range [][2]string{
		{"x )", "Syntax error at offset 2 near )"},
		{"(foo", "Syntax error at offset 1 near foo"},
		{"x | | y", "Syntax error at offset 4 near |"},
		{`x "y`, `Syntax error at offset 2 near "`},
		{"@t:()", "Syntax error at offset 4"},
		{"@t", "Syntax error at offset 0 near t"},
		{"%x", "Syntax error"},
		{"%%%%x%%%%", "Syntax error"},
		{"@g:{}", "Syntax error at offset 4"},
		{"@g:{*}", "Syntax error at offset 4"},
		{"@g:{x|}", "Syntax error at offset 6"},
		{"@g:{x", "Syntax error at offset 4 near x"},
		{`@g:{x\`, "Syntax error at offset 4"},
		{"@g:{x @g:{y}", "Syntax error at offset 4"},
		{`@g:{""}`, "INDEXEMPTY"},
		{`@t:""`, "INDEXEMPTY"},
		{"ismissing(@g)", "'ismissing' requires field 'g'"},
		{"@n:[x 1]", "Syntax error at offset 4 near x"},
		{"@n:[nan 1]", "Syntax error"},
		{"@n:[1 2 3]", "Syntax error"},
		{"@n:[$word 1]", "Invalid numeric value (Hello) for parameter `word`"},
		{"@loc:[1 2 3 yd]", "Invalid GeoFilter unit"},
		{"@loc:[1 90 3 m]", "Invalid GeoFilter lat/lon"},
		{"@loc:[1 2 -3 m]", "Invalid GeoFilter radius"},
		{"@loc:[WITHIN $b]", "not supported"},
		{"$zz", "No such parameter `zz`"},
		{"x=>{$weight:-1}", "Invalid value (-1) for `weight`"},
		{"x=>{$epsilon:1}", "Invalid attribute epsilon"},
		{"x=>{$phonetic:true}", "not supported"},
		{"*=>[KNN -1 @v $b]", "for `K`"},
		{"*=>[KNN 1000001 @v $b]", "for `K`"},
		{"*=>[KNN 1 @v $K]", "blob size (1) does not match index's expected size (8)."},
		{"*=>[KNN 1 @t $b]", "Expected a VECTOR field"},
		{"*=>[KNN 1 @v $b BOGUS 1]", "Invalid option `BOGUS`"},
		{"*=>[KNN 1 @v $b HYBRID_POLICY x]", "for `hybrid_policy`"},
		{"*=>[KNN 1 @v $b] x", "Syntax error at offset 17"},
		{"(*=>[KNN 1 @v $b]) x", "Syntax error at offset 2"},
		{"@v:[VECTOR_RANGE -1 $b]", "negative radius"},
		{strings.Repeat(" ", MaxLength+1), "longer than"},
		{"@g:{$large|$large}", "with its parameters"},
		{strings.Repeat("(", MaxLength), "nested"},
		{strings.Repeat("-", MaxLength), "nested"},
		{strings.Repeat("@t:", MaxDepth+1), "nested"},
		{strings.Repeat("x ", MaxNodes+1), "terms and operators"},
		{`"` + strings.Repeat("x ", MaxNodes) + `"`, "terms and operators"},
		{"@g:{" + strings.Repeat("x|", MaxNodes) + "x}", "terms and operators"},
		{"w'" + strings.Repeat("?", MaxWildcardBytes+1) + "'", "wildcard pattern is longer"},
	} {
		if _, err := Parse(c[0], testIndex, o); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%.60s: got %v, want %q", c[0], err, c[1])
		}
	}
}

func TestLongWordsAreTruncatedLikeIndexedWords(t *testing.T) {
	word := "x" + strings.Repeat("É", text.MaxWordBytes)
	check(t, testOptions(2), word, slices.Collect(text.Words(word))[0])
}

func TestPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern                 Pattern
		match, mismatch, prefix string
	}{
		{Pattern{Text: "ab"}, "ab", "abc", "ab"},
		{Pattern{Kind: Prefix, Text: "ab"}, "abc", "cab", "ab"},
		{Pattern{Kind: Suffix, Text: "ab"}, "cab", "abc", ""},
		{Pattern{Kind: Infix, Text: "ab"}, "cabc", "acb", ""},
		{Pattern{Kind: Wildcard, Text: `a\*?c*`}, "a*écd", "abbc", "a*"},
		{Pattern{Kind: Fuzzy, Text: "abc", Distance: 1}, "bc", "cba", ""},
	} {
		if p := c.pattern; !p.Matches(c.match) || p.Matches(c.mismatch) || p.LiteralPrefix() != c.prefix {
			t.Errorf("%+v: got %v for %q, %v for %q and the prefix %q, want true, false and %q",
				p, p.Matches(c.match), c.match, p.Matches(c.mismatch), c.mismatch, p.LiteralPrefix(), c.prefix)
		}
	}
}

func FuzzParse(f *testing.F) {
	for i, c := range commonCases {
		f.Add(c[0], i%2 == 0)
	}
	options := map[bool]Options{true: testOptions(1), false: testOptions(2)}
	f.Fuzz(func(t *testing.T, query string, dialect1 bool) {
		q, err := Parse(query, testIndex, options[dialect1])
		if err != nil {
			if strings.ContainsAny(err.Error(), "\r\n") {
				t.Fatalf("the error %q has a line break", err)
			}
			return
		}
		formatted := format(q) // panics on a nil node or field
		Walk(q.Filter, func(n Node) bool {
			term, ok := n.(*Term)
			if ok && (len(term.Fields) == 0 || !(term.Weight >= 0 && term.Weight <= maxWeight) ||
				slices.ContainsFunc([]byte(term.Text), text.IsControl) || term.Kind != Wildcard && len(term.Text) > text.MaxWordBytes) {
				t.Fatalf("%s has the invalid term %+v", formatted, term)
			}
			return true
		})
	})
}
