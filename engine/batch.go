package engine

import (
	"encoding/binary"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/calltag"
)

// Replies receives the replies of a batch in call order, on the goroutine that calls Apply.
type Replies interface {
	// Begin returns the writer for the reply of the i-th call.
	Begin(i int) reply.Writer
	// End marks the reply of the i-th call as complete.
	End(i int)
}

// Call is one command of a batch.
type Call struct {
	Descriptor *command.Command
	DB         int
	Local      bool    // a local read: it runs in order with the writes, but is not logged
	View       ViewUse // of a local read
	Args       [][]byte

	Importer bool // the command treats no key as expired (keyspace.Tx.SetImporter)
	NoTouch  bool // its reads leave the recency of their keys unchanged; not logged, because recency is local to a replica

	// Seed, unless it is 0, seeds the random numbers of the call's reads. It is not logged. All runs of a request must have the same
	// seed, or the choices whose runs are discarded, such as those of cold elements, would be too rare.
	Seed uint64
}

// Batch collects commands into one log entry. Writes are encoded directly into the entry, which is their only copy. Local reads,
// which must run in order with the writes, are stored separately. A batch is owned by one event loop until it is proposed.
type Batch struct {
	Replies Replies

	entry  []byte
	calls  []Call
	writes int
	flags  uint8    // importerFlag if one of the writes is an importer's
	args   [][]byte // the arguments of local calls, back to back
	bytes  []byte   // backing storage of args

	all  [][][]byte // the last result of AllArgs
	flat [][]byte   // backing storage of the writes' argument lists in all

	refused map[int]Refusal // by call index; nil if no call was refused

	batchTags
}

// Refused reports whether the i-th call was refused, and why. The result is valid once the batch has been applied.
func (b *Batch) Refused(i int) (r Refusal, refused bool) {
	r, refused = b.refused[i]
	return r, refused
}

func (b *Batch) refuse(i int, r Refusal) {
	if b.refused == nil {
		b.refused = map[int]Refusal{}
	}
	b.refused[i] = r
}

// AddWrite appends a logged command. The arguments are copied.
func (b *Batch) AddWrite(cmd *command.Command, db int, args [][]byte) {
	b.Add(Call{Descriptor: cmd, DB: db}, args)
}

// Add appends c, a write or a local read, with a copy of args as its arguments.
func (b *Batch) Add(c Call, args [][]byte) {
	if c.Local {
		b.addRead(c, args)
		return
	}
	if len(b.entry) == 0 {
		b.entry = append(b.entry, make([]byte, entryHeader)...)
	}
	db := c.DB
	if c.Importer {
		db |= importerDB
		b.flags = importerFlag
	}
	b.entry = appendCommand(b.entry, db, args)
	b.calls = append(b.calls, c)
	b.writes++
}

// Grow makes room for commands with n more bytes, so that adding them copies no earlier ones.
func (b *Batch) Grow(n int) { b.entry = slices.Grow(b.entry, entryHeader+n+maxTrailerSize) }

// GrowCalls makes room for n more calls.
func (b *Batch) GrowCalls(n int) { b.calls = slices.Grow(b.calls, n) }

// Omit removes the calls for whose index omit returns true. The entry must not have been proposed yet.
func (b *Batch) Omit(omit func(i int) bool) {
	kept, rest := b.calls[:0], b.entry[min(entryHeader, len(b.entry)):]
	b.entry = b.entry[:len(b.entry)-len(rest)]
	var args [][]byte
	logged := 0 // kept writes
	for i, c := range b.calls {
		var command []byte
		if !c.Local {
			command = rest
			_, args, rest, _ = NextCommand(rest, args[:0]) // cannot fail: the batch encoded it
			command = command[:len(command)-len(rest)]
		}
		switch {
		case !omit(i):
			kept = append(kept, c)
			b.entry = append(b.entry, command...) // compacts in place; the destination is never after the source
			if !c.Local {
				logged++
			}
		case !c.Local:
			b.omitTag(logged)
		}
	}
	b.writes = logged
	clear(b.calls[len(kept):])
	b.calls = kept
}

