package coordinator

import (
	"cmp"

	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/resp"
)

// infoField is a name in the reply of FT.INFO, and its value: an int64, a float64, a string, a []infoField, or a
// function that writes the value.
type infoField struct {
	name  string
	value any
}

// writeInfo writes the reply of FT.INFO. Statistics of Redis that have no meaning here are 0.
//
// node-redis 4 reads the fields up to stopwords_list by position, so they are those of RediSearch 2.4, in its order.
// New fields must follow them.
func writeInfo(w *resp.Writer, def *schema.Definition, x *replica.Info, cursors cursorCounts) {
	indexing := int64(0)
	if x.Built < 1 || x.Lags {
		indexing = 1
	}
	fields := []infoField{
		{"index_name", def.Name},
		{"index_options", func() { w.Array(0) }},
		{"index_definition", func() { def.WriteDefinition(w) }},
		{"attributes", func() { def.WriteAttributes(w) }},
		{"num_docs", x.Docs},
		{"max_doc_id", x.Docs},
		{"num_terms", int64(0)},
		{"num_records", x.Postings},
		{"inverted_sz_mb", 0.0},
		{"vector_index_sz_mb", 0.0},
		{"total_inverted_index_blocks", int64(0)},
		{"offset_vectors_sz_mb", 0.0},
		{"doc_table_size_mb", 0.0},
		{"sortable_values_size_mb", 0.0},
		{"key_table_size_mb", 0.0},
		{"records_per_doc_avg", float64(x.Postings) / float64(max(x.Docs, 1))},
		{"bytes_per_record_avg", 0.0},
		{"offsets_per_term_avg", 0.0},
		{"offset_bits_per_record_avg", 0.0},
		{"hash_indexing_failures", x.Failures},
		{"indexing", indexing},
		{"percent_indexed", x.Built},
		{"gc_stats", zeroFields("bytes_collected", "total_ms_run", "total_cycles", "average_cycle_time_ms", "last_run_time_ms",
			"gc_numeric_trees_missed", "gc_blocks_denied")},
		{"cursor_stats", []infoField{
			{"global_idle", cursors.idle}, {"global_total", cursors.all}, {"index_capacity", int64(MaxCursors)}, {"index_total", cursors.ofIndex},
		}},
	}
	if def.CustomStopWords != nil {
		fields = append(fields, infoField{"stopwords_list", func() {
			w.Array(len(def.CustomStopWords))
			for _, word := range def.CustomStopWords {
				w.BulkString(word)
			}
		}})
	}
	writeInfoFields(w, append(fields, []infoField{
		{"Index Errors", []infoField{
			{"indexing failures", x.Failures},
			{"last indexing error", cmp.Or(x.LastError, "N/A")},
			{"last indexing error key", cmp.Or(x.LastErrorKey, "N/A")},
		}},
		{"total_index_memory_sz_mb", float64(x.HeapBytes) / (1 << 20)},
		{"total_indexing_time", 0.0},
		{"number_of_uses", int64(0)},
		{"cleaning", int64(0)},
		{"larder_memory_bytes", x.HeapBytes},
		{"larder_disk_bytes", x.DiskBytes},
	}...))
}

func zeroFields(names ...string) []infoField {
	fields := make([]infoField, len(names))
	for i, name := range names {
		fields[i] = infoField{name, 0.0}
	}
	return fields
}

func writeInfoFields(w *resp.Writer, fields []infoField) {
	w.Map(len(fields))
	for _, f := range fields {
		w.Simple(f.name)
		switch value := f.value.(type) {
		case int64:
			w.Int(value)
		case float64:
			w.Double(value)
		case string:
			w.BulkString(value)
		case []infoField:
			writeInfoFields(w, value)
		case func():
			value()
		}
	}
}
