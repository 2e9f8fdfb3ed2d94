package command

import (
	"slices"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/document"
)

// maxBufferedJSON is the maximum length of a reply text that is built in memory. A longer text is printed twice: once
// to measure it, and once to send it.
const maxBufferedJSON = 4 << 20

// replyText replies with the JSON text that print produces, or with an error if the text exceeds the maximum string
// length. print may be called twice.
func (s *jsonSelection) replyText(l document.Layout, print func(p *document.Printer)) {
	if s.w == reply.Discard {
		return
	}
	resume := s.budget.Unlimit()
	defer resume()
	p := document.Printer{Layout: l, Flush: func([]byte) {}, FlushSize: maxBufferedJSON}
	print(&p)
	switch {
	case !s.budget.Legacy && !s.check(s.budget.Err()):
	case p.Len() > document.MostText:
		s.w.Error("ERR the reply would be too long")
	case p.Len() == len(p.Text):
		s.w.Bulk(p.Text)
	default:
		reply.BulkParts(s.w, p.Len(), func(yield func([]byte) bool) {
			more := true
			p = document.Printer{Layout: l, Text: p.Text[:0], Flush: func(part []byte) { more = more && yield(part) }, FlushSize: 64 << 10}
			print(&p)
			p.Flush(p.Text)
		})
	}
}

// printAll prints the selected values as a JSON array at the given indentation level.
func (s *jsonSelection) printAll(p *document.Printer, level int) {
	p.Byte('[')
	for i, at := range s.offsets {
		if !p.Next(i == 0, level+1) {
			return
		}
		p.Value(s.values, at, level+1)
	}
	if len(s.offsets) > 0 {
		p.Line(level)
	}
	p.Byte(']')
}

// print prints the first selected value if legacy is set, and otherwise an array of all selected values.
func (s *jsonSelection) print(p *document.Printer, legacy bool, level int) {
	if legacy {
		p.Value(s.values, s.offsets[0], level)
	} else {
		s.printAll(p, level)
	}
}

// chargeReply charges the budget for replying with all selected values, because a path may select the same value many
// times. If the budget is exceeded, it writes the error and returns false.
func (s *jsonSelection) chargeReply() bool {
	if len(s.offsets) < 2 || s.budget.Legacy {
		return true
	}
	defer s.charge(s.budget.Work)
	for i := range s.offsets {
		if !s.budget.Spend(document.Size(s.head(i)) / 32) {
			break
		}
	}
	return s.check(s.budget.Err())
}

// replyFormat is the FORMAT option of JSON.GET and JSON.ARRPOP.
type replyFormat int

const (
	formatString  replyFormat = iota // the whole reply is JSON text
	formatStrings                    // each value is JSON text
	formatExpand1                    // numbers, booleans and null use RESP3 types; other values are JSON text
	formatExpand                     // all values use RESP3 types
)

var replyFormats = []string{"STRING", "STRINGS", "EXPAND1", "EXPAND"}

// replyFormatArg parses a FORMAT value other than unsupported. On failure it writes the error and returns false.
func replyFormatArg(arg []byte, unsupported replyFormat, w reply.Writer) (replyFormat, bool) {
	format := replyFormat(slices.IndexFunc(replyFormats, func(name string) bool { return isWord(arg, name) }))
	if format < 0 || format == unsupported {
		w.Error("ERR wrong reply format")
		return 0, false
	}
	return format, true
}

// writeValue writes the value at offset at of t in the given format.
func (s *jsonSelection) writeValue(t *document.Tree, at int, format replyFormat, l document.Layout) {
	head := t.Head(at)
	switch kind := document.KindOf(head); {
	case format < formatExpand1 || format == formatExpand1 && kind >= document.String:
		s.replyText(l, func(p *document.Printer) { p.Value(t, at, 0) })
	case kind == document.False || kind == document.True:
		s.w.Bool(kind == document.True)
	case kind == document.String:
		writeJSONString(s.w, t, at)
	case kind == document.Array:
		s.w.Array(document.Len(head))
		t.Each(at, func(_ []byte, value int) { s.writeValue(t, value, format, l) })
	case kind == document.Object:
		s.w.Map(document.Len(head))
		t.Each(at, func(name []byte, value int) {
			s.w.Bulk(name)
			s.writeValue(t, value, format, l)
		})
	default:
		writeNumber(s.w, head)
	}
}

// writeJSONString writes the string at offset at of t as a bulk string. A long string is streamed.
func writeJSONString(w reply.Writer, t *document.Tree, at int) {
	if n := document.Len(t.Head(at)); n > maxBufferedJSON {
		reply.BulkParts(w, n, t.Text(at))
		return
	}
	w.Bulk(document.Text(t.Node(at)))
}

// writeResp writes a value in the format of JSON.RESP. An array becomes "[" followed by its elements, and an object
// becomes "{" followed by alternating names and values.
func writeResp(w reply.Writer, t *document.Tree, at int) {
	switch head := t.Head(at); document.KindOf(head) {
	case document.False, document.True:
		w.Simple(string(document.AppendText(nil, head)))
	case document.Large:
		w.Bulk(document.AppendText(nil, head))
	case document.String:
		writeJSONString(w, t, at)
	case document.Array:
		w.Array(1 + document.Len(head))
		w.Simple("[")
		t.Each(at, func(_ []byte, value int) { writeResp(w, t, value) })
	case document.Object:
		w.Array(1 + 2*document.Len(head))
		w.Simple("{")
		t.Each(at, func(name []byte, value int) {
			w.Bulk(name)
			writeResp(w, t, value)
		})
	default:
		writeNumber(w, head)
	}
}

// writeNumber writes an encoded number or null.
func writeNumber(w reply.Writer, node []byte) {
	switch document.KindOf(node) {
	case document.Null:
		w.Null()
	case document.Integer:
		w.Int(document.Int(node))
	default:
		w.Double(document.Float(node))
	}
}
