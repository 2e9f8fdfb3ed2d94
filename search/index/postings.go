package index

import (
	"encoding/binary"
	"errors"
	"math"
	"strconv"

	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/text"
)

// MaxPostings is the number of distinct words, stems, tags, numbers and locations beyond which a document is indexed only in part.
const MaxPostings = 100_000

var errTooManyPostings = source.TooLarge("the document has more than %d distinct words, tags and numbers", MaxPostings)

// The posting of a word is the document's length, followed by the word's occurrences in field order. The first
// occurrence in a field is 0, the field's number and the position. Each further one is the distance from the previous.
//
// A position is the number of a word within its field, not counting stop words. Each value of a field starts at a
// multiple of valueStride, so that phrases do not span values.
//
// A value with compounds is indexed twice: by its words, and from segmentsOffset on by their segments. A phrase matches
// within either half, so it can be written with whole compounds or with their segments.
const (
	valueStride    = 1 << 24
	segmentsOffset = valueStride / 2
)

// posting is a document's membership in a list.
type posting struct {
	list   []byte
	value  []byte // the occurrences of a word
	stored bool   // the previous version of the document is in the list too

	lastField    int
	lastPosition uint64
}

// analysis is a document converted to the contents of an index.
type analysis struct {
	postings []posting
	byList   map[string]int
	length   uint64 // of the text: the sum of the weights of its words, rounded
	cells    []byte
	vectors  [][][]float32 // by field number; nil if no vector field has a value
	arrays   bool          // some numeric field has several values

	weight     float64
	stems      *stemCache
	wholeWords bool // compounds are not split
}

// analyze converts a document. An error means that the document cannot be indexed.
func analyze(def *schema.Definition, x *source.Fields, stems *stemCache) (*analysis, error) {
	if x.Err != nil {
		return nil, x.Err
	}
	return analyzeValues(def, x, stems)
}

// analyzeValues converts the values that x has, even if it has omitted others.
func analyzeValues(def *schema.Definition, x *source.Fields, stems *stemCache) (*analysis, error) {
	a, err := (&analysis{byList: map[string]int{}, stems: stems}).addFields(def, x)
	if errors.Is(err, errTooManyPostings) { // it may fit without the segments
		return (&analysis{byList: map[string]int{}, stems: stems, wholeWords: true}).addFields(def, x)
	}
	return a, err
}

// hasPresence reports whether the index has the set of documents with a value in f.
func hasPresence(f *schema.Field) bool { return f.IndexMissing || f.Type == schema.Text && !f.NoIndex }

// addFields adds all values of a document, and returns a.
func (a *analysis) addFields(def *schema.Definition, x *source.Fields) (*analysis, error) {
	for _, f := range def.Fields {
		if !x.Has(f) {
			continue
		}
		var err error
		switch f.Type {
		case schema.Text, schema.Tag:
			err = a.addStrings(def, x, f)
		case schema.Numeric:
			err = a.addNumbers(x, f)
		case schema.Geo:
			err = a.addPoints(x, f)
		case schema.Vector:
			if a.vectors == nil {
				a.vectors = make([][][]float32, len(def.Fields))
			}
			var buf []float32
			err = x.EachVector(f, &buf, func(v []float32) { a.vectors[f.Number], buf = append(a.vectors[f.Number], v), nil })
		}
		if err == nil && len(a.postings) > MaxPostings {
			err = errTooManyPostings
		}
		if err != nil {
			return nil, err
		}
	}
	for _, f := range def.Fields { // these do not count towards MaxPostings
		if hasPresence(f) && x.Has(f) {
			a.addUncounted(fieldList(kindPresent, f), nil)
		}
	}
	a.length = uint64(min(math.Round(a.weight), math.MaxUint32))
	return a, nil
}

// addUncounted adds the posting of a new list, without regard to MaxPostings.
func (a *analysis) addUncounted(list, value []byte) {
	a.byList[string(list)] = len(a.postings)
	a.postings = append(a.postings, posting{list: list, value: value})
}

// add returns the posting of a list, and creates it if necessary. The pointer is valid until the next call.
func (a *analysis) add(list []byte) *posting {
	i, ok := a.byList[string(list)]
	if !ok {
		if len(a.postings) > MaxPostings { // analyze rejects the document
			return &posting{}
		}
		i = len(a.postings)
		a.byList[string(list)] = i
		a.postings = append(a.postings, posting{list: list, lastField: -1})
	}
	return &a.postings[i]
}

