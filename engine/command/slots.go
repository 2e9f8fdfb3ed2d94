package command

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// slotCommands are logged by the source and target shards of a slot migration; see keyspace.Tx.StepSlotsIn. A range of
// slots is written from-to, inclusive.
//
//	LARDER.SLOTS step migration attempt [DB:databases] range [range ...]
//	LARDER.IMPORT migration attempt entry seed records
//
// Without DB, a step changes all databases. LARDER.SLOTS replies OK, except for these steps. CLOCK changes nothing, and replies with the
// shard's steady time and offset. STATE replies with the numbers of slots that are owned, frozen by this
// migration, importing for it, foreign, and in any other state. DROP replies with the number of keys and collection
// nodes that it removed, which is 0 once none are left. LARDER.IMPORT replies with the number of collections that
// remain to be removed.
//
// COUNT and DIGEST change nothing, so they need no feature level: 0.14.0 applies them with a syntax error. COUNT replies with the
// numbers of keys and of nodes that each slot has imported, and DIGEST with the digest of all those records.
//
// The step TOKENS belongs to the recovery of a shard. In place of a migration, it has the argument of keyspace.Tx.RaiseTokenLead.
var slotCommands = []Command{
	{
		Name: internalPrefix + "SLOTS", Arity: -5, Flags: Write, Do: runSlotStep,
		Group: "cluster", Since: "7.0.0", Summary: "Performs one step of a slot migration on this shard.",
	},
	{
		Name: internalPrefix + "IMPORT", Arity: 6, Flags: Write | DenyOOM, Do: importSlots,
		Group: "cluster", Since: "7.0.0", Summary: "Stores records in slots that this shard is importing.",
	},
}

// Values of the step argument of LARDER.SLOTS.
const (
	SlotsState       = "STATE"
	SlotsFreeze      = "FREEZE"
	SlotsThaw        = "THAW"
	SlotsBeginImport = "IMPORTING"
	SlotsSeal        = "SEAL"
	SlotsOwn         = "OWN"
	SlotsDisown      = "FOREIGN"
	SlotsDrop        = "DROP"
	SlotsClock       = "CLOCK"
	SlotsCount       = "COUNT"
	SlotsDigest      = "DIGEST"
	slotsTokens      = "TOKENS"
)

// RaiseTokensArgs returns the command that calls keyspace.Tx.RaiseTokenLead. It needs feature level 13.
func RaiseTokensArgs(lead int64) [][]byte {
	return SlotsArgs(slotsTokens, uint64(lead), 0, []keyspace.SlotRange{{}})
}

var slotSteps = map[string]keyspace.SlotStep{
	SlotsState: keyspace.Announce, SlotsFreeze: keyspace.Freeze, SlotsThaw: keyspace.Thaw,
	SlotsBeginImport: keyspace.BeginImport, SlotsSeal: keyspace.Seal, SlotsOwn: keyspace.Own, SlotsDisown: keyspace.Disown,
}

// SlotsArgs returns a LARDER.SLOTS command for all databases.
func SlotsArgs(step string, migration, attempt uint64, ranges []keyspace.SlotRange) [][]byte {
	return SlotsArgsIn(keyspace.DatabaseSet{}, step, migration, attempt, ranges)
}

const databasesPrefix = "DB:"

// SlotsArgsIn returns a LARDER.SLOTS command that names some databases, unless the set is empty. That needs feature level 8.
func SlotsArgsIn(named keyspace.DatabaseSet, step string, migration, attempt uint64, ranges []keyspace.SlotRange) [][]byte {
	args := [][]byte{[]byte(internalPrefix + "SLOTS"), []byte(step), formatUint(migration), formatUint(attempt)}
	if !named.IsZero() {
		args = append(args, []byte(databasesPrefix+named.String()))
	}
	for _, r := range ranges {
		b := append(strconv.AppendUint(nil, uint64(r.From), 10), '-')
		args = append(args, strconv.AppendUint(b, uint64(r.To), 10))
	}
	return args
}