// EachWrite calls fn for each logged or withdrawn command. The arguments alias the entry, and fn may modify them in place if the
// entry has not been proposed yet.
func (b *Batch) EachWrite(fn func(cmd *command.Command, db int, args [][]byte)) {
	rest := b.entry[min(entryHeader, len(b.entry)):]
	var args [][]byte
	for i, c := range b.calls {
		if !c.Local {
			_, args, rest, _ = NextCommand(rest, args[:0]) // cannot fail: the batch encoded it
			fn(c.Descriptor, c.DB, args)
		} else if b.withdrawn[i] {
			fn(c.Descriptor, c.DB, c.Args)
		}
	}
}

// AddRead appends a local read. The arguments are copied.
func (b *Batch) AddRead(cmd *command.Command, db int, args [][]byte) {
	b.addRead(Call{Descriptor: cmd, DB: db, Local: true}, args)
}

func (b *Batch) addRead(c Call, args [][]byte) {
	from := len(b.args)
	for _, a := range args {
		at := len(b.bytes)
		b.bytes = append(b.bytes, a...) // when this grows, earlier arguments keep the old array alive
		b.args = append(b.args, b.bytes[at:len(b.bytes):len(b.bytes)])
	}
	c.Args = b.args[from:len(b.args):len(b.args)]
	b.calls = append(b.calls, c)
}

// Calls returns the batch's calls in execution order.
func (b *Batch) Calls() []Call { return b.calls }

// AllArgs returns the arguments of every call. They are valid until Reset.
func (b *Batch) AllArgs() [][][]byte {
	all, flat := b.all[:0], b.flat[:0]
	rest := b.entry[min(entryHeader, len(b.entry)):]
	for i := range b.calls {
		args := b.calls[i].Args
		if !b.calls[i].Local {
			from := len(flat)
			_, flat, rest, _ = NextCommand(rest, flat) // cannot fail: the batch encoded it
			args = flat[from:len(flat):len(flat)]
		}
		all = append(all, args)
	}
	b.all, b.flat = all, flat
	return all
}

// Args returns the arguments of the i-th call. It decodes the entry from the start, so it should not be used on hot paths.
func (b *Batch) Args(i int) [][]byte {
	if b.calls[i].Local {
		return b.calls[i].Args
	}
	rest := b.entry[entryHeader:]
	var args [][]byte
	for _, c := range b.calls[:i+1] {
		if !c.Local {
			_, args, rest, _ = NextCommand(rest, args[:0]) // cannot fail: the batch encoded it
		}
	}
	return args
}

// Writes returns the number of logged calls.
func (b *Batch) Writes() int { return b.writes }

// Size returns the current size of the entry plus the arguments of the local reads, in bytes.
func (b *Batch) Size() int { return len(b.entry) + len(b.bytes) }

// EntrySize returns the current size of the entry in bytes, with an upper bound for its tags.
func (b *Batch) EntrySize() int { return len(b.entry) + b.tagBytes }

// WriteBound returns an upper bound on the size of an entry with one write, given the number and the total size of its arguments.
func WriteBound(args, bytes int) int {
	return entryHeader + (args+2)*binary.MaxVarintLen64 + bytes
}

// Seal writes the header and returns the entry. The bytes are owned by the batch, and are valid until Reset. If h.Level is 0, the
// entry gets FeatureLevel.
func (b *Batch) Seal(h Header) []byte {
	if len(b.entry) == 0 {
		b.entry = append(b.entry, make([]byte, entryHeader)...)
	}
	if h.Level == 0 {
		h.Level = FeatureLevel
	}
	extended := h.Level >= calltag.Level && !b.extension.IsEmpty()
	putHeader(b.entry, h, b.flags)
	entry := b.entry
	if extended {
		entry = appendExtension(entry, &b.extension)
	}
	entry = appendTrailer(entry, h)
	b.entry = entry[:len(b.entry)] // a recalled batch may get more commands
	return entry
}

// Reset empties the batch for reuse. It releases buffers that are larger than keep bytes.
func (b *Batch) Reset(keep int) {
	clear(b.calls)
	clear(b.args)
	clear(b.all)
	clear(b.flat)
	b.calls, b.args, b.all, b.flat, b.writes = b.calls[:0], b.args[:0], b.all[:0], b.flat[:0], 0
	b.entry, b.bytes, b.refused, b.flags = b.entry[:0], b.bytes[:0], nil, 0
	b.batchTags.reset()
	if cap(b.entry) > keep {
		b.entry = nil
	}
	if cap(b.bytes) > keep {
		b.bytes = nil
	}
}