func (a *analysis) addStrings(def *schema.Definition, x *source.Fields, f *schema.Field) error {
	values, err := x.Strings(f)
	if err != nil || len(values) == 0 {
		return err
	}
	if HasCells(f) {
		a.cells = appendCell(a.cells, x, f, values[0])
	}
	for i, value := range values {
		switch {
		case f.NoIndex:
		case f.Type == schema.Text:
			a.addText(def, f, value, uint64(i)*valueStride)
		default:
			for tag := range text.Tags(value, f.Separator, f.CaseSensitive) {
				if tag != "" || f.IndexEmpty {
					a.add(tagList(f, tag))
				}
			}
		}
	}
	return nil
}

// addText adds the words of one value that starts at a position, and the segments of its compounds.
func (a *analysis) addText(def *schema.Definition, f *schema.Field, value string, start uint64) {
	if value == "" && f.IndexEmpty {
		a.add(wordList("")).addOccurrence(f, start)
	}
	position := start
	for word := range text.Words(value) {
		position = a.addWord(def, f, word, position, !f.NoStem)
	}
	if !a.wholeWords && text.HasCompound(value) {
		start += segmentsOffset
		position = start
		for word := range text.WholeWords(value) {
			for s := range text.Segments(word) {
				for token := range s.Tokens() {
					position = a.addWord(def, f, token, position, !f.NoStem && !s.Unspaced)
				}
			}
		}
	}
	a.weight += f.Weight * float64(position-start)
}

// addWord adds a word, and its stem if that differs. It returns the position of the next word.
func (a *analysis) addWord(def *schema.Definition, f *schema.Field, word string, position uint64, stem bool) uint64 {
	if def.StopWords.Has(word) {
		return position
	}
	a.add(wordList(word)).addOccurrence(f, position)
	if stem {
		if stem := a.stems.stem(def.Language, word); stem != word {
			a.add(wordList(stemMark+stem)).addOccurrence(f, position)
		}
	}
	return position + 1
}

func (p *posting) addOccurrence(f *schema.Field, position uint64) {
	if p.lastField == f.Number {
		p.value = binary.AppendUvarint(p.value, position-p.lastPosition)
	} else {
		p.value = varint.Append(p.value, 0, uint64(f.Number), position)
	}
	p.lastField, p.lastPosition = f.Number, position
}

// appendValue appends the stored value of a posting that is not part of a set.
func (a *analysis) appendValue(b []byte, p *posting) []byte {
	if p.value == nil {
		return b
	}
	return append(binary.AppendUvarint(b, a.length), p.value...)
}

// eachOccurrence decodes the posting of a word until visit returns false, and returns the document's length.
func eachOccurrence(value []byte, visit func(field int, position uint64) bool) (length uint64) {
	d := varint.Decoder{Rest: value}
	length = d.Uvarint()
	field, position := 0, uint64(0)
	for d.More() {
		if step := d.Uvarint(); step > 0 {
			position += step
		} else {
			field, position = int(d.Uvarint()), d.Uvarint()
		}
		if !visit(field, position) {
			break
		}
	}
	return length
}

func (a *analysis) addNumbers(x *source.Fields, f *schema.Field) error {
	numbers, err := x.Numbers(f)
	if err != nil || len(numbers) == 0 {
		return err
	}
	a.cells = appendCell(a.cells, x, f, strconv.FormatFloat(numbers[0], 'g', -1, 64))
	a.arrays = a.arrays || len(numbers) > 1
	for _, n := range numbers {
		if !f.NoIndex {
			a.add(appendNumber(fieldList(kindNumber, f), n))
		}
	}
	return nil
}

func (a *analysis) addPoints(x *source.Fields, f *schema.Field) error {
	points, err := x.Points(f)
	for _, p := range points {
		if !f.NoIndex {
			a.add(appendNumber(appendNumber(fieldList(kindPoint, f), p.Latitude), p.Longitude))
		}
	}
	return err
}

// maxCachedStems is the size at which a stemCache starts over.
const maxCachedStems = 8192

// stemCache remembers the stems of recent words, because stemming costs more than the rest of the analysis.
type stemCache struct{ stems map[stemKey]string }

type stemKey struct {
	language text.Language
	word     string
}

func (c *stemCache) stem(language text.Language, word string) string {
	stem, ok := c.stems[stemKey{language, word}]
	if !ok {
		if c.stems == nil || len(c.stems) >= maxCachedStems {
			c.stems = map[stemKey]string{}
		}
		word = string([]byte(word)) // a copy, which does not keep the document alive
		stem = language.Stem(word)
		c.stems[stemKey{language, word}] = stem
	}
	return stem
}
