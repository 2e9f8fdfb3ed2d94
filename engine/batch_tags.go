package engine

import (
	"encoding/binary"
	"slices"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
)

// batchTags is the part of a Batch that becomes its entry's extension.
type batchTags struct {
	extension calltag.Extension
	tagBytes  int          // an upper bound on the size of the tags
	withdrawn map[int]bool // by call index; nil if no call was withdrawn
	shadow    bool         // the batch is a result of Shadow
}

// withdrawnError is the reply of a withdrawn call. No client gets it, because the call counts as refused.
const withdrawnError = "TRYAGAIN the call has lost its link to the leader"

// Tag describes the write that was added last.
func (b *Batch) Tag(t calltag.Tag) {
	t.Command = b.writes - 1
	b.extension.Tags = append(b.extension.Tags, t)
	b.tagBytes += t.SizeBound()
}

// Extension returns the fields that Seal adds to the entry. The caller may set EndedLedger.
func (b *Batch) Extension() *calltag.Extension { return &b.extension }

// Withdraw removes the writes from the entry whose tags are stale. They keep their index among the calls, and Apply refuses
// them. The entry must not have been proposed yet.
func (b *Batch) Withdraw(stale func(t *calltag.Tag) bool) {
	var commands map[int]bool
	for i := range b.extension.Tags {
		if t := &b.extension.Tags[i]; stale(t) {
			if commands == nil {
				commands = map[int]bool{}
			}
			commands[t.Command] = true
		}
	}
	if commands == nil {
		return
	}
	old := *b
	args := old.AllArgs()
	*b = Batch{Replies: old.Replies, batchTags: batchTags{withdrawn: map[int]bool{}}}
	b.extension.EndedLedger = old.extension.EndedLedger
	tags, logged := old.extension.Tags, 0
	for i, c := range old.calls {
		var tag *calltag.Tag
		withdrawn := old.withdrawn[i]
		if !c.Local {
			if len(tags) > 0 && tags[0].Command == logged {
				tag, tags = &tags[0], tags[1:]
			}
			withdrawn = commands[logged]
			logged++
		}
		if withdrawn {
			b.withdrawn[i], c.Local, tag = true, true, nil
		}
		b.Add(c, args[i])
		if tag != nil {
			b.Tag(*tag)
		}
	}
}

// HasWithdrawn reports whether Withdraw has removed a write.
func (b *Batch) HasWithdrawn() bool { return b.withdrawn != nil }

// omitTag drops the tag of the logged command at the given index, if it has one, and renumbers the later ones.
func (b *batchTags) omitTag(command int) {
	b.extension.Tags = slices.DeleteFunc(b.extension.Tags, func(t calltag.Tag) bool { return t.Command == command })
	for i := range b.extension.Tags {
		if t := &b.extension.Tags[i]; t.Command > command {
			t.Command--
		}
	}
}

func (b *batchTags) reset() {
	clear(b.extension.Tags)
	*b = batchTags{extension: calltag.Extension{Tags: b.extension.Tags[:0]}}
}

// appendExtension adds an extension to an entry that has its header and all its commands.
func appendExtension(entry []byte, x *calltag.Extension) []byte {
	start := len(entry)
	entry = x.Append(entry)
	entry[extensionFlagAt] |= extensionFlag
	return binary.LittleEndian.AppendUint32(entry, uint32(len(entry)-start))
}

// Extend returns a copy of a well-formed entry of level 10 or later, with further fields at the end of its extension.
func Extend(entry, fields []byte) []byte {
	h, commands, extension, _ := splitEntry(entry) // Apply reports the error
	extended := slices.Concat(entry[:entryHeader], commands, extension, fields)
	extended[extensionFlagAt] |= extensionFlag
	extended = binary.LittleEndian.AppendUint32(extended, uint32(len(extension)+len(fields)))
	return appendTrailer(extended, h)
}

// ExtensionOf returns the encoded extension of an entry, or nil if it has none or is malformed.
func ExtensionOf(entry []byte) []byte {
	if len(entry) < entryHeader || entry[extensionFlagAt]&extensionFlag == 0 {
		return nil
	}
	_, _, extension, _ := splitEntry(entry) // Apply reports the error
	return extension
}

// Shadow returns a batch for an entry that another replica has proposed, with which Apply passes the entry's replies to
// replies. visit is called before each command becomes a call, and may add local reads. The result is nil if the entry is
// malformed.
func Shadow(entry []byte, replies Replies, visit func(b *Batch, desc *command.Command, args [][]byte)) *Batch {
	h, rest, err := DecodeHeader(entry)
	if err != nil || h.followed {
		return nil
	}
	b := &Batch{Replies: replies, batchTags: batchTags{shadow: true}}
	var args [][]byte
	for len(rest) > 0 {
		var db int
		if db, args, rest, err = NextCommand(rest, args[:0]); err != nil {
			return nil
		}
		desc := command.Lookup(args[0])
		if desc == nil {
			return nil
		}
		visit(b, desc, args)
		b.calls = append(b.calls, Call{Descriptor: desc, DB: db})
	}
	return b
}
