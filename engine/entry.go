package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/calltag"
)

// Layout of an entry, which is the payload of one Raft log record. Integers are little-endian.
//
//	level   1 byte    the lower four bits: the feature level, which is how a replica applies the entry (keyspace/level.go), or levelFollows;
//	                  the upper ones: entryFlags
//	clock   8 bytes   the proposer's clock, Unix milliseconds
//	seed    8 bytes   seed of the commands' random numbers
//	origin 24 bytes   its proposer: node (8), loop (4), shard (4) and batch (8); from level 10, the shard's highest bit is extensionFlag
//	then, until the end, one record per command:
//	db      uvarint   selected database; plus importerDB if the command treats no key as expired (keyspace.Tx.SetImporter)
//	argc    uvarint   number of arguments, the command's name included
//	args              each: length as uvarint, bytes
//	and with extensionFlag, after the commands:
//	fields            the extension: tags (internal/calltag) and, outside the log, verdicts (engine/verdict)
//	length  4 bytes   of the fields
//	and with offsetFlag:
//	offset  8 bytes   Header.Offset
//	change  8 bytes   Header.Correction
//	and with levelFollows, at the end:
//	level   1 byte    the feature level
const (
	// FeatureLevel is the highest level that this build can apply. Entries get this level once all nodes of the cluster support it.
	FeatureLevel = keyspace.NewestLevel

	// importerFlag marks an entry with an importer's commands, so that releases without importer support reject it. They can still
	// apply all other entries.
	importerFlag = 0x80

	// followedFlag marks an entry with another cluster's entries (follow.go).
	followedFlag = 0x40

	// oddResetsFlag marks an entry with Header.OddResets.
	oddResetsFlag = 0x20

	// offsetFlag marks an entry with Header.Offset or Header.Correction. They follow the commands, which are encoded first.
	offsetFlag = 0x10
	offsetSize = 8 + 8

	entryFlags = importerFlag | followedFlag | oddResetsFlag | offsetFlag
	levelMask  = 0x0f
	// levelFollows stands in the first byte for itself and all higher levels. The last byte of the entry then has the level.
	levelFollows = levelMask

	// extensionFlag, in the byte at extensionFlagAt, marks an entry with an extension.
	extensionFlag       = 0x80
	extensionFlagAt     = 32
	extensionLengthSize = 4

	// importerDB leaves room for 8192 databases, and makes the number one byte longer.
	importerDB = 1 << 13

	entryHeader = 1 + 8 + 8 + originSize
	originSize  = 24

	// MaxArgs bounds the arguments of one command in an entry.
	MaxArgs = 1 << 20
)

// These do not compile if a flag takes a bit of the level, or if the newest level does not fit into its byte.
const (
	_ uint8 = -(entryFlags & levelMask)
	_ uint8 = FeatureLevel
)

// ErrEntry is wrapped by every error about a malformed entry.
var ErrEntry = errors.New("malformed log entry")

// ErrFeatureLevel reports an entry written by a newer release.
var ErrFeatureLevel = errors.New("log entry needs a newer release of larder")

// Origin uniquely identifies a batch by the replica instance that proposed it, the event loop, and the batch's number on that
// loop. The proposing node uses it to find the waiting sessions, even if its Raft role has changed since.
type Origin struct {
	Node  uint64 // random, generated each time a node opens the shard, so it identifies both the node and the start
	Loop  uint32
	Group uint32 // the shard, since a loop has one batch stream for each
	Batch uint64
}

// Header is the fixed part of an entry.
type Header struct {
	Level  uint8
	Clock  int64 // the entry's date
	Seed   uint64
	Origin Origin
	// OddResets is set if the proposer knew of an odd number of resets of the shard's clock. An entry that was stamped before a reset
	// can follow it in the log, and its Clock is then ignored.
	OddResets bool
	// Offset is by how many milliseconds Clock is ahead of the shard's steady time (keyspace/clock_offset.go). If Correction is
	// not 0, the proposer has changed the offset by that much, and the entry makes it the shard's. That needs feature level 9.
	Offset, Correction int64

	followed bool // the entry wraps another cluster's entries (follow.go)
}

