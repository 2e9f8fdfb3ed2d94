package schema

import (
	"strings"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/search/text"
	"github.com/larder-db/larder/search/vector"
)

// property is a name and a value in FT.INFO. The value is a string, []string, int or float64.
type property struct {
	name  string
	value any
}

// WriteDefinition writes the value of index_definition in FT.INFO. Clients read it by position.
func (d *Definition) WriteDefinition(w reply.Writer) {
	keyType := "HASH"
	if d.JSON {
		keyType = "JSON"
	}
	properties := []property{{"key_type", keyType}, {"prefixes", d.Prefixes}}
	if d.Language != text.English {
		properties = append(properties, property{"default_language", d.Language.String()})
	}
	if d.Score != 0 {
		properties = append(properties, property{"default_score", d.Score})
	}
	properties = append(properties, property{"indexes_all", "false"})
	w.Map(len(properties))
	writeProperties(w, properties)
}

// WriteAttributes writes the value of attributes in FT.INFO. In RESP2, a field is an array of names and values followed
// by its flags. In RESP3 it is a map, with the flags in an array. Clients read both by position.
func (d *Definition) WriteAttributes(w reply.Writer) {
	w.Array(len(d.Fields))
	for _, f := range d.Fields {
		properties, flags := f.properties(), f.flags()
		if reply.Is3(w) {
			w.Map(len(properties) + 1)
			writeProperties(w, append(properties, property{"flags", flags}))
			continue
		}
		w.Array(2*len(properties) + len(flags))
		writeProperties(w, properties)
		for _, flag := range flags {
			w.Simple(flag)
		}
	}
}

func (f *Field) properties() []property {
	properties := []property{{"identifier", f.Identifier}, {"attribute", f.Name}, {"type", f.Type.String()}}
	switch f.Type {
	case Text:
		properties = append(properties, property{"WEIGHT", f.Weight})
	case Tag:
		separator := ""
		if f.Separator != 0 {
			separator = string([]byte{f.Separator})
		}
		properties = append(properties, property{"SEPARATOR", separator})
	case Vector:
		algorithm := "HNSW"
		if f.Vector.Exact {
			algorithm = "FLAT"
		}
		properties = append(properties,
			property{"algorithm", algorithm},
			property{"data_type", vector.TypeNames[f.Vector.Type]},
			property{"dim", f.Vector.Dim},
			property{"distance_metric", vector.MetricNames[f.Vector.Metric]})
		if !f.Vector.Exact {
			properties = append(properties, property{"M", f.M}, property{"ef_construction", f.EFConstruction})
		}
	}
	return properties
}

func (f *Field) flags() []string {
	var flags []string
	add := func(name string, set bool) {
		if set {
			flags = append(flags, name)
		}
	}
	add("CASESENSITIVE", f.CaseSensitive)
	add("SORTABLE", f.Sortable)
	add("UNF", f.Unnormalized)
	add("NOSTEM", f.NoStem)
	add("NOINDEX", f.NoIndex)
	add("WITHSUFFIXTRIE", f.SuffixTrie)
	add("INDEXEMPTY", f.IndexEmpty)
	add("INDEXMISSING", f.IndexMissing)
	return flags
}

func writeProperties(w reply.Writer, properties []property) {
	for _, p := range properties {
		w.Simple(p.name)
		switch value := p.value.(type) {
		case string:
			writeString(w, value)
		case []string:
			w.Array(len(value))
			for _, s := range value {
				writeString(w, s)
			}
		case int:
			w.Int(int64(value))
		case float64:
			w.Double(value)
		}
	}
}

// writeString writes a simple string, as Redis does, unless s cannot be one.
func writeString(w reply.Writer, s string) {
	if strings.ContainsAny(s, "\r\n") {
		w.BulkString(s)
	} else {
		w.Simple(s)
	}
}
