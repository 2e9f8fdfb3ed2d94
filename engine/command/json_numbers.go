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

// jsonArithmetic is the operation of JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY.
type jsonArithmetic struct {
	intOp     func(a, b int64) (int64, bool)       // returns false on overflow
	bigOp     func(result, a, b *big.Int) *big.Int // for integers of 2^63 and above; if nil, floatOp handles them
	floatOp   func(a, b float64) float64
	cost      int // script cost per number
	maxValues int // maximum number of values that one command may change; 0 means no limit
}

var (
	jsonAdd      = jsonArithmetic{intOp: value.AddInts, bigOp: (*big.Int).Add, floatOp: func(a, b float64) float64 { return a + b }}
	jsonMultiply = jsonArithmetic{intOp: value.MultiplyInts, bigOp: (*big.Int).Mul, floatOp: func(a, b float64) float64 { return a * b }}
	jsonPower    = jsonArithmetic{intOp: value.PowInts, floatOp: value.Pow, cost: 512, maxValues: 250_000}
)

const (
	errNumericOverflow = "ERR numeric overflow"
	// numberSize is the encoded size of a number in a document, in bytes.
	numberSize = 9
)

// appendResult applies the operation to the encoded numbers a and b and appends the encoded result to dst, or returns
// an error reply. Below levelExactModules, an integer sum or product that overflows becomes a floating-point number.
func (o jsonArithmetic) appendResult(dst, a, b []byte, level uint8) (_ []byte, errMsg string) {
	switch {
	case document.KindOf(a) == document.Integer && document.KindOf(b) == document.Integer:
		if n, ok := o.intOp(document.Int(a), document.Int(b)); ok {
			return document.AppendInt(dst, n), ""
		}
		if o.bigOp == nil || level >= levelExactModules {
			return nil, errNumericOverflow
		}
	case document.IsInteger(a) && document.IsInteger(b) && o.bigOp != nil && level >= levelExactModules:
		n := document.BigInt(a)
		dst, ok := document.AppendBigInt(dst, o.bigOp(n, n, document.BigInt(b)))
		if !ok {
			return nil, errNumericOverflow
		}
		return dst, ""
	}
	f := o.floatOp(document.Float(a), document.Float(b))
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return nil, "ERR result is not a number"
	}
	return document.AppendFloat(dst, f), ""
}

// jsonArithmeticHandler returns the handler that applies o to the numbers at a path. The reply is JSON text in RESP2,
// and an array of numbers in RESP3.
func jsonArithmeticHandler(o jsonArithmetic) Handler {
	return func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		by, ok := parseJSON(nil, args[3], w)
		if !ok {
			return
		}
		if !document.IsNumeric(by) {
			w.Error("ERR expected value at line 1 column 1")
			return
		}
		s, ok := selectPath(tx, args[1], args[2], w)
		if !ok {
			return
		}
		if s.doc == nil {
			w.Error(errNoDocument)
			return
		}
		offsets := s.matchingOffsets(document.IsNumeric)
		if o.maxValues > 0 && len(offsets) > o.maxValues {
			w.Error("ERR " + document.ErrWork.Error())
			return
		}
		if !s.budget.Hold(numberSize * len(offsets)) {
			s.check(s.budget.Err())
			return
		}
		results := make([]byte, 0, numberSize*len(offsets))
		tx.StriveMore(len(offsets) * o.cost)
		for _, at := range offsets {
			var errMsg string
			if results, errMsg = o.appendResult(results, s.doc.Head(at), by, tx.Level()); errMsg != "" {
				w.Error(errMsg)
				return
			}
		}
		switch {
		case len(offsets) > 0:
			op := document.Rewriting(func(dst []byte, i int, _ []byte) []byte { return append(dst, results[i*numberSize:][:numberSize]...) })
			s.apply(offsets, op, func() { s.replyNumbers(offsets, results) })
		case s.path.Old && !reply.Is3(w):
			s.replyPathMissing("does not contains a number")
		default:
			s.replyNumbers(nil, nil)
		}
	}
}

// replyNumbers replies with the new value of each selected number, and null for other selected values. results holds
// one encoded number for each of the sorted offsets.
func (s *jsonSelection) replyNumbers(offsets []int, results []byte) {
	null := document.AppendNull(nil)
	result := func(at int) []byte {
		if i, ok := slices.BinarySearch(offsets, at); ok {
			return results[i*numberSize:]
		}
		return null
	}
	switch {
	case reply.Is3(s.w):
		s.w.Array(len(s.offsets))
		for _, at := range s.offsets {
			writeNumber(s.w, result(at))
		}
	case s.path.Old:
		s.w.Bulk(document.AppendText(nil, results[len(results)-numberSize:]))
	default:
		s.replyText(document.Layout{}, func(p *document.Printer) {
			p.Byte('[')
			for i, at := range s.offsets {
				p.Next(i == 0, 0)
				p.Text = document.AppendText(p.Text, result(at))
			}
			p.Byte(']')
		})
	}
}