// Size returns the size of an entry with this header and no commands.
func (h Header) Size() int {
	size := entryHeader
	if h.hasOffset() {
		size += offsetSize
	}
	if h.Level >= levelFollows {
		size++
	}
	return size
}

func (h Header) hasOffset() bool { return h.Offset != 0 || h.Correction != 0 }

// DateAfter returns the date of a log that had the given date before this entry. Only a correction sets it back.
func (h Header) DateAfter(before int64) int64 {
	if h.Correction != 0 {
		return h.Clock
	}
	return max(before, h.Clock)
}

// maxTrailerSize bounds what appendTrailer adds.
const maxTrailerSize = offsetSize + 1

// appendTrailer completes an entry with the parts of its header that follow the commands and the extension.
func appendTrailer(entry []byte, h Header) []byte {
	if h.hasOffset() {
		entry[0] |= offsetFlag
		entry = binary.LittleEndian.AppendUint64(entry, uint64(h.Offset))
		entry = binary.LittleEndian.AppendUint64(entry, uint64(h.Correction))
	}
	if h.Level >= levelFollows {
		entry = append(entry, h.Level)
	}
	return entry
}

// putHeader writes the start of an entry, with the given entryFlags.
func putHeader(b []byte, h Header, flags uint8) {
	b[0] = min(h.Level, levelFollows) | flags
	if h.OddResets {
		b[0] |= oddResetsFlag
	}
	binary.LittleEndian.PutUint64(b[1:], uint64(h.Clock))
	binary.LittleEndian.PutUint64(b[9:], h.Seed)
	binary.LittleEndian.PutUint64(b[17:], h.Origin.Node)
	binary.LittleEndian.PutUint32(b[25:], h.Origin.Loop)
	binary.LittleEndian.PutUint32(b[29:], h.Origin.Group)
	binary.LittleEndian.PutUint64(b[33:], h.Origin.Batch)
}

// DecodeHeader decodes an entry's header, and returns the encoded commands that follow it.
func DecodeHeader(entry []byte) (h Header, commands []byte, err error) {
	h, commands, _, err = splitEntry(entry)
	return h, commands, err
}

// splitEntry is DecodeHeader, and also returns the encoded extension.
func splitEntry(entry []byte) (h Header, commands, extension []byte, err error) {
	return splitEntryUpTo(FeatureLevel, entry)
}

// splitEntryUpTo is splitEntry for a build whose highest feature level is maxLevel.
func splitEntryUpTo(maxLevel uint8, entry []byte) (h Header, commands, extension []byte, err error) {
	if len(entry) < entryHeader {
		return h, nil, nil, fmt.Errorf("%w: %d bytes, the header alone has %d", ErrEntry, len(entry), entryHeader)
	}
	h.Level, h.followed = entry[0]&levelMask, isFollowed(entry)
	h.OddResets = entry[0]&oddResetsFlag != 0
	end := len(entry)
	if h.Level == levelFollows {
		end--
		if end < entryHeader || entry[end] < levelFollows {
			return h, nil, nil, fmt.Errorf("%w: the feature level is missing", ErrEntry)
		}
		h.Level = entry[end]
	}
	if h.Level == 0 || h.Level > maxLevel {
		return h, nil, nil, fmt.Errorf("%w: level %d, this build knows %d", ErrFeatureLevel, h.Level, maxLevel)
	}
	h.Clock = int64(binary.LittleEndian.Uint64(entry[1:]))
	h.Seed = binary.LittleEndian.Uint64(entry[9:])
	h.Origin = Origin{
		Node:  binary.LittleEndian.Uint64(entry[17:]),
		Loop:  binary.LittleEndian.Uint32(entry[25:]),
		Group: binary.LittleEndian.Uint32(entry[29:]),
		Batch: binary.LittleEndian.Uint64(entry[33:]),
	}
	if entry[0]&offsetFlag != 0 {
		if end -= offsetSize; end < entryHeader {
			return h, nil, nil, fmt.Errorf("%w: the clock's offset is missing", ErrEntry)
		}
		h.Offset, h.Correction = int64(binary.LittleEndian.Uint64(entry[end:])), int64(binary.LittleEndian.Uint64(entry[end+8:]))
	}
	if h.Level < calltag.Level || entry[extensionFlagAt]&extensionFlag == 0 {
		return h, entry[entryHeader:end], nil, nil
	}
	h.Origin.Group &^= extensionFlag << 24
	end -= extensionLengthSize
	start := end - int(binary.LittleEndian.Uint32(entry[end:]))
	if start < entryHeader {
		return h, nil, nil, fmt.Errorf("%w: the extension is longer than the entry", ErrEntry)
	}
	return h, entry[entryHeader:start], entry[start:end], nil
}

