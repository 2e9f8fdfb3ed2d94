package replica

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/text"
)

// The model reads documents with ordinary commands, and interprets them without the packages source and index.

// modelIndex is an index with the fields that the generators know.
type modelIndex struct {
	name     string
	json     bool
	prefixes []string
}

var modelIndexes = []*modelIndex{
	{name: "hashes", prefixes: []string{"h:", "x:"}},
	{name: "json", json: true, prefixes: []string{"j:", "x:"}},
	{name: "unprefixed", prefixes: []string{""}},
}

var (
	textFields   = []string{"title", "body", "code"}
	tagFields    = []string{"tags", "label"}
	numberFields = []string{"price", "count"}
	allFields    = slices.Concat(textFields, tagFields, numberFields, []string{"place", "vec"})
	fieldWeights = map[string]float64{"title": 2, "body": 1, "code": 1}
)

func (x *modelIndex) definition() string {
	if x.json {
		return x.name + ` ON JSON PREFIX 2 j: x: SCHEMA $.title AS title TEXT WEIGHT 2 SORTABLE $.body AS body TEXT INDEXEMPTY INDEXMISSING
			$.code AS code TEXT $.tags[*] AS tags TAG INDEXEMPTY INDEXMISSING $.label AS label TAG CASESENSITIVE SEPARATOR ;
			$.price AS price NUMERIC INDEXMISSING SORTABLE $.count AS count NUMERIC $.place AS place GEO
			$.vec AS vec VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2`
	}
	prefixes := ""
	if x.prefixes[0] != "" {
		prefixes = " PREFIX 2 " + strings.Join(x.prefixes, " ")
	}
	return x.name + prefixes + ` SCHEMA title TEXT WEIGHT 2 SORTABLE body TEXT INDEXEMPTY INDEXMISSING code TEXT NOSTEM
		tags TAG INDEXEMPTY INDEXMISSING label TAG CASESENSITIVE SEPARATOR ; price NUMERIC INDEXMISSING SORTABLE count NUMERIC
		place GEO vec VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2`
}

func (x *modelIndex) stems(field string) bool { return x.json || field != "code" }

// modelDoc is a document as an index should see it. All maps are by field name.
type modelDoc struct {
	key      string
	returned map[string]string // the values in a reply
	present  map[string]bool
	strings  map[string][]string
	words    map[string][][]string // of each value, without stop words
	tags     map[string][]string
	numbers  map[string][]float64
	points   [][2]float64
	vector   []float64
	invalid  bool
}

func newModelDoc(key string) *modelDoc {
	return &modelDoc{
		key: key, returned: map[string]string{}, present: map[string]bool{}, strings: map[string][]string{},
		words: map[string][][]string{}, tags: map[string][]string{}, numbers: map[string][]float64{},
	}
}

