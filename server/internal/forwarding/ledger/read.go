package ledger

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/varint"
)

// Read is a call that changes nothing, and precedes a write of its stream.
type Read struct {
	Seq      uint64
	DB       int
	RESP3    bool
	Prepared bool   // Request is the one command that the leader's batch has run, such as a script in its logged form
	Request  []byte // otherwise a command, or a transaction from MULTI to EXEC, as it was sent
}

// Flags of an encoded read.
const (
	readRESP3 = 1 << iota
	readPrepared
)

// Append appends the encoded read to b: its sequence number, database, flags and request.
func (r *Read) Append(b []byte) []byte {
	flags := uint64(0)
	if r.RESP3 {
		flags |= readRESP3
	}
	if r.Prepared {
		flags |= readPrepared
	}
	return varint.AppendBytes(varint.Append(b, r.Seq, uint64(r.DB), flags), r.Request)
}

// decodeRead returns a copy of the next read.
func decodeRead(d *varint.Decoder) Read {
	seq, db, flags, request := d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Bytes()
	d.Failed = d.Failed || db >= keyspace.Databases
	return Read{Seq: seq, DB: int(db), RESP3: flags&readRESP3 != 0, Prepared: flags&readPrepared != 0, Request: bytes.Clone(request)}
}

func compareReads(a, b Read) int { return cmp.Compare(a.Seq, b.Seq) }

// sortReads orders reads, and removes duplicates. Each attempt to serve a blocked client has the same tag.
func sortReads(reads []Read) []Read {
	slices.SortFunc(reads, compareReads)
	return slices.CompactFunc(reads, func(a, b Read) bool { return a.Seq == b.Seq })
}

// IsRepeatable reports whether a witness can run a command in the form in which its client has sent it.
func IsRepeatable(desc *command.Command, args [][]byte) bool {
	return desc.Do != nil && desc.Flags&(command.Write|command.MayReplicate|command.LongRead|command.RunsScript) == 0 && !desc.MayBlock(args)
}

// Parse returns the read in the form in which a batch runs it. row is nil if it has a command that is not repeatable.
func (r *Read) Parse() (desc *command.Command, args [][]byte) {
	var commands [][][]byte
	for rest := r.Request; len(rest) > 0; {
		complete, args, _, next, err := redcon.ReadNextCommand(rest, nil)
		if !complete || err != nil || len(args) == 0 {
			return nil, nil
		}
		commands, rest = append(commands, args), next
	}
	switch len(commands) {
	case 0:
		return nil, nil
	case 1:
		if r.Prepared {
			return preparedDescriptor(commands[0]), commands[0]
		}
		return repeatableDescriptor(commands[0]), commands[0]
	}
	commands = commands[1 : len(commands)-1] // MULTI and EXEC
	args = command.BeginExec(command.Guard{}, len(commands))
	for _, nested := range commands {
		if repeatableDescriptor(nested) == nil {
			return nil, nil
		}
		args = command.AppendNested(args, r.DB, nested)
	}
	return command.Exec(), args
}

func repeatableDescriptor(args [][]byte) *command.Command {
	desc := command.Lookup(args[0])
	if desc == nil {
		return nil
	}
	if desc = desc.Resolve(args); !desc.ArityOK(len(args)) || !IsRepeatable(desc, args) {
		return nil
	}
	return desc
}

// preparedDescriptor returns the command of a prepared read, or nil if that may write.
func preparedDescriptor(args [][]byte) *command.Command {
	desc := command.Lookup(args[0])
	if desc != command.Exec() {
		return readingDescriptor(desc, args)
	}
	reads := true
	err := command.EachNested(args, func(c command.Nested) error {
		reads = reads && readingDescriptor(c.Descriptor, c.Args) != nil
		return nil
	})
	if err != nil || !reads {
		return nil
	}
	return desc
}

// readingDescriptor resolves a command, which may be nil. It returns nil for a write.
func readingDescriptor(desc *command.Command, args [][]byte) *command.Command {
	if desc == nil {
		return nil
	}
	if desc = desc.Resolve(args); desc.Flags&command.Write != 0 {
		return nil
	}
	return desc
}