// ImportArgs returns a LARDER.IMPORT command.
func ImportArgs(h keyspace.ImportHead, records []byte) [][]byte {
	return [][]byte{[]byte(internalPrefix + "IMPORT"), formatUint(h.Migration), formatUint(h.Attempt), formatUint(h.Entry), formatUint(h.Seed), records}
}

func formatUint(n uint64) []byte { return strconv.AppendUint(nil, n, 10) }

// slotErrors maps migration errors to the codes of their error replies.
var slotErrors = []struct {
	err  error
	code string
}{
	{keyspace.ErrStale, "LARDERSTALE"},
	{keyspace.ErrSlotState, "LARDERSTATE"},
	{keyspace.ErrSlotsNotEmpty, "LARDERNOTEMPTY"},
	{keyspace.ErrSpoiled, "LARDERSPOILED"},
	{keyspace.ErrUnremoved, "LARDERUNREMOVED"},
	{keyspace.ErrRelocating, "LARDERRELOCATING"},
	{keyspace.ErrGap, "LARDERGAP"},
	{keyspace.ErrSeed, "LARDERSEED"},
	{keyspace.ErrImport, "LARDERIMPORT"},
}

// SlotError converts an error reply of LARDER.SLOTS or LARDER.IMPORT back to an error. For a known code, the result
// wraps the corresponding keyspace error.
func SlotError(text string) error {
	code, message, _ := strings.Cut(text, " ")
	for _, e := range slotErrors {
		if e.code == code {
			return fmt.Errorf("%w%s", e.err, strings.TrimPrefix(message, e.err.Error()))
		}
	}
	return errors.New(text)
}

// replySlotError writes err as a reply that SlotError can convert back.
func replySlotError(w reply.Writer, err error) {
	for _, e := range slotErrors {
		if errors.Is(err, e.err) {
			w.Error(e.code + " " + err.Error())
			return
		}
	}
	w.Error("ERR " + err.Error())
}

// dropBatchSize is the approximate number of keys and collection nodes that one DROP removes.
const dropBatchSize = 1024

// runSlotStep implements LARDER.SLOTS.
func runSlotStep(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	migration, attempt, ok := parseUintPair(args[2], args[3])
	var named keyspace.DatabaseSet
	rest := args[4:]
	if text, found := strings.CutPrefix(string(rest[0]), databasesPrefix); found {
		var err error
		named, err = keyspace.ParseDatabaseSet(text)
		rest, ok = rest[1:], ok && err == nil
	}
	ranges := make([]keyspace.SlotRange, len(rest))
	for i := range ranges {
		r, good := slotRangeArg(rest[i])
		ranges[i], ok = r, ok && good
	}
	name := strings.ToUpper(string(args[1]))
	if name == SlotsClock {
		w.Array(2)
		w.Int(tx.Now())
		w.Int(tx.ClockOffset())
		return
	}
	if name == slotsTokens && ok && tx.Level() >= levelTokenLead {
		tx.RaiseTokenLead(int64(migration))
		w.Simple(reply.OK)
		return
	}
	if (name == SlotsCount || name == SlotsDigest) && ok {
		describeImport(tx, name, named.OrAll(), migration, attempt, ranges, w)
		return
	}
	step, known := slotSteps[name]
	if !ok || !known && name != SlotsDrop {
		w.Error(reply.Syntax)
		return
	}
	if name == SlotsDrop {
		n, err := tx.EmptySlotsIn(named.OrAll(), migration, attempt, ranges, dropBatchSize)
		if err != nil {
			replySlotError(w, err)
			return
		}
		w.Int(int64(n))
		return
	}
	if err := tx.StepSlotsIn(named, step, migration, attempt, ranges); err != nil {
		replySlotError(w, err)
		return
	}
	if name != SlotsState {
		w.Simple(reply.OK)
		return
	}
	counts := tx.CountStatesIn(named.First(), migration, ranges)
	w.Array(len(counts))
	for _, n := range counts {
		w.Int(int64(n))
	}
}

