package command

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

func zScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(invalidCursor)
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	if z.Len() == 0 { // Redis does not look at the options then
		replyScan(&found, 0, w)
		return
	}
	o, ok := parseScanOptions(tx, w, args[3:], ofScored)
	if !ok {
		return
	}
	var digits [32]byte
	large := z.Large()
	match := newMatching(tx, o.pattern)
	next := match.walk(cursor, o.count, func(cursor uint64, count int) uint64 {
		return z.Scan(cursor, count, func(m []byte, score float64) {
			if !match.has(m) {
				return
			}
			found.Add(m)
			if !o.noValues {
				found.Add(appendScore(digits[:0], score, large, tx.Level()))
			}
		})
	})
	if !match.fails(w) {
		replyScan(&found, next, w)
	}
}

// appendScore appends a score as ZSCAN writes it, in whichever version of the protocol: with 17 significant digits,
// trailing zeros removed. In a small sorted set Redis keeps whole scores as integers, and they show all their digits. Since 7.2 it keeps others
// with the fewest digits there.
func appendScore(b []byte, score float64, large bool, level uint8) []byte {
	const mostInteger = 1 << 62
	switch {
	case !large && level >= shortScores:
		return reply.AppendDouble(b, score)
	case math.IsInf(score, 1):
		return append(b, "inf"...)
	case math.IsInf(score, -1):
		return append(b, "-inf"...)
	case !large && score == math.Trunc(score) && math.Abs(score) <= mostInteger:
		return strconv.AppendInt(b, int64(score), 10)
	}
	return strconv.AppendFloat(b, score, 'g', 17, 64)
}