// scan returns the documents that an index should have at the time now, by key. At time 0, nothing has expired.
func (s *shard) scan(x *modelIndex, now int64) map[string]*modelDoc {
	docs := map[string]*modelDoc{}
	for _, key := range s.read(now, "KEYS", "*") {
		state := s.engine.SlotState(keyspace.Slot([]byte(key)))
		covered := slices.ContainsFunc(x.prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		if !covered || state != keyspace.Owned && state != keyspace.Frozen {
			continue
		}
		d := newModelDoc(key)
		switch kind := s.read(now, "TYPE", key)[0]; {
		case kind == "hash" && !x.json:
			d.addHash(s.read(now, "HGETALL", key))
		case kind == "ReJSON-RL" && x.json:
			d.addJSON(s.read(now, "JSON.GET", key)[0])
		default:
			continue
		}
		if !d.invalid && (x.json || len(d.returned) > 0) {
			docs[key] = d
		}
	}
	return docs
}

func (d *modelDoc) addHash(pairs []string) {
	for pair := range slices.Chunk(pairs, 2) {
		field, value := pair[0], pair[1]
		d.returned[field], d.present[field] = value, true
		switch {
		case slices.Contains(numberFields, field):
			d.addNumber(field, value)
		case field != "vec":
			d.addString(field, value, ",")
		case len(value) != 12:
			d.invalid = true
		default:
			for element := range slices.Chunk([]byte(value), 4) {
				d.vector = append(d.vector, float64(math.Float32frombits(binary.LittleEndian.Uint32(element))))
			}
		}
	}
}

// elements returns the elements of a JSON array, and whether the value is one.
func elements(value json.RawMessage) (list []json.RawMessage, ok bool) {
	return list, value[0] == '[' && json.Unmarshal(value, &list) == nil
}

func (d *modelDoc) addJSON(document string) {
	var members map[string]json.RawMessage
	_ = json.Unmarshal([]byte(document), &members) // a document that is no object has no fields
	for field, member := range members {
		selected := []json.RawMessage{member}
		if field == "tags" {
			selected, _ = elements(member)
		}
		for i, value := range selected {
			if string(value) == "null" {
				continue
			}
			if d.present[field] = true; i == 0 {
				d.returned[field] = returnedJSON(value)
			}
			scalars, isArray := elements(value)
			if !isArray {
				scalars = []json.RawMessage{value}
			}
			if field == "vec" {
				d.invalid = d.invalid || json.Unmarshal(value, &d.vector) != nil || len(d.vector) != 3
			} else if slices.Contains(allFields, field) {
				d.addJSONScalars(field, scalars)
			}
		}
	}
}

func returnedJSON(value json.RawMessage) (returned string) {
	switch {
	case string(value) == "true":
		return "1"
	case string(value) == "false":
		return "0"
	case json.Unmarshal(value, &returned) == nil:
		return returned
	}
	return string(value)
}

func (d *modelDoc) addJSONScalars(field string, scalars []json.RawMessage) {
	for _, value := range scalars {
		switch literal := string(value); {
		case literal == "null":
		case slices.Contains(numberFields, field):
			d.addNumber(field, literal)
		case literal[0] == '"':
			d.addString(field, returnedJSON(value), "")
		case slices.Contains(tagFields, field) && (literal == "true" || literal == "false"):
			d.addString(field, literal, "")
		default:
			d.invalid = true
		}
	}
}

func (d *modelDoc) addNumber(field, value string) {
	n, err := strconv.ParseFloat(value, 64)
	d.numbers[field] = append(d.numbers[field], n)
	d.invalid = d.invalid || err != nil || math.IsNaN(n)
}

// addString adds a value of a text, tag or geo field. An empty separator leaves the values of the field tags whole.
func (d *modelDoc) addString(field, value, separator string) {
	d.strings[field] = append(d.strings[field], value)
	switch field {
	case "title", "body", "code":
		d.words[field] = append(d.words[field], slices.DeleteFunc(slices.Collect(text.Words(value)), text.DefaultStopWords().Has))
	case "tags", "label":
		if field == "label" {
			separator = ";"
		} else {
			value = strings.ToLower(value)
		}
		tags := []string{value}
		if separator != "" {
			tags = strings.Split(value, separator)
		}
		for _, tag := range tags {
			if tag = strings.TrimSpace(tag); tag != "" || field == "tags" {
				d.tags[field] = append(d.tags[field], tag)
			}
		}
	case "place":
		first, second, _ := strings.Cut(value, ",")
		lon, errLon := strconv.ParseFloat(first, 64)
		lat, errLat := strconv.ParseFloat(second, 64)
		d.points = append(d.points, [2]float64{lon, lat})
		d.invalid = d.invalid || errLon != nil || errLat != nil || math.Abs(lat) > 90
	}
}

// length is the weighted number of words.
func (d *modelDoc) length() (n float64) {
	for field, values := range d.words {
		for _, words := range values {
			n += fieldWeights[field] * float64(len(words))
		}
	}
	return n
}

// distance returns the squared Euclidean distance of the document's vector, or null.
func (d *modelDoc) distance(to []float64) aggregate.Value {
	if d.vector == nil {
		return aggregate.Value{}
	}
	sum := 0.0
	for i, x := range d.vector {
		sum += (x - to[i]) * (x - to[i])
	}
	return aggregate.NumberValue(sum)
}

func (d *modelDoc) sortKey(x *modelIndex, field string) aggregate.Value {
	if numbers := d.numbers[field]; len(numbers) > 0 {
		return aggregate.NumberValue(numbers[0])
	}
	if len(d.strings[field]) == 0 {
		return aggregate.Value{}
	}
	value := d.strings[field][0]
	if field != "label" && (field != "title" || !x.json) {
		value = strings.ToLower(value)
	}
	return aggregate.StringValue(value[:min(len(value), 256)])
}
