package schema

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/search/text"
	"github.com/larder-db/larder/search/vector"
)

// The limits of a definition. Stored definitions are parsed again, so a limit must never be lowered.
const (
	MaxNameBytes = 1024 // of an index or a field
	MaxFields    = 1024
	MaxPrefixes  = 1024
	MaxStopWords = 1024
	MaxBytes     = 64 << 10 // of all arguments, counting one more byte for each
	// MaxTotalDim limits the dimensions of all vector fields together, and thus the memory for indexing one document.
	MaxTotalDim = 2 * vector.MaxDim
)

const (
	// maxLifetimeSeconds is the longest time.Duration, about 292 years.
	maxLifetimeSeconds = int64(math.MaxInt64 / time.Second)
)

// maxWeight keeps the sums of a document's weights finite.
const maxWeight = 1e30

// Redis's defaults for an HNSW field.
const (
	defaultM              = 16
	defaultEFConstruction = 200
	defaultEFRuntime      = 10
	defaultEpsilon        = 0.01
)

type parser struct {
	arguments
	def      *Definition
	totalDim int // of the vector fields so far
}

// Parse parses the arguments of FT.CREATE, starting with the index name. The definition shares no memory with args.
// Errors have no error code.
func Parse(args [][]byte) (*Definition, error) { return parse(args, nil) }

// parse is Parse, followed by the fields of each FT.ALTER.
func parse(args [][]byte, additions [][][]byte) (*Definition, error) {
	size := 0
	for _, arg := range append(slices.Concat(additions...), args...) {
		size += len(arg) + 1
	}
	if size > MaxBytes {
		return nil, fmt.Errorf("the index definition is larger than %d bytes", MaxBytes)
	}
	p := parser{arguments: arguments{rest: args}, def: &Definition{Score: 1, StopWords: text.DefaultStopWords()}}
	p.def.Name = p.value("the index name")
	if p.def.Name == "" || len(p.def.Name) > MaxNameBytes {
		p.failf("an index name must have 1 to %d bytes", MaxNameBytes)
	}
	for p.err == nil && !p.accept("SCHEMA") {
		p.parseIndexOption()
	}
	p.parseFields()
	for _, fields := range additions {
		if p.err == nil {
			p.rest = fields
			p.parseFields()
		}
	}
	if p.err != nil {
		return nil, p.err
	}
	if len(p.def.Prefixes) == 0 {
		p.def.Prefixes = []string{""}
	}
	return p.def, nil
}

func (p *parser) parseIndexOption() {
	if !p.more() {
		p.failf("No schema found")
		return
	}
	arg := p.value("SCHEMA")
	switch option := strings.ToUpper(arg); option {
	case "ON":
		p.def.JSON = p.choice(option, "HASH", "JSON") == 1
	case "PREFIX":
		p.def.Prefixes = p.list(option, MaxPrefixes)
	case "LANGUAGE":
		name := p.value(option)
		language, ok := text.ParseLanguage(name)
		if !ok {
			p.failf("Invalid language: `%s` is not supported", printable(name))
		}
		p.def.Language = language
	case "SCORE":
		p.def.Score = p.number(option)
		if p.def.Score > 1 {
			p.failf("Invalid score")
		}
	case "STOPWORDS":
		words := p.list(option, MaxStopWords)
		for i, word := range words {
			words[i] = text.Fold(word)
		}
		p.def.CustomStopWords, p.def.StopWords = words, text.NewStopWords(words)
	case "NOOFFSETS", "NOHL", "NOFIELDS", "NOFREQS", "MAXTEXTFIELDS":
		// These tune Redis's memory layout.
	case "SCORE_FIELD", "LANGUAGE_FIELD", "PAYLOAD_FIELD":
		// Some clients always send Redis's former defaults, such as SCORE_FIELD __score.
		if p.value(option) != "__"+strings.ToLower(strings.TrimSuffix(option, "_FIELD")) {
			p.unsupported(option)
		}
	case "INDEXALL":
		// This only speeds up the query * in Redis.
		p.choice(option, "ENABLE", "DISABLE")
	case "TEMPORARY":
		seconds := p.integer(option, -1, math.MaxInt) // as in Redis, -1 stands for a permanent index
		p.def.Temporary = seconds >= 0
		p.def.Lifetime = time.Duration(min(int64(seconds), maxLifetimeSeconds)) * time.Second
	case "FILTER", "SKIPINITIALSCAN":
		p.unsupported(option)
	default:
		p.failf("Unknown argument `%s`", printable(arg))
	}
}

func (p *parser) parseFields() {
	if !p.more() {
		p.failf("Fields arguments are missing")
	}
	for p.more() {
		p.parseField()
	}
}

func (p *parser) parseField() {
	f := &Field{Number: len(p.def.Fields), Identifier: p.value("SCHEMA")}
	f.Name = f.Identifier
	if p.accept("AS") {
		f.Name = p.value("AS")
	}
	switch {
	case f.Number == MaxFields:
		p.failf("Schema is limited to %d fields", MaxFields)
	case f.Name == "" || len(f.Name) > MaxNameBytes:
		p.failf("a field name must have 1 to %d bytes", MaxNameBytes)
	case p.def.Field(f.Name) != nil:
		p.failf("Duplicate field in schema - %s", printable(f.Name))
	}
	p.parseFieldType(f)
	for p.parseFieldOption(f) {
	}
	// Redis does not normalize these sort keys either, and reports UNF for them.
	f.Unnormalized = f.Sortable && (f.Unnormalized || f.Type == Numeric || f.CaseSensitive || p.def.JSON)
	if f.NoIndex && f.IndexMissing {
		p.failf("Field `%s` cannot be defined with both `NOINDEX` and `INDEXMISSING`", printable(f.Name))
	}
	if p.def.JSON && p.err == nil {
		path, err := new(document.Budget).ParsePath([]byte(f.Identifier))
		if err != nil {
			p.failf("Invalid JSONPath '%s' in attribute '%s' in index '%s'",
				printable(f.Identifier), printable(f.Name), printable(p.def.Name))
		}
		f.Path = path
	}
	if p.totalDim += f.Vector.Dim; p.totalDim > MaxTotalDim {
		p.failf("the vector fields of an index may have at most %d dimensions together", MaxTotalDim)
	}
	p.def.Fields = append(p.def.Fields, f)
}

