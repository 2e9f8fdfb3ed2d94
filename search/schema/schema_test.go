package schema

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/search/text"
	"github.com/larder-db/larder/search/vector"
)

func split(command string) [][]byte { return bytes.Fields([]byte(command)) }

func mustParse(t *testing.T, command string) *Definition {
	t.Helper()
	d, err := Parse(split(command))
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return d
}

// recorder prints replies with their RESP type prefixes.
type recorder struct {
	reply.Writer
	resp3 bool
	parts []string
}

func (r *recorder) add(prefix string, value any) {
	r.parts = append(r.parts, fmt.Sprintf("%s%v", prefix, value))
}
func (r *recorder) Is3() bool           { return r.resp3 }
func (r *recorder) Simple(s string)     { r.add("+", s) }
func (r *recorder) BulkString(s string) { r.add("$", s) }
func (r *recorder) Int(n int64)         { r.add(":", n) }
func (r *recorder) Double(f float64)    { r.add(",", f) }
func (r *recorder) Array(n int)         { r.add("*", n) }
func (r *recorder) Map(n int)           { r.add("%", n) }

func record(write func(reply.Writer), resp3 bool) string {
	r := &recorder{resp3: resp3}
	write(r)
	return strings.Join(r.parts, " ")
}

func TestDefinitionInfo(t *testing.T) {
	for options, want := range map[string]string{
		"": "%4 +key_type +HASH +prefixes *1 + +default_score ,1 +indexes_all +false",
		"PREFIX 0 SCORE 0 NOOFFSETS NOHL NOFIELDS NOFREQS MAXTEXTFIELDS SCORE_FIELD __score PAYLOAD_FIELD __payload": "%3 +key_type +HASH +prefixes *1 + +indexes_all +false",
		"on json prefix 2 a: SCHEMA language German score 0.5":                                                       "%5 +key_type +JSON +prefixes *2 +a: +SCHEMA +default_language +german +default_score ,0.5 +indexes_all +false",
	} {
		if got := record(mustParse(t, "i "+options+" SCHEMA t TEXT").WriteDefinition, false); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", options, got, want)
		}
	}
	d := &Definition{Prefixes: []string{"a\r\n"}}
	if got := record(d.WriteDefinition, false); !strings.Contains(got, "$a\r\n") {
		t.Errorf("got %q, want a bulk string for a prefix with a line break", got)
	}
}

func TestAttributesInfo(t *testing.T) {
	for _, c := range []struct {
		command string
		resp3   bool
		want    string
	}{
		{"SCHEMA t TEXT", false, "*1 *8 +identifier +t +attribute +t +type +TEXT +WEIGHT ,1"},
		{"SCHEMA t TEXT", true, "*1 %5 +identifier +t +attribute +t +type +TEXT +WEIGHT ,1 +flags *0"},
		{"SCHEMA t as u text indexmissing sortable indexempty weight 2.5 nostem withsuffixtrie unf", false,
			"*1 *14 +identifier +t +attribute +u +type +TEXT +WEIGHT ,2.5 +SORTABLE +UNF +NOSTEM +WITHSUFFIXTRIE +INDEXEMPTY +INDEXMISSING"},
		{"SCHEMA g TAG SORTABLE SEPARATOR | CASESENSITIVE", true,
			"*1 %5 +identifier +g +attribute +g +type +TAG +SEPARATOR +| +flags *3 +CASESENSITIVE +SORTABLE +UNF"},
		{"SCHEMA g TAG weight NUMERIC SORTABLE NOINDEX", false,
			"*2 *8 +identifier +g +attribute +g +type +TAG +SEPARATOR +, *9 +identifier +weight +attribute +weight +type +NUMERIC +SORTABLE +UNF +NOINDEX"},
		{"ON JSON SCHEMA $.g[*] TAG $.p AS p GEO", false,
			"*2 *8 +identifier +$.g[*] +attribute +$.g[*] +type +TAG +SEPARATOR + *6 +identifier +$.p +attribute +p +type +GEO"},
		{"SCHEMA v VECTOR flat 10 type float16 dim 3 distance_metric ip INITIAL_CAP 0 BLOCK_SIZE 9 INDEXMISSING", false,
			"*1 *15 +identifier +v +attribute +v +type +VECTOR +algorithm +FLAT +data_type +FLOAT16 +dim :3 +distance_metric +IP +INDEXMISSING"},
		{"SCHEMA v VECTOR HNSW 8 M 8 TYPE INT8 DIM 3 DISTANCE_METRIC COSINE", true,
			"*1 %10 +identifier +v +attribute +v +type +VECTOR +algorithm +HNSW +data_type +INT8 +dim :3 +distance_metric +COSINE +M :8 +ef_construction :200 +flags *0"},
	} {
		if got := record(mustParse(t, "i "+c.command).WriteAttributes, c.resp3); got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", c.command, got, c.want)
		}
	}
}

