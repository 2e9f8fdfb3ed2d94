package command

import (
	"bytes"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// stringCompareCommands compute the digest of a string, or delete a key depending on its value.
var stringCompareCommands = []Command{
	{
		Name: "DELEX", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: delEx, Traits: FreesSpace,
		Group: "string", Since: "8.4.0", Summary: "Deletes a key, optionally only if its value or digest meets a condition.",
		Syntax: "key [condition{IFEQ ifeq-value|IFNE ifne-value|IFDEQ ifdeq-digest:integer|IFDNE ifdne-digest:integer}]", Complexity: "O(N)",
	},
	{
		Name: "DELIFEQ", Arity: 3, Flags: Write, Keys: oneKey(RM | Access | Delete), Do: delIfEq, Traits: FreesSpace,
		Group: "string", Since: "9.0.0", Summary: "Deletes a key if its value equals a given string.",
		Syntax: "key value", Complexity: "O(N)",
	},
	{
		Name: "DIGEST", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: digest,
		Group: "string", Since: "8.4.0", Summary: "Returns the XXH3 hash of a string as 16 hexadecimal digits.",
		Syntax: "key", Complexity: "O(N)",
	},
}

// valueCondition is a condition of SET or DELEX on the current string at a key. IFEQ and IFNE compare the string with a
// value, and IFDEQ and IFDNE compare its digest. The zero value is no condition.
type valueCondition struct {
	word    string // IFEQ, IFNE, IFDEQ or IFDNE
	operand []byte // the value or digest to compare with
}

// conditionWords are the keywords of a valueCondition.
var conditionWords = [...]string{"IFEQ", "IFNE", "IFDEQ", "IFDNE"}

// conditionWord returns the keyword in conditionWords that equals arg, ignoring case, or "".
func conditionWord(arg []byte) (word string) {
	if len(arg) < 4 || len(arg) > 5 {
		return ""
	}
	for _, word := range conditionWords {
		if isWord(arg, word) {
			return word
		}
	}
	return ""
}

// hasValueCondition reports whether the options of a SET include a valueCondition.
func hasValueCondition(options [][]byte) bool {
	for _, arg := range options {
		if conditionWord(arg) != "" { // parse to be sure: the word may be the argument of another option
			o, _ := parseSetOptions(options)
			return o.condition.isSet()
		}
	}
	return false
}

// isSet reports whether there is a condition.
func (c *valueCondition) isSet() bool { return c.word != "" }

// isNegated reports whether the condition is IFNE or IFDNE. A missing key satisfies these.
func (c *valueCondition) isNegated() bool { return c.word == "IFNE" || c.word == "IFDNE" }

// digestSize is the length of a digest in hexadecimal digits.
const digestSize = 16

// matches reports whether an existing string satisfies the condition. It returns an error if the digest argument has
// the wrong length. As in Redis, an argument of the right length that is not hexadecimal simply equals no digest.
func (c *valueCondition) matches(t *stringView) (holds bool, errMsg string) {
	if c.word == "IFEQ" || c.word == "IFNE" {
		return t.equals(c.operand) != c.isNegated(), ""
	}
	if len(c.operand) != digestSize {
		return false, "ERR must be exactly 16 hexadecimal characters"
	}
	digest := t.digest()
	return bytes.EqualFold(digest[:], c.operand) != c.isNegated(), ""
}

// equals reports whether the string equals other.
func (t *stringView) equals(other []byte) bool {
	if t.long == nil {
		return bytes.Equal(t.whole, other)
	}
	if t.size() != len(other) {
		return false
	}
	for part := range t.long.Range(0, len(other)) {
		if !bytes.Equal(part, other[:len(part)]) {
			return false
		}
		other = other[len(part):]
	}
	return true
}

// digest returns the 64-bit XXH3 hash of the string in lower-case hexadecimal.
func (t *stringView) digest() (digits [digestSize]byte) {
	var sum uint64
	if t.long == nil {
		sum = xxh3.Hash(t.whole)
	} else {
		h := xxh3.New()
		for part := range t.long.Range(0, t.size()) {
			_, _ = h.Write(part) // hashing never fails
		}
		sum = h.Sum64()
	}
	for i := range digits {
		digits[i] = "0123456789abcdef"[sum>>(60-4*i)&15]
	}
	return digits
}

func digest(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	t, ok := lookupStringView(tx, args[1], w)
	switch {
	case !ok:
	case !t.found:
		w.Null()
	default:
		digits := t.digest()
		w.Bulk(digits[:])
	}
}

// evaluate looks up key and reports whether it satisfies the condition. If the condition is invalid or the key holds
// another type, evaluate writes the error and returns ok false.
func (c *valueCondition) evaluate(tx *keyspace.Tx, key []byte, w reply.Writer) (met, ok bool) {
	t, ok := lookupStringView(tx, key, w)
	if !ok || !t.found {
		return c.isNegated(), ok
	}
	met, errMsg := c.matches(&t)
	if errMsg != "" {
		w.Error(errMsg)
	}
	return met, errMsg == ""
}

// delEx implements DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest].
func delEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) != 2 && len(args) != 4 {
		w.Error("ERR wrong number of arguments for 'delex' command")
		return
	}
	e, found := tx.Get(tx.DB(), args[1])
	if !found || len(args) == 2 {
		deleteIf(tx, args[1], found, w)
		return
	}
	c := valueCondition{conditionWord(args[2]), args[3]}
	switch {
	case e.Kind != value.String:
		w.Error("ERR Key should be of string type if conditions are specified")
		return
	case !c.isSet():
		w.Error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
		return
	}
	if met, ok := c.evaluate(tx, args[1], w); ok {
		deleteIf(tx, args[1], met, w)
	}
}

// delIfEq implements DELIFEQ key value.
func delIfEq(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if t, ok := lookupStringView(tx, args[1], w); ok {
		deleteIf(tx, args[1], t.found && t.equals(args[2]), w)
	}
}

// deleteIf deletes key and replies 1 if met is true, and otherwise replies 0.
func deleteIf(tx *keyspace.Tx, key []byte, met bool, w reply.Writer) {
	if !met {
		w.Int(0)
		return
	}
	tx.Delete(tx.DB(), key)
	tx.Tell(tx.DB(), key, keyspace.Deleted)
	w.Int(1)
}
