package coordinator

import (
	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/server/resp"
)

// rowBuffer collects the encoded rows of a reply, whose header needs their number. Large replies go to the spool. The
// owner must call Reset.
type rowBuffer struct {
	resp.Writer
	rows int
}

func newRowBuffer(w *resp.Writer) *rowBuffer {
	return &rowBuffer{Writer: resp.Writer{RESP3: w.RESP3, Spool: w.Spool}}
}

func (w *rowBuffer) writeRow(row aggregate.Row) {
	w.Map(len(row))
	for i := range row {
		w.BulkString(row[i].Name)
		w.writeValue(&row[i].Value)
	}
}

func (w *rowBuffer) writeValue(v *aggregate.Value) {
	switch v.Kind {
	case aggregate.Null:
		w.Null()
	case aggregate.Array:
		w.Array(len(v.Items))
		for i := range v.Items {
			w.writeValue(&v.Items[i])
		}
	default:
		w.BulkString(v.String())
	}
}

// writeTo writes the results of FT.SEARCH or FT.AGGREGATE. In RESP2, each row consists of the given number of elements.
func (w *rowBuffer) writeTo(out *resp.Writer, total, elements int) {
	if !out.RESP3 {
		out.Array(1 + w.rows*elements)
		out.Int(int64(total))
		out.Append(w.Output())
		return
	}
	out.Map(5)
	out.Simple("attributes")
	out.Array(0)
	out.Simple("format")
	out.Simple("STRING")
	out.Simple("results")
	out.Array(w.rows)
	out.Append(w.Output())
	out.Simple("total_results")
	out.Int(int64(total))
	out.Simple("warning")
	out.Array(0)
}
