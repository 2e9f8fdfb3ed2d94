package command

import (
	"bytes"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// Feeding predicts that a write makes a key ready for blocked clients, so that they can be served in the same log
// entry.
type Feeding struct {
	DB   int
	Key  []byte     // aliases the write's arguments
	Kind value.Kind // the type that the key will hold; value.None if unknown
	Most int64      // maximum number of elements added
	// Guess is set if the write may add nothing even though it succeeds.
	Guess bool
}

// maxFeedings limits the number of keys reported for one write. Clients blocked on further keys are served after the
// write is applied.
const maxFeedings = 64

// Feedings appends to list the keys that a write may make ready, in the order in which it writes them. The element
// counts are upper bounds.
func Feedings(list []Feeding, cmd *Command, db int, args [][]byte) []Feeding {
	switch cmd.Name {
	case "LPUSH", "RPUSH":
		return addFeeding(list, Feeding{DB: db, Key: args[1], Kind: value.List, Most: int64(len(args) - 2)})
	case "LMOVE", "RPOPLPUSH":
		return addFeeding(list, Feeding{DB: db, Key: args[2], Kind: value.List, Most: 1, Guess: true})
	case "LMOVEM", "ZMOVE", "ZMOVEMEMBER": // further blocked clients are served after the write is applied
		return addFeeding(list, Feeding{DB: db, Key: args[2], Most: 1, Guess: true})
	case "ZADD":
		if zAddHasXX(args) {
			return list
		}
		return addFeeding(list, Feeding{DB: db, Key: args[1], Kind: value.ZSet, Most: int64(len(args)-2) / 2})
	case "DEL", "UNLINK", "DELEX", "DELIFEQ": // releasing a lock unblocks its waiters
		for _, key := range args[1:min(len(args), 1+deletedKeyCount(cmd, args))] {
			list = addFeeding(list, Feeding{DB: db, Key: key, Kind: value.String, Most: 1, Guess: true})
		}
		return list
	case "ZINCRBY":
		return addFeeding(list, Feeding{DB: db, Key: args[1], Kind: value.ZSet, Most: 1})
	}
	switch {
	case cmd == execCommand:
		return feedingsOfExec(list, args)
	case cmd.Flags&RunsScript != 0:
		at, err := cmd.KeyPositions(args, nil)
		if err != nil {
			return list
		}
		for _, i := range at[:min(len(at), maxFeedings)] {
			list = addFeeding(list, Feeding{DB: db, Key: args[i], Most: 1, Guess: true})
		}
	}
	return list
}

// Pushes returns the type of the elements that a write adds to the key args[1], or value.None if it is not a plain push. Unless the
// key has another type, at least the given number of elements is then in it. The caller has checked the arity.
func (c *Command) Pushes(args [][]byte) (kind value.Kind, elements int64) {
	switch c.Name {
	case "LPUSH", "RPUSH":
		return value.List, int64(len(args) - 2)
	case "ZADD":
		if _, isScore := value.ParseDouble(args[2]); isScore && len(args) == 4 {
			return value.ZSet, 1
		}
	case "XADD": // it may fail, or trim its entry
		return value.Stream, 0
	}
	return value.None, 0
}

// deletedKeyCount returns the number of keys that a DEL, UNLINK, DELEX or DELIFEQ names, up to maxFeedings.
func deletedKeyCount(cmd *Command, args [][]byte) int {
	if cmd.Keys[0].Last < 0 { // all arguments are keys
		return min(len(args)-1, maxFeedings)
	}
	return 1
}

// feedingsOfExec implements Feedings for a transaction. If the transaction has a guard, it may abort, so all results
// are guesses.
func feedingsOfExec(list []Feeding, args [][]byte) []Feeding {
	g, _, _, err := OpenExec(args)
	if err != nil { // Apply reports the error
		return list
	}
	_ = EachNested(args, func(c Nested) error {
		if c.Descriptor != nil && c.Descriptor != execCommand && c.Descriptor.Flags&Write != 0 && c.Descriptor.ArityOK(len(c.Args)) {
			markUncertain(list, c)
			list = Feedings(list, c.Descriptor, c.DB, c.Args)
		}
		return nil
	})
	for i := range list {
		list[i].Guess = list[i].Guess || g != Guard{}
	}
	return list
}

// markUncertain sets Guess on the feedings that c, a later write in the same transaction, may undo.
func markUncertain(list []Feeding, c Nested) {
	if len(list) == 0 || c.Descriptor.Has(onlyAdds) {
		return
	}
	at, err := c.Descriptor.KeyPositions(c.Args, nil)
	anything := err != nil || len(at) == 0 || c.Descriptor.Flags&RunsScript != 0 // FLUSHALL names no key
	for i := range list {
		f := &list[i]
		f.Guess = f.Guess || anything || f.DB == c.DB && slices.ContainsFunc(at, func(k int) bool { return bytes.Equal(c.Args[k], f.Key) })
	}
}

// zAddHasXX reports whether a ZADD has the XX option, so that it cannot add members.
func zAddHasXX(args [][]byte) bool {
	for _, a := range args[2:] {
		switch strings.ToUpper(string(a[:min(len(a), 5)])) {
		case "XX":
			return true
		case "NX", "GT", "LT", "CH", "INCR":
		default:
			return false
		}
	}
	return false
}

// addFeeding merges f into the feeding for the same key and type, or appends it if list has fewer than maxFeedings.
func addFeeding(list []Feeding, f Feeding) []Feeding {
	for i := range list {
		if x := &list[i]; x.DB == f.DB && x.Kind == f.Kind && bytes.Equal(x.Key, f.Key) {
			x.Most += f.Most
			x.Guess = x.Guess || f.Guess
			return list
		}
	}
	if len(list) == maxFeedings {
		return list
	}
	return append(list, f)
}

// Feeds returns the feeding of the destination key when the client is served by a move. ok is false for other commands.
func (x *Wanted) Feeds(db int) (f Feeding, ok bool) {
	if !x.Moves() {
		return f, false
	}
	return Feeding{DB: db, Key: x.popArgs[0], Kind: x.Kind, Most: x.Most}, true
}
