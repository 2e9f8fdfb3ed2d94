package command

import (
	"encoding/binary"
	"math/bits"
	"strings"
)

// internalPrefix starts the names of commands that only the server proposes. Clients can neither see nor call them.
const internalPrefix = "LARDER."

// Internal reports whether only the server may propose the command. Such a command is hidden from COMMAND, and clients
// cannot call it.
func (c *Command) Internal() bool { return strings.HasPrefix(c.Name, internalPrefix) }

// commandFamilies returns the descriptors of all commands, grouped by family.
func commandFamilies() [][]Command {
	return [][]Command{
		keyCommands,
		scanCommands,
		dumpCommands,
		objectCommands,
		databaseCommands,
		expireCommands,
		evictCommands,
		databaseSettingsCommands, clockCommands,
		metaCommands,
		importCommands,
		slotCommands, mendCommands,
		indexCommands,
		feedCommands,
		debugCommands,
		stringCommands,
		stringCompareCommands,
		incrExCommands,
		mSetExCommands,
		limitCommands,
		cacheCommands,
		lockCommands,
		bitmapCommands,
		hyperLogLogCommands,
		transactionCommands,
		scriptCommands,
		keepTextsCommands,
		functionCommands,
		hashCommands,
		hashExpireCommands,
		hashImportCommands,
		blessCommands,
		bitOffsetCommands,
		hashGetSetCommands,
		listCommands,
		sortCommands,
		blockingCommands,
		listMoveCommands,
		redeliveryCommands,
		setCommands,
		setCountCommands,
		setExpireCommands,
		zsetCommands,
		zsetRangeCommands,
		zsetPopCommands,
		zsetMoveCommands,
		zsetAlgebraCommands,
		geoCommands,
		geoSearchCommands,
		streamCommands,
		streamReadCommands,
		streamGroupCommands,
		streamInfoCommands,
		streamRefCommands,
		streamReleaseCommands,
		jsonCommands,
		bloomCommands,
		countMinCommands,
		topKCommands,
		tdigestCommands,
		cuckooCommands,
	}
}

var (
	commandTable []Command
	commandIndex nameIndex
)

// init builds the table. A variable initializer would form an initialization cycle, because handlers look up commands.
func init() {
	for _, f := range commandFamilies() {
		commandTable = append(commandTable, f...)
	}
	commandTable = append(commandTable, extendedCommands(commandTable)...)
	commandTable = append(commandTable, ticketedCommands(commandTable)...)
	commandTable = append(commandTable, loggedScriptCommands(commandTable)...)
	for i := range commandTable {
		commandTable[i].initEvents()
		commandTable[i].initFeeds()
		commandTable[i].initRecordModes()
		commandTable[i].initGeneration()
		commandTable[i].initLegacyRejection()
	}
	commandIndex = newNameIndex(commandTable)
	indexContainers()
	execCommand, fillCommand = Lookup([]byte(internalPrefix+"EXEC")), Lookup([]byte(internalPrefix+"FILL"))
}

// Table returns all command descriptors. Lookup returns pointers into this slice.
func Table() []Command { return commandTable }

// Lookup returns the descriptor of the named command, or nil. The name is case-insensitive.
func Lookup(name []byte) *Command { return commandIndex.find(name) }

// Subcommand returns the descriptor of the named subcommand, or nil. The name is case-insensitive.
func (c *Command) Subcommand(name []byte) *Command {
	for i := range c.Sub {
		if isWord(name, c.Sub[i].Name) {
			return &c.Sub[i]
		}
	}
	return nil
}

// nameIndex maps command names to descriptors. It is an open-addressing hash table that is at most a quarter full.
type nameIndex struct {
	slots []nameSlot
	shift uint
}

type nameSlot struct {
	key nameKey
	cmd *Command
}

// nameKey holds the length of a name and its first and last eight bytes in lower case. That identifies names of up to
// 16 bytes; longer names need a full comparison.
type nameKey struct {
	head, tail uint64
	length     int
}

// newNameIndex returns an index whose results point into commands.
func newNameIndex(commands []Command) nameIndex {
	n := bits.Len(uint(len(commands)) * 4)
	x := nameIndex{slots: make([]nameSlot, 1<<n), shift: uint(64 - n)}
	for i := range commands {
		k := newNameKey([]byte(commands[i].Name))
		at := k.hash() >> x.shift
		for x.slots[at].cmd != nil {
			at = (at + 1) & uint64(len(x.slots)-1)
		}
		x.slots[at] = nameSlot{k, &commands[i]}
	}
	return x
}

// find returns the descriptor with the given name, or nil.
func (x *nameIndex) find(name []byte) *Command {
	k := newNameKey(name)
	for at := k.hash() >> x.shift; ; at = (at + 1) & uint64(len(x.slots)-1) {
		s := &x.slots[at]
		if s.cmd == nil {
			return nil
		}
		if s.key == k && (len(name) <= 16 || isWord(name, s.cmd.Name)) {
			return s.cmd
		}
	}
}

func newNameKey(name []byte) nameKey {
	k := nameKey{length: len(name)}
	switch n := len(name); {
	case n >= 8:
		k.head = lowerASCII8(binary.LittleEndian.Uint64(name))
		k.tail = lowerASCII8(binary.LittleEndian.Uint64(name[n-8:]))
	case n >= 4: // the halves overlap
		k.head = lowerASCII8(uint64(binary.LittleEndian.Uint32(name)) | uint64(binary.LittleEndian.Uint32(name[n-4:]))<<32)
	default:
		for _, c := range name {
			k.head = k.head<<8 | uint64(c)
		}
		k.head = lowerASCII8(k.head)
	}
	return k
}

func (k nameKey) hash() uint64 {
	h := k.head ^ bits.RotateLeft64(k.tail, 29) ^ uint64(k.length)
	return (h ^ h>>32) * 0x9e3779b97f4a7c15
}

// lowerASCII8 converts eight packed bytes to ASCII lower case. Adding a constant to each 7-bit byte sets its high bit
// if the byte is at least 'A'; a second constant does so if it is above 'Z'. 0x80 shifted right by two is the case bit.
func lowerASCII8(x uint64) uint64 {
	const each = 0x0101010101010101
	low := x &^ (each * 0x80)
	fromA := low + each*(0x80-'A')
	beyondZ := low + each*(0x7f-'Z')
	capital := (fromA ^ beyondZ) &^ x & (each * 0x80)
	return x | capital>>2
}
