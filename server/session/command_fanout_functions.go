package session

import (
	"bytes"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Functions returns the number of function libraries and functions on this node, and their size in bytes. Each shard
// has its own copy. The copies are equal if clients have loaded the libraries on every node, so the result is the
// maximum over the shards.
func (h *Host) Functions() (libraries, functions, bytes int) {
	for _, sh := range h.Node.Local() {
		l, f, b := sh.Engine.Keys().Libraries().Counts()
		libraries, functions, bytes = max(libraries, l), max(functions, f), max(bytes, b)
	}
	return libraries, functions, bytes
}

// writeLibraries proposes a FUNCTION command to every shard, even if some of them fail, so that shards with different
// libraries converge. FUNCTION DELETE succeeds if any shard had the library.
func (f *fanOutRun) writeLibraries(args [][]byte, w *resp.Writer) {
	if f.rejectIfUnwritable(w) {
		return
	}
	args = append([][]byte{f.name}, args[1:]...)
	var done, refusal, failure []byte
	seen := map[*node.Shard]bool{}
	for more := true; more; { // repeat until no new shard has appeared
		more = false
		f.snapshotShards().each(func(sh *node.Shard) bool {
			if seen[sh] {
				return true
			}
			seen[sh], more = true, true
			answer, err := f.writeShard(sh, args)
			switch {
			case err != nil:
				if failure == nil || bytes.Equal(ErrorReply(err), IndeterminateReply) {
					failure = ErrorReply(err)
				}
			case answer.Writer.Errors() > 0:
				refusal = answer.Writer.Buf
			default:
				f.wrote = append(f.wrote, writtenTo(sh))
				done = answer.Writer.Buf
			}
			return true
		})
	}
	switch {
	case failure != nil && done != nil: // only some shards have applied it
		writeEncodedError(w, IndeterminateReply)
	case failure != nil:
		writeEncodedError(w, failure)
	case done != nil && (refusal == nil || f.row.Name == "DELETE"):
		w.Buf = append(w.Buf, done...)
	case refusal != nil:
		writeEncodedError(w, refusal)
	default:
		w.Error(NoLeader.Error())
	}
}
