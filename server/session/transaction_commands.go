package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
)

// transactionFlags are the flags of all transaction commands except EXEC.
const transactionFlags = command.NoScript | command.Loading | command.Stale | command.Fast | command.AllowBusy

// transactionDescriptors describes the transaction commands. See transaction_exec.go for their execution, and transaction_watch.go for
// watched keys.
var transactionDescriptors = []Descriptor{
	{Command: command.Command{Name: "MULTI", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "1.2.0",
		Summary: "Starts a transaction. Subsequent commands are queued until EXEC."}, Run: sessionHandler(multiCommand), Anytime: true, InMulti: true},
	{Command: command.Command{Name: execName, Arity: 1, Flags: command.NoScript | command.Loading | command.Stale | command.SkipSlowlog, Group: "transactions", Since: "1.2.0",
		Summary: "Runs the queued commands of a transaction atomically."}, handle: execCommand, InMulti: true},
	{Command: command.Command{Name: "DISCARD", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "2.0.0",
		Summary: "Abandons a transaction and its queued commands."}, Run: sessionHandler(discardCommand), Anytime: true, InMulti: true},
	{Command: command.Command{Name: watchName, Arity: -2, Flags: transactionFlags, Group: "transactions", Since: "2.2.0",
		Keys:    []command.KeySpec{{First: 1, Last: -1, Step: 1, Use: command.RO}},
		Summary: "Watches keys, so that the next EXEC aborts if any of them is modified."}, Run: sessionHandler(watchKeys), KeysOf: func(args [][]byte) [][]byte { return args[1:] }, InMulti: true},
	{Command: command.Command{Name: "UNWATCH", Arity: 1, Flags: transactionFlags, Group: "transactions", Since: "2.2.0",
		Summary: "Stops watching all keys."}, Run: sessionHandler(unwatchCommand), Anytime: true},
}

const execName, watchName = "EXEC", "WATCH"

// KeysDescriptor is a descriptor whose arguments are all keys, for routing an arbitrary list of keys.
var KeysDescriptor = &command.Command{Name: "WATCH", Keys: []command.KeySpec{{First: 1, Last: -1, Step: 1, Use: command.RO}}}

// sessionHandler adapts a function that takes a session to the signature of Descriptor.Run.
func sessionHandler(run func(s *session, args [][]byte, w *resp.Writer)) func(c Client, args [][]byte, w *resp.Writer) {
	return func(c Client, args [][]byte, w *resp.Writer) { run(c.s, args, w) }
}

func multiCommand(s *session, _ [][]byte, w *resp.Writer) {
	if s.multi != nil {
		w.Error("ERR MULTI calls can not be nested")
		return
	}
	s.multi = newTransaction(&s.loop.queuedMemory, s.db, s.identity.User())
	w.Simple(reply.OK)
}

func discardCommand(s *session, _ [][]byte, w *resp.Writer) {
	if s.multi == nil {
		w.Error("ERR DISCARD without MULTI")
		return
	}
	s.discardTransaction()
	w.Simple(reply.OK)
}

// discardTransaction abandons the open transaction, if any, and unwatches all keys.
func (s *session) discardTransaction() {
	s.closeQueue()
	s.unwatch()
}

func unwatchCommand(s *session, _ [][]byte, w *resp.Writer) {
	s.unwatch()
	w.Simple(reply.OK)
}
