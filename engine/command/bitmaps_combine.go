package command

import (
	"bytes"
	"fmt"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// bitOpNames maps each BITOP operation to its keyword.
var bitOpNames = [...]string{
	value.BitAnd: "AND", value.BitOr: "OR", value.BitXor: "XOR", value.BitNot: "NOT",
	value.BitDiff: "DIFF", value.BitDiff1: "DIFF1", value.BitAndOr: "ANDOR", value.BitOne: "ONE",
}

// maxBitOpBytes limits the total length of the distinct sources of BITOP.
const maxBitOpBytes = 16 << 30

// bitSource is a source key of BITOP, with the length of its string in bytes.
type bitSource struct {
	key  []byte
	size int
}

// bitOp implements BITOP. A short result is computed in memory, and a long one by storeLongBitOp.
func bitOp(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	at := slices.IndexFunc(bitOpNames[:], func(name string) bool { return isWord(args[1], name) })
	op := value.BitOp(max(at, 0))
	if at < 0 || op >= value.BitDiff && tx.Level() < levelMoreBitOps {
		w.Error(reply.Syntax)
		return
	}
	if op == value.BitNot && len(args) != 4 {
		w.Error("ERR BITOP NOT must be called with a single source key.")
		return
	}
	if op >= value.BitDiff && op < value.BitOne && len(args) < 5 {
		w.Error("ERR BITOP " + bitOpNames[op] + " must be called with at least two source keys.")
		return
	}
	var sources []bitSource
	fold, size, total := bitFolds.Get().(*value.BitFold), 0, 0
	defer func() {
		if fold.Reset(); size <= collection.LargeString {
			bitFolds.Put(fold)
		}
	}()
	fold.Op = op
	repeats := bitOpRepeats(tx, op, args[3:])
	for i, key := range args[3:] {
		if first := i == 0 && op >= value.BitDiff && op < value.BitOne; !first && repeats.skip(tx, key) {
			continue
		}
		t, ok := lookupForScan(tx, key, w)
		if !ok {
			return
		}
		n := t.size()
		sources, size, total = append(sources, bitSource{key, n}), max(size, n), total+n
		if size <= collection.LargeString || mustLoadWhole(tx) {
			if t.long != nil {
				t.whole = t.long.Part(0, n)
			}
			fold.Add(t.whole) // consume it now: the next lookup may delete an expired key
		}
		tx.Recycle()
	}
	exists := false
	switch {
	case size == 0:
		exists = tx.Delete(tx.DB(), args[2])
	case size <= collection.LargeString || mustLoadWhole(tx):
		tx.Put(tx.DB(), args[2], keyspace.Entry{Kind: value.String, Enc: value.Raw, Value: fold.Result()})
	case total > maxBitOpBytes && enforcesLimits(tx):
		w.Error(fmt.Sprintf("ERR the sources of BITOP may have %d GB together: combine them in several steps", maxBitOpBytes>>30))
		return
	default:
		storeLongBitOp(tx, op, args[2], sources, size)
	}
	emitStoreEvent(tx, args[2], eventSet, size > 0, exists)
	w.Int(int64(size))
}

// bitFolds saves BITOP the page faults of a new buffer, which take a third of its time.
var bitFolds = sync.Pool{New: func() any { return new(value.BitFold) }}

// bitOpRepeats returns how often op has to read each of its source keys, which may contain duplicates.
func bitOpRepeats(tx *keyspace.Tx, op value.BitOp, keys [][]byte) readsLeft {
	switch op {
	case value.BitXor:
		return readByParity(tx, keys)
	case value.BitOne:
		return readTwice(tx, keys)
	case value.BitDiff, value.BitDiff1, value.BitAndOr:
		return readOnce(tx, keys[1:])
	}
	return readOnce(tx, keys)
}

// storeLongBitOp computes and stores a result of size bytes, piece by piece. Each piece depends only on the same piece
// of the sources, so the destination may also be a source.
func storeLongBitOp(tx *keyspace.Tx, op value.BitOp, destination []byte, sources []bitSource, size int) {
	db := tx.DB()
	inPlace := slices.ContainsFunc(sources, func(s bitSource) bool { return s.size > 0 && bytes.Equal(s.key, destination) })
	if inPlace {
		tx.Rewrite(db, destination)
		tx.SetExpire(db, destination, 0)
	} else {
		tx.Put(db, destination, keyspace.Entry{Kind: value.String, Enc: value.Raw})
	}
	tx.LengthenNew(db, destination).Write(size, nil)
	// Scripts are charged for the pieces that exist, so entries below levelBoundedValues also write all-zero pieces, as
	// Put does.
	sparse := tx.Level() >= levelBoundedValues
	var zeros [collection.PieceSize]byte
	fold := value.BitFold{Op: op}
	for at := 0; at < size; at += collection.PieceSize {
		n := min(size-at, collection.PieceSize)
		sources = dropExhaustedSources(sources, at)
		fold.Reset()
		for i, s := range sources {
			var piece []byte
			if s.size > at {
				piece = sourcePiece(tx, s.key, at)
			}
			if i == 0 && len(piece) < n { // the first operand determines the length of the result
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

// sourcePiece returns the piece at offset at of the string stored at key. See stringView.piece.
func sourcePiece(tx *keyspace.Tx, key []byte, at int) []byte {
	e, _ := tx.GetPart(tx.DB(), key)
	t := stringView{whole: e.Value}
	if e.Long() {
		t.long = tx.LongString(tx.DB(), key)
		t.size()
	}
	return t.piece(at)
}

// dropExhaustedSources removes the sources that end at or before offset at. It keeps the first source, and one of the
// others that have ended, which stands for all of them because they contribute only zeros.
func dropExhaustedSources(sources []bitSource, at int) []bitSource {
	hasEnded := false
	rest := slices.DeleteFunc(sources[1:], func(s bitSource) bool {
		drop := s.size <= at && hasEnded
		hasEnded = hasEnded || s.size <= at
		return drop
	})
	return sources[:1+len(rest)]
}