func TestStopWordLists(t *testing.T) {
	for options, want := range map[string][]string{"": nil, "STOPWORDS 0": {}, "STOPWORDS 2 Foo bar": {"foo", "bar"}} {
		d := mustParse(t, "i "+options+" SCHEMA t TEXT")
		if !reflect.DeepEqual(d.CustomStopWords, want) || d.StopWords.Has("the") != (want == nil) || d.StopWords.Has("foo") != (len(want) > 0) {
			t.Errorf("%q: got %#v and %v, want %#v", options, d.CustomStopWords, d.StopWords, want)
		}
	}
}

func TestCovers(t *testing.T) {
	d := mustParse(t, "i PREFIX 2 a: bb SCHEMA t TEXT")
	for key, want := range map[string]bool{"a:1": true, "bb": true, "b": false, "A:1": false, "": false} {
		if got := d.Covers([]byte(key)); got != want {
			t.Errorf("Covers(%q) = %v, want %v", key, got, want)
		}
	}
	if !mustParse(t, "i SCHEMA t TEXT").Covers(nil) {
		t.Error("an index without prefixes does not cover the empty key")
	}
}

func TestParseErrors(t *testing.T) {
	var fields strings.Builder
	for i := range MaxFields + 1 {
		fmt.Fprintf(&fields, " f%d TAG", i)
	}
	const flat = "i SCHEMA v VECTOR FLAT "
	for _, c := range [][2]string{
		{"", "Expected an argument"},
		{"i", "No schema found"},
		{"i SCHEMA", "Fields arguments are missing"},
		{"i BOGUS SCHEMA t TEXT", "Unknown argument `BOGUS`"},
		{"i ON SET SCHEMA t TEXT", "Bad arguments for ON"},
		{"i PREFIX 3 a", "Bad arguments for PREFIX"},
		{"i PREFIX -1 SCHEMA t TEXT", "Bad arguments for PREFIX"},
		{"i STOPWORDS 1025 SCHEMA t TEXT", "(0 to 1024)"},
		{"i SCORE 2 SCHEMA t TEXT", "Invalid score"},
		{"i LANGUAGE chinese SCHEMA t TEXT", "`chinese` is not supported"},
		{"i FILTER @a>1 SCHEMA t TEXT", "FILTER is not supported"},
		{"i TEMPORARY soon SCHEMA t TEXT", "Bad arguments for TEMPORARY: Could not convert"},
		{"i TEMPORARY -2 SCHEMA t TEXT", "Bad arguments for TEMPORARY: Value is outside"},
		{"i SKIPINITIALSCAN SCHEMA t TEXT", "SKIPINITIALSCAN is not supported"},
		{"i SCORE_FIELD rank SCHEMA t TEXT", "SCORE_FIELD is not supported"},
		{"i SCHEMA t TEXT PHONETIC dm:en", "PHONETIC is not supported"},
		{"i SCHEMA t GEOSHAPE", "GEOSHAPE is not supported"},
		{"i SCHEMA v VECTOR SVS-VAMANA 0", "SVS-VAMANA is not supported"},
		{"i SCHEMA t", "Field `t` does not have a type"},
		{"i SCHEMA t BLOB", "Invalid field type for field `t`"},
		{"i SCHEMA t TEXT u AS t TAG", "Duplicate field in schema - t"},
		{"i SCHEMA t TEXT WEIGHT nan", "Bad arguments for weight"},
		{"i SCHEMA t TAG SEPARATOR ab", "single character. Got `ab`"},
		{"i SCHEMA t TAG NOINDEX INDEXMISSING", "both `NOINDEX` and `INDEXMISSING`"},
		{"i ON JSON SCHEMA $.a[ AS a TAG", "Invalid JSONPath '$.a[' in attribute 'a' in index 'i'"},
		{flat + "3 TYPE FLOAT32 DIM", "expected even number"},
		{flat + "6 TYPE FLOAT32 DIM 2", "Expected 6 parameters but got 4"},
		{flat + "4 TYPE FLOAT32 DIM 2", "without specifying DISTANCE_METRIC"},
		{flat + "2 DIM 0", "index `DIM`"},
		{flat + "2 DIM 32769", "index `DIM`"},
		{flat + "2 TYPE INT32", "index `TYPE`"},
		{flat + "2 M 16", "Bad arguments for algorithm FLAT: M"},
		{"i SCHEMA" + fields.String(), "limited to 1024 fields"},
		{"i SCHEMA a VECTOR FLAT 6 TYPE INT8 DIM 30000 DISTANCE_METRIC L2 b VECTOR FLAT 6 TYPE INT8 DIM 30000 DISTANCE_METRIC L2 " +
			"c VECTOR FLAT 6 TYPE INT8 DIM 30000 DISTANCE_METRIC L2", "at most 65536 dimensions together"},
		{strings.Repeat("i", MaxNameBytes+1) + " SCHEMA t TEXT", "an index name must have"},
		{"i SCHEMA " + strings.Repeat("t", MaxNameBytes+1) + " TEXT", "a field name must have"},
		{"i PREFIX 1 " + strings.Repeat("p", MaxBytes) + " SCHEMA t TEXT", "larger than 65536 bytes"},
	} {
		if _, err := Parse(split(c[0])); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%.80s: got %v, want %q", c[0], err, c[1])
		}
	}
}