func (p *parser) parseFieldType(f *Field) {
	switch {
	case !p.more():
		p.failf("Field `%s` does not have a type", printable(f.Name))
	case p.accept("TEXT"):
		f.Type, f.Weight = Text, 1
	case p.accept("TAG"):
		f.Type = Tag
		if !p.def.JSON {
			f.Separator = ','
		}
	case p.accept("NUMERIC"):
		f.Type = Numeric
	case p.accept("GEO"):
		f.Type = Geo
	case p.accept("VECTOR"):
		f.Type = Vector
		p.parseVector(f)
	case p.accept("GEOSHAPE"):
		p.unsupported("GEOSHAPE")
	default:
		p.failf("Invalid field type for field `%s`", printable(f.Name))
	}
}

// parseFieldOption consumes one option, and reports whether there was one. An option of another field type is the name
// of the next field.
func (p *parser) parseFieldOption(f *Field) bool {
	hasStrings := f.Type == Text || f.Type == Tag
	switch {
	case p.accept("SORTABLE"):
		f.Sortable = true
	case p.accept("UNF"):
		f.Unnormalized = true
	case p.accept("NOINDEX"):
		f.NoIndex = true
	case p.accept("INDEXMISSING"):
		f.IndexMissing = true
	case hasStrings && p.accept("INDEXEMPTY"):
		f.IndexEmpty = true
	case hasStrings && p.accept("WITHSUFFIXTRIE"):
		f.SuffixTrie = true
	case f.Type == Text && p.accept("NOSTEM"):
		f.NoStem = true
	case f.Type == Text && p.accept("WEIGHT"):
		f.Weight = min(p.number("weight"), maxWeight)
	case f.Type == Text && p.accept("PHONETIC"):
		p.unsupported("PHONETIC")
	case f.Type == Tag && p.accept("CASESENSITIVE"):
		f.CaseSensitive = true
	case f.Type == Tag && p.accept("SEPARATOR"):
		separator := p.value("SEPARATOR")
		if len(separator) != 1 {
			p.failf("Tag separator must be a single character. Got `%s`", printable(separator))
			return false
		}
		f.Separator = separator[0]
	default:
		return false
	}
	return true
}

// parseVector consumes the algorithm of a vector field and its counted parameters.
func (p *parser) parseVector(f *Field) {
	if p.accept("SVS-VAMANA") {
		p.unsupported("SVS-VAMANA")
	}
	algorithms := []string{"FLAT", "HNSW"}
	algorithm := algorithms[p.choice("vector similarity algorithm", algorithms...)]
	f.Vector.Exact = algorithm == "FLAT"
	if !f.Vector.Exact {
		f.M, f.EFConstruction, f.EFRuntime, f.Epsilon = defaultM, defaultEFConstruction, defaultEFRuntime, defaultEpsilon
	}
	count := p.integer("vector similarity number of parameters", 0, math.MaxInt32)
	if count%2 != 0 {
		p.failf("Bad number of arguments for vector similarity index: got %d but expected even number", count)
	}
	seen := make(map[string]bool)
	for i := 0; i < count && p.err == nil; i += 2 {
		if !p.more() {
			p.failf("Expected %d parameters but got %d", count, i)
		}
		name := strings.ToUpper(p.value("VECTOR"))
		seen[name] = true
		p.parseVectorParameter(f, algorithm, name)
	}
	for _, name := range []string{"TYPE", "DIM", "DISTANCE_METRIC"} {
		if !seen[name] {
			p.failf("Missing mandatory parameter: cannot create %s index without specifying %s argument", algorithm, name)
		}
	}
}

func (p *parser) parseVectorParameter(f *Field, algorithm, name string) {
	option := "vector similarity " + algorithm + " index `" + name + "`"
	hnsw := !f.Vector.Exact
	switch {
	case name == "TYPE":
		f.Vector.Type = vector.Type(p.choice(option, vector.TypeNames[:]...))
	case name == "DIM":
		f.Vector.Dim = p.integer(option, 1, vector.MaxDim)
	case name == "DISTANCE_METRIC":
		f.Vector.Metric = vector.Metric(p.choice(option, vector.MetricNames[:]...))
	case name == "INITIAL_CAP", name == "BLOCK_SIZE":
		p.integer(option, 0, math.MaxInt) // These tune Redis's allocation.
	case hnsw && name == "M":
		f.M = p.integer(option, 1, math.MaxInt32)
	case hnsw && name == "EF_CONSTRUCTION":
		f.EFConstruction = p.integer(option, 1, math.MaxInt32)
	case hnsw && name == "EF_RUNTIME":
		f.EFRuntime = p.integer(option, 1, math.MaxInt32)
	case hnsw && name == "EPSILON":
		f.Epsilon = p.number(option)
	default:
		p.failf("Bad arguments for algorithm %s: %s", algorithm, printable(name))
	}
}
