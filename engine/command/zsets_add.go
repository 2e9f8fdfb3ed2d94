package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// zAddOptions are the options of ZADD. GEOADD uses a subset.
type zAddOptions struct {
	nx, xx bool // only add new members; only update existing ones
	gt, lt bool // only raise, or only lower, the score of an existing member
	ch     bool // also count changed scores in the reply
	incr   bool // the score is an increment
}

// parseZAddOptions parses the leading options in args, and returns them with the remaining arguments.
func parseZAddOptions(args [][]byte) (o zAddOptions, pairs [][]byte) {
	for ; len(args) > 0; args = args[1:] {
		switch arg := args[0]; {
		case isWord(arg, "NX"):
			o.nx = true
		case isWord(arg, "XX"):
			o.xx = true
		case isWord(arg, "GT"):
			o.gt = true
		case isWord(arg, "LT"):
			o.lt = true
		case isWord(arg, "CH"):
			o.ch = true
		case isWord(arg, "INCR"):
			o.incr = true
		default:
			return o, args
		}
	}
	return o, nil
}

// validate returns the error for incompatible options or an invalid number of score and member arguments, or "".
func (o zAddOptions) validate(args int) string {
	switch {
	case args == 0 || args%2 != 0:
		return reply.Syntax
	case o.nx && o.xx:
		return "ERR XX and NX options at the same time are not compatible"
	case o.gt && o.nx, o.lt && o.nx, o.gt && o.lt:
		return "ERR GT, LT, and/or NX options at the same time are not compatible"
	case o.incr && args > 2:
		return "ERR INCR option supports a single increment-element pair"
	}
	return ""
}

func zAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, pairs := parseZAddOptions(args[2:])
	if errMsg := o.validate(len(pairs)); errMsg != "" {
		w.Error(errMsg)
		return
	}
	var few [8]float64 // avoids an allocation for most calls
	scores := few[:0]
	for i := 0; i < len(pairs); i += 2 {
		score, ok := scoreArg(w, pairs[i])
		if !ok {
			return
		}
		scores = append(scores, score)
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	if o.incr {
		incrementScore(z, pairs[1], scores[0], o, w)
		tx.TellChange(args[1], eventZIncr)
		return
	}
	var added, changed int64
	for i, score := range scores {
		isNew, isChanged := o.put(z, pairs[2*i+1], score)
		if isNew {
			added++
		}
		if isChanged {
			changed++
		}
	}
	tx.TellChange(args[1], eventZAdd)
	tx.CountChanges(int(added + changed))
	if o.ch {
		added += changed
	}
	w.Int(added)
}

// put sets the score of m, if the options allow it, and reports whether m was added or its score changed. Without
// options, changed may be false even though the score changed.
func (o zAddOptions) put(z *collection.ZSet, m []byte, score float64) (added, changed bool) {
	if o == (zAddOptions{}) && score != 0 { // fast path without reading the old score; excludes 0, because -0 must not replace 0
		return setScore(z, m, score), false
	}
	old, found := z.Score(m)
	switch {
	case !found && !o.xx:
		return setScore(z, m, score), false
	case found && o.allows(old, score) && score != old:
		setScore(z, m, score)
		return false, true
	}
	return false, false
}

// allows reports whether NX, GT and LT allow an existing member's score to change from old to score.
func (o zAddOptions) allows(old, score float64) bool {
	return !o.nx && !(o.gt && score <= old) && !(o.lt && score >= old)
}

// incrementScore adds by to the score of m and replies with the new score, or with null if the options prevent the
// change.
func incrementScore(z *collection.ZSet, m []byte, by float64, o zAddOptions, w reply.Writer) {
	old, found := z.Score(m)
	if found && o.nx || !found && o.xx {
		w.Null()
		return
	}
	score := by
	if found {
		score += old
	}
	switch {
	case math.IsNaN(score):
		w.Error("ERR resulting score is not a number (NaN)")
		return
	case found && !o.allows(old, score):
		w.Null()
		return
	case !found || score != old:
		setScore(z, m, score)
	}
	w.Double(score)
}

// setScore sets the score of m and reports whether m is new. In a small sorted set, -0 becomes 0, because Redis stores
// whole scores as integers there.
func setScore(z *collection.ZSet, m []byte, score float64) (added bool) {
	added = z.Set(m, score)
	if score == 0 && math.Signbit(score) && !z.Large() {
		z.Set(m, 0)
	}
	return added
}

func zIncrBy(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	// Redis parses ZINCRBY like ZADD, so an increment that spells an option is taken as one, which leaves no
	// score-member pair.
	if o, pairs := parseZAddOptions(args[2:]); len(pairs) != 2 {
		w.Error(o.validate(len(pairs)))
		return
	}
	by, ok := scoreArg(w, args[2])
	if !ok {
		return
	}
	if z, ok := openZSet(tx, args[1], w); ok {
		incrementScore(z, args[3], by, zAddOptions{}, w)
	}
}

// scoreArg parses a floating-point score. On failure it writes the error and returns false.
func scoreArg(w reply.Writer, arg []byte) (float64, bool) {
	score, ok := value.ParseDouble(arg)
	if !ok {
		w.Error(reply.NotFloat)
	}
	return score, ok
}