// NextCommand decodes the first command of b, and returns the remaining bytes. The arguments are appended to args and alias b.
// A renamed container command gets its original name back (command.Unrename), which does not alias b.
func NextCommand(b []byte, args [][]byte) (db int, _ [][]byte, rest []byte, err error) {
	first := len(args)
	if db, args, rest, err = splitCommand(b, args); err == nil {
		command.Unrename(args[first:])
	}
	return db &^ importerDB, args, rest, err
}

// splitCommand is NextCommand, but leaves the name as it was logged, and importerDB in db.
func splitCommand(b []byte, args [][]byte) (db int, _ [][]byte, rest []byte, err error) {
	var d, argc uint64
	if len(b) > 1 && b[0]|b[1] <= maxOneByteUvarint {
		d, argc, b = uint64(b[0]), uint64(b[1]), b[2:]
	} else if d, b, err = uvarint(b, math.MaxInt32, "database"); err != nil {
		return 0, args, nil, err
	} else if argc, b, err = uvarint(b, MaxArgs, "argument count"); err != nil {
		return 0, args, nil, err
	}
	if argc == 0 {
		return 0, args, nil, fmt.Errorf("%w: a command without a name", ErrEntry)
	}
	args = slices.Grow(args, min(int(argc), len(b)))
	for ; argc > 0; argc-- {
		var n uint64
		if len(b) > 0 && b[0] <= maxOneByteUvarint {
			n, b = uint64(b[0]), b[1:]
		} else if n, b, err = uvarint(b, uint64(len(b)), "argument length"); err != nil {
			return 0, args, nil, err
		}
		if n > uint64(len(b)) {
			return 0, args, nil, fmt.Errorf("%w: an argument of %d bytes where %d are left", ErrEntry, n, len(b))
		}
		args = append(args, b[:n:n])
		b = b[n:]
	}
	return int(d), args, b, nil
}

const maxOneByteUvarint = 0x7f

// isImporterCommand reports whether the first command of b was sent by an importer.
func isImporterCommand(b []byte) bool {
	db, _ := binary.Uvarint(b)
	return db&importerDB != 0
}

// longArgument is the length from which copying an argument costs more than measuring the command.
const longArgument = 64 << 10

// encodedBound returns an upper bound on the encoded size of the arguments.
func encodedBound(args [][]byte) (n int) {
	for _, a := range args {
		n += binary.MaxVarintLen32 + len(a)
	}
	return n
}

// appendCommand appends the encoding of a command to b.
func appendCommand(b []byte, db int, args [][]byte) []byte {
	b = binary.AppendUvarint(b, uint64(db))
	b = binary.AppendUvarint(b, uint64(len(args)))
	for i, a := range args {
		if len(a) > longArgument && cap(b)-len(b) < len(a) {
			b = slices.Grow(b, encodedBound(args[i:])) // the following arguments must not cause another copy
		}
		b = binary.AppendUvarint(b, uint64(len(a)))
		b = append(b, a...)
	}
	return b
}

// uvarint decodes a uvarint of at most limit from b, and returns the remaining bytes. field names the value in errors.
func uvarint(b []byte, limit uint64, field string) (uint64, []byte, error) {
	v, n := binary.Uvarint(b)
	if n <= 0 || v > limit {
		return 0, nil, fmt.Errorf("%w: bad %s", ErrEntry, field)
	}
	return v, b[n:], nil
}