// frozenSpec is a definition as version 1 stores it. It must never be edited.
const frozenSpec = "\x01\x03idx\x02ON\x04HASH\x06PREFIX\x012\x02a:\x00\x08LANGUAGE\x06french\x05SCORE\x030.5\x09STOPWORDS\x011\x02le" +
	"\x06SCHEMA\x01t\x02AS\x05title\x04TEXT\x06WEIGHT\x012\x06NOSTEM\x01g\x03TAG\x08SORTABLE\x01n\x07NUMERIC\x01p\x03GEO" +
	"\x01v\x06VECTOR\x04HNSW\x016\x04TYPE\x07FLOAT32\x03DIM\x014\x0fDISTANCE_METRIC\x06COSINE"

func TestFrozenEncoding(t *testing.T) {
	french, _ := text.ParseLanguage("french")
	want := &Definition{
		Name: "idx", Prefixes: []string{"a:", ""}, Language: french, Score: 0.5,
		StopWords: text.NewStopWords([]string{"le"}), CustomStopWords: []string{"le"},
		Fields: []*Field{
			{Identifier: "t", Name: "title", Type: Text, Weight: 2, NoStem: true},
			{Number: 1, Identifier: "g", Name: "g", Type: Tag, Separator: ',', Sortable: true},
			{Number: 2, Identifier: "n", Name: "n", Type: Numeric},
			{Number: 3, Identifier: "p", Name: "p", Type: Geo},
			{Number: 4, Identifier: "v", Name: "v", Type: Vector, Vector: vector.Spec{Type: vector.Float32, Dim: 4, Metric: vector.Cosine},
				M: 16, EFConstruction: 200, EFRuntime: 10, Epsilon: 0.01},
		},
	}
	spec := []byte(frozenSpec)
	lists, _ := argumentLists(spec)
	if got := string(Encode(lists[0])); got != frozenSpec {
		t.Errorf("got %q, want %q", got, frozenSpec)
	}
	got, err := Decode(spec)
	clear(spec)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	for _, corrupt := range []string{"", "\x02" + frozenSpec[1:], frozenSpec[:len(frozenSpec)-1], "\x01" + strings.Repeat("\xff", 9) + "\x01"} {
		if _, err := argumentLists([]byte(corrupt)); err == nil {
			t.Errorf("argumentLists(%q) succeeded, want an error", corrupt)
		}
	}
}

func TestDecodeJSONPaths(t *testing.T) {
	d, err := Decode(Encode(split("i ON JSON SCHEMA $.tags[*] AS tags TAG $['a-b'] TEXT")))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range d.Fields {
		if f.Path == nil {
			t.Errorf("%s has no parsed path", f.Name)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("i ON JSON PREFIX 1 a STOPWORDS 1 x SCHEMA $.a[?(@.b>1)] AS a TAG SEPARATOR , $.t TEXT WEIGHT 2 SORTABLE")
	f.Add("i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EPSILON 0.1 n NUMERIC")
	f.Add(frozenSpec)
	f.Fuzz(func(t *testing.T, command string) {
		_, _ = Decode([]byte(command))
		args := bytes.Split([]byte(command), []byte(" "))
		d, err := Parse(args)
		if err != nil {
			if strings.ContainsAny(err.Error(), "\r\n") {
				t.Fatalf("the error %q has a line break", err)
			}
			return
		}
		decoded, err := Decode(Encode(args))
		if err != nil {
			t.Fatal(err)
		}
		if got, want := record(decoded.WriteAttributes, true), record(d.WriteAttributes, true); got != want {
			t.Fatalf("decoded %s, want %s", got, want)
		}
	})
}
