package command

import (
	"math"
	"math/big"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// operation is what JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY calculate.
type operation struct {
	whole  func(a, b int64) (int64, bool)
	wide   func(result, a, b *big.Int) *big.Int // for integers from 2^63; nil: they are floating point numbers
	parts  func(a, b float64) float64
	effort int // for each number, in bytes of a string
	most   int // numbers that one command may change; 0: any
}

var (
	plus  = operation{whole: value.AddInts, wide: (*big.Int).Add, parts: func(a, b float64) float64 { return a + b }}
	times = operation{whole: value.MultiplyInts, wide: (*big.Int).Mul, parts: func(a, b float64) float64 { return a * b }}
	power = operation{whole: value.PowInts, parts: value.Pow, effort: 512, most: 250_000}
)

const (
	numericOverflow = "ERR numeric overflow"
	// numberSize is the size of a number in a document.
	numberSize = 9
)

// appendResult appends the result, or returns an error. Below exactModules, a sum or product that overflows is a floating point number.
func (o operation) appendResult(dst, a, b []byte, level uint8) (_ []byte, wrong string) {
	switch {
	case document.KindOf(a) == document.Integer && document.KindOf(b) == document.Integer:
		if n, ok := o.whole(document.Int(a), document.Int(b)); ok {
			return document.AppendInt(dst, n), ""
		}
		if o.wide == nil || level >= exactModules {
			return nil, numericOverflow
		}
	case document.IsInteger(a) && document.IsInteger(b) && o.wide != nil && level >= exactModules:
		n := document.BigInt(a)
		dst, ok := document.AppendBigInt(dst, o.wide(n, n, document.BigInt(b)))
		if !ok {
			return nil, numericOverflow
		}
		return dst, ""
	}
	f := o.parts(document.Float(a), document.Float(b))
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return nil, "ERR result is not a number"
	}
	return document.AppendFloat(dst, f), ""
}

// jsonNumber makes the three commands. They answer a JSONPath with a JSON text in RESP2, and with numbers in RESP3.
func jsonNumber(o operation) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		by, ok := parseJSON(nil, args[3], w)
		if !ok {
			return
		}
		if !document.IsNumeric(by) {
			w.Error("ERR expected value at line 1 column 1")
			return
		}
		s, ok := choose(tx, args[1], args[2], w)
		if !ok {
			return
		}
		if s.doc == nil {
			w.Error(noDocument)
			return
		}
		places := s.fitting(document.IsNumeric)
		if o.most > 0 && len(places) > o.most {
			w.Error("ERR " + document.ErrWork.Error())
			return
		}
		if !s.budget.Hold(numberSize * len(places)) {
			s.succeeded(s.budget.Err())
			return
		}
		results := make([]byte, 0, numberSize*len(places))
		tx.StriveMore(len(places) * o.effort)
		for _, at := range places {
			var wrong string
			if results, wrong = o.appendResult(results, s.doc.Head(at), by, tx.Level()); wrong != "" {
				w.Error(wrong)
				return
			}
		}
		switch {
		case len(places) > 0:
			op := document.Rewriting(func(dst []byte, i int, _ []byte) []byte { return append(dst, results[i*numberSize:][:numberSize]...) })
			s.apply(places, op, func() { s.answerNumbers(places, results) })
		case s.path.Old && !reply.Is3(w):
			s.missing("does not contains a number")
		default:
			s.answerNumbers(nil, nil)
		}
	}
}

// answerNumbers answers with the results, one for each of the sorted places, and with null for the other selected values.
func (s *selection) answerNumbers(places []int, results []byte) {
	null := document.AppendNull(nil)
	result := func(at int) []byte {
		if i, ok := slices.BinarySearch(places, at); ok {
			return results[i*numberSize:]
		}
		return null
	}
	switch {
	case reply.Is3(s.w):
		s.w.Array(len(s.places))
		for _, at := range s.places {
			writeNumber(s.w, result(at))
		}
	case s.path.Old:
		s.w.Bulk(document.AppendText(nil, results[len(results)-numberSize:]))
	default:
		s.answerText(document.Layout{}, func(p *document.Printer) {
			p.Byte('[')
			for i, at := range s.places {
				p.Next(i == 0, 0)
				p.Text = document.AppendText(p.Text, result(at))
			}
			p.Byte(']')
		})
	}
}
