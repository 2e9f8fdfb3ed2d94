package command

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// zScan implements ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES].
func zScan(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	cursor, ok := cursorArg(args[2])
	if !ok {
		w.Error(errInvalidCursor)
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	found := reply.NewList(w)
	defer found.Close()
	if z.Len() == 0 { // Redis does not validate the options for a missing key
		replyScan(tx, &found, 0, w)
		return
	}
	o, ok := parseScanOptions(tx, w, args[3:], scanZSet)
	if !ok {
		return
	}
	var digits [32]byte
	large := z.Large()
	match := newGlobMatcher(tx, o.pattern)
	next := match.scan(cursor, o.count, func(cursor uint64, count int) uint64 {
		return z.Scan(cursor, count, func(m []byte, score float64) {
			if !match.matches(m) {
				return
			}
			found.Add(m)
			if !o.noValues {
				found.Add(appendScanScore(digits[:0], score, large, tx.Level()))
			}
		})
	})
	if !match.replyIfFailed(w) {
		replyScan(tx, &found, next, w)
	}
}

// appendScanScore appends a score as ZSCAN formats it in both RESP2 and RESP3. The default is 17 significant digits
// without trailing zeros. For a small sorted set, Redis 7.2 uses the shortest form, which applies from levelShortScores
// on; before that, whole scores are printed as integers with all their digits.
func appendScanScore(b []byte, score float64, large bool, level uint8) []byte {
	const maxExactInteger = 1 << 62
	switch {
	case !large && level >= levelShortScores:
		return reply.AppendDouble(b, score)
	case math.IsInf(score, 1):
		return append(b, "inf"...)
	case math.IsInf(score, -1):
		return append(b, "-inf"...)
	case !large && score == math.Trunc(score) && math.Abs(score) <= maxExactInteger:
		return strconv.AppendInt(b, int64(score), 10)
	}
	return strconv.AppendFloat(b, score, 'g', 17, 64)
}