// describeImport implements the steps COUNT and DIGEST.
func describeImport(tx *keyspace.Tx, step string, databases keyspace.DatabaseSet, migration, attempt uint64, ranges []keyspace.SlotRange, w reply.Writer) {
	if w == reply.Discard {
		return
	}
	if step == SlotsDigest {
		if sum, err := tx.ImportDigest(databases, migration, attempt, ranges); err != nil {
			replySlotError(w, err)
		} else {
			w.Int(int64(sum))
		}
		return
	}
	tallies, err := tx.ImportTallies(databases, migration, attempt, ranges)
	if err != nil {
		replySlotError(w, err)
		return
	}
	w.Array(2 * len(tallies))
	for _, t := range tallies {
		w.Int(t.Keys)
		w.Int(t.Nodes)
	}
}

// importSlots implements LARDER.IMPORT.
func importSlots(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	migration, attempt, ok := parseUintPair(args[1], args[2])
	entry, seed, good := parseUintPair(args[3], args[4])
	if !ok || !good {
		w.Error(reply.Syntax)
		return
	}
	left, err := tx.Import(keyspace.ImportHead{Migration: migration, Attempt: attempt, Entry: entry, Seed: seed}, args[5])
	if err != nil {
		replySlotError(w, err)
		return
	}
	w.Int(int64(left))
}

// parseUintPair parses two unsigned decimal integers.
func parseUintPair(a, b []byte) (x, y uint64, ok bool) {
	x, err := strconv.ParseUint(string(a), 10, 64)
	if err != nil {
		return 0, 0, false
	}
	y, err = strconv.ParseUint(string(b), 10, 64)
	return x, y, err == nil
}

// slotRangeArg parses an inclusive range of slots, written from-to.
func slotRangeArg(arg []byte) (r keyspace.SlotRange, ok bool) {
	a, b, found := strings.Cut(string(arg), "-")
	from, err := strconv.ParseUint(a, 10, 16)
	to, err2 := strconv.ParseUint(b, 10, 16)
	r = keyspace.SlotRange{From: uint16(from), To: uint16(to)}
	return r, found && err == nil && err2 == nil && from <= to && to < keyspace.SlotCount
}

// Imports reports whether args is a LARDER.IMPORT that carries records.
func Imports(args [][]byte) bool {
	return len(args) == 6 && strings.EqualFold(string(args[0]), internalPrefix+"IMPORT") && len(args[5]) > 0
}

// BeginsImport reports whether args is a LARDER.SLOTS that begins an import, and returns its migration ID.
func BeginsImport(args [][]byte) (migration uint64, begins bool) {
	return SlotStepOf(args, SlotsBeginImport)
}

// SlotStepOf reports whether args is a LARDER.SLOTS with the given step, and returns its migration ID.
func SlotStepOf(args [][]byte, step string) (migration uint64, ok bool) {
	if len(args) < 5 || !strings.EqualFold(string(args[0]), internalPrefix+"SLOTS") || !strings.EqualFold(string(args[1]), step) {
		return 0, false
	}
	migration, err := strconv.ParseUint(string(args[2]), 10, 64)
	return migration, err == nil
}

// MigrationDescriptor returns the descriptor for args if it is a LARDER.SLOTS, LARDER.IMPORT or LARDER.SETDATABASES with a
// valid arity, and otherwise an error.
func MigrationDescriptor(args [][]byte) (*Command, error) {
	if len(args) > 0 {
		cmd := Lookup(args[0])
		if cmd != nil && (cmd.Name == internalPrefix+"SLOTS" || cmd.Name == internalPrefix+"IMPORT" || cmd.Name == setDatabases) && cmd.ArityOK(len(args)) {
			return cmd, nil
		}
	}
	return nil, errors.New("not a command of a migration")
}
