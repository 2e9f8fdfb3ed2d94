package command

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// bitOps are the names of BITOP's operations.
var bitOps = [...]string{
	value.BitAnd: "AND", value.BitOr: "OR", value.BitXor: "XOR", value.BitNot: "NOT",
	value.BitDiff: "DIFF", value.BitDiff1: "DIFF1", value.BitAndOr: "ANDOR", value.BitOne: "ONE",
}

// maxBitOpBytes limits the total length of the different sources of BITOP.
const maxBitOpBytes = 16 << 30

// bitSource is a source of BITOP.
type bitSource struct {
	key  []byte
	size int
}

func bitOp(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	at := slices.IndexFunc(bitOps[:], func(name string) bool { return isWord(args[1], name) })
	op := value.BitOp(max(at, 0))
	if at < 0 || op >= value.BitDiff && tx.Level() < moreBitOps {
		w.Error(reply.Syntax)
		return
	}
	if op == value.BitNot && len(args) != 4 {
		w.Error("ERR BITOP NOT must be called with a single source key.")
		return
	}
	if op >= value.BitDiff && op < value.BitOne && len(args) < 5 {
		w.Error("ERR BITOP " + bitOps[op] + " must be called with at least two source keys.")
		return
	}
	var sources []bitSource
	fold, size, total := value.BitFold{Op: op}, 0, 0
	again := bitOpRepeats(tx, op, args[3:])
	for i, key := range args[3:] {
		if first := i == 0 && op >= value.BitDiff && op < value.BitOne; !first && again.skips(tx, key) {
			continue
		}
		t, ok := lookupToScan(tx, key, w)
		if !ok {
			return
		}
		n := t.size()
		sources, size, total = append(sources, bitSource{key, n}), max(size, n), total+n
		if t.long == nil && (size <= collection.LargeString || joinsForScript(tx)) {
			fold.Add(t.whole) // at once: looking the next key up may delete one that is due
		}
		tx.Recycle()
	}
	there := false
	switch {
	case size == 0:
		there = tx.Delete(tx.DB(), args[2])
	case size <= collection.LargeString || joinsForScript(tx):
		tx.Put(tx.DB(), args[2], keyspace.Entry{Kind: value.String, Enc: value.Raw, Value: fold.Result()})
	case total > maxBitOpBytes && enforcesLimits(tx):
		w.Error(fmt.Sprintf("ERR the sources of BITOP may have %d GB together: combine them in several steps", maxBitOpBytes>>30))
		return
	default:
		combineLong(tx, op, args[2], sources, size)
	}
	tellStored(tx, args[2], eventSet, size > 0, there)
	w.Int(int64(size))
}

func bitOpRepeats(tx *keyspace.Tx, op value.BitOp, keys [][]byte) repeats {
	switch op {
	case value.BitXor:
		return undoingRepeatsOf(tx, keys)
	case value.BitOne:
		return twiceOf(tx, keys)
	case value.BitDiff, value.BitDiff1, value.BitAndOr:
		return repeatsOf(tx, keys[1:])
	}
	return repeatsOf(tx, keys)
}

// combineLong stores a result that is a long string, piece by piece. A piece of the result depends only on the same piece of the sources, so the
// destination may be one of them.
func combineLong(tx *keyspace.Tx, op value.BitOp, destination []byte, sources []bitSource, size int) {
	db := tx.DB()
	inPlace := slices.ContainsFunc(sources, func(s bitSource) bool { return s.size > 0 && bytes.Equal(s.key, destination) })
	if inPlace {
		tx.Rewrite(db, destination)
		tx.SetExpire(db, destination, 0)
	} else {
		tx.Put(db, destination, keyspace.Entry{Kind: value.String, Enc: value.Raw})
	}
	tx.LengthenNew(db, destination).Write(size, nil)
	// Scripts are charged for the pieces that exist, so entries below boundedValues write them all, as Put does.
	sparse := tx.Level() >= boundedValues
	var zeros [collection.PieceSize]byte
	fold := value.BitFold{Op: op}
	for at := 0; at < size; at += collection.PieceSize {
		n := min(size-at, collection.PieceSize)
		sources = dropEnded(sources, at)
		fold.Reset()
		for i, s := range sources {
			var piece []byte
			if s.size > at {
				piece = sourcePiece(tx, s.key, at)
			}
			if i == 0 && len(piece) < n { // the first one sets the length
				piece = slices.Concat(piece, zeros[:n-len(piece)])
			}
			fold.Add(piece)
			tx.Recycle()
		}
		result := fold.Result()
		if sparse && bytes.Equal(result, zeros[:n]) && len(sourcePiece(tx, destination, at)) == 0 {
			continue
		}
		tx.StriveToWrite(n)
		tx.LongString(db, destination).Write(at, result)
	}
}

// sourcePiece is text.piece for the string under a key.
func sourcePiece(tx *keyspace.Tx, key []byte, at int) []byte {
	e, _ := tx.GetPart(tx.DB(), key)
	t := text{whole: e.Value}
	if e.Long() {
		t.long = tx.LongString(tx.DB(), key)
		t.size()
	}
	return t.piece(at)
}

// dropEnded removes the sources that end before an offset, except for the first source and one other: they all are zeros from there on.
func dropEnded(sources []bitSource, at int) []bitSource {
	hasEnded := false
	rest := slices.DeleteFunc(sources[1:], func(s bitSource) bool {
		drop := s.size <= at && hasEnded
		hasEnded = hasEnded || s.size <= at
		return drop
	})
	return sources[:1+len(rest)]
}
