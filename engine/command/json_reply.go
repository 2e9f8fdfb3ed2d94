package command

import (
	"slices"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/document"
)

// maxBufferedJSON is the length up to which the text of a reply is built in memory. A longer one is printed twice: to learn its length, and to send it.
const maxBufferedJSON = 4 << 20

// answerText answers with the JSON text that print writes, unless it is longer than a string may be.
func (s *selection) answerText(l document.Layout, print func(p *document.Printer)) {
	if s.w == reply.Discard {
		return
	}
	resume := s.budget.Unlimit()
	defer resume()
	p := document.Printer{Layout: l, Flush: func([]byte) {}, FlushSize: maxBufferedJSON}
	print(&p)
	switch {
	case !s.budget.Legacy && !s.succeeded(s.budget.Err()):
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

// printAll writes the selected values as a JSON array, at a level.
func (s *selection) printAll(p *document.Printer, level int) {
	p.Byte('[')
	for i, at := range s.places {
		if !p.Next(i == 0, level+1) {
			return
		}
		p.Value(s.values, at, level+1)
	}
	if len(s.places) > 0 {
		p.Line(level)
	}
	p.Byte(']')
}

// print writes the value that an older path selects first, or all values of a JSONPath.
func (s *selection) print(p *document.Printer, old bool, level int) {
	if old {
		p.Value(s.values, s.places[0], level)
	} else {
		s.printAll(p, level)
	}
}

// affordable counts the work of replying with all selected values, of which a path may select each many times. It returns false if it has answered an error.
func (s *selection) affordable() bool {
	if len(s.places) < 2 || s.budget.Legacy {
		return true
	}
	defer s.charge(s.budget.Work)
	for i := range s.places {
		if !s.budget.Spend(document.Size(s.head(i)) / 32) {
			break
		}
	}
	return s.succeeded(s.budget.Err())
}

// replyFormat is the option FORMAT of JSON.GET and JSON.ARRPOP.
type replyFormat int

const (
	formatString  replyFormat = iota // the whole reply is JSON text
	formatStrings                    // each value is JSON text
	formatExpand1                    // numbers, booleans and null have the types of RESP3; other values are JSON text
	formatExpand                     // all values have the types of RESP3
)

var replyFormats = []string{"STRING", "STRINGS", "EXPAND1", "EXPAND"}

// replyFormatArg reads a format other than the one that the command lacks. Otherwise it answers the error and returns false.
func replyFormatArg(arg []byte, lacking replyFormat, w reply.Writer) (replyFormat, bool) {
	format := replyFormat(slices.IndexFunc(replyFormats, func(name string) bool { return isWord(arg, name) }))
	if format < 0 || format == lacking {
		w.Error("ERR wrong reply format")
		return 0, false
	}
	return format, true
}

// writeValue answers with one value in a format.
func (s *selection) writeValue(t *document.Tree, at int, format replyFormat, l document.Layout) {
	head := t.Head(at)
	switch kind := document.KindOf(head); {
	case format < formatExpand1 || format == formatExpand1 && kind >= document.String:
		s.answerText(l, func(p *document.Printer) { p.Value(t, at, 0) })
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

func writeJSONString(w reply.Writer, t *document.Tree, at int) {
	if n := document.Len(t.Head(at)); n > maxBufferedJSON {
		reply.BulkParts(w, n, t.Text(at))
		return
	}
	w.Bulk(document.Text(t.Node(at)))
}

// writeResp writes a value in the types of the protocol: an array begins with [, an object with {, and its names and values follow by turns.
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

// writeNumber writes a number or null.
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
