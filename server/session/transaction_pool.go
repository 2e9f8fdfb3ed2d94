package session

import (
	"sync"

	"github.com/larder-db/larder/server/resp"
)

// Rate limiters and job queues send a short transaction for each request, so the memory of transactions is reused. As with a plain
// command, whose arguments are in the parser's buffer, code that keeps an argument after the call has finished must copy it.

var (
	transactionPool = sync.Pool{New: func() any { return new(transaction) }}
	executionPool   = sync.Pool{New: func() any { return new(execution) }}
)

// maxReusedArgs limits the arguments of a transaction whose memory is reused.
const maxReusedArgs = 256

// argStorage holds the arguments of the first commands of a transaction.
type argStorage struct {
	args     [24][]byte
	text     [512]byte
	usedArgs int
	usedText int
}

// clone is resp.CloneArgs, which allocates only if the arguments do not fit into the storage.
func (a *argStorage) clone(args [][]byte) [][]byte {
	size := 0
	for _, arg := range args {
		size += len(arg)
	}
	if len(args) > len(a.args)-a.usedArgs || size > len(a.text)-a.usedText {
		return resp.CloneArgs(args)
	}
	end := a.usedArgs + len(args)
	clones := a.args[a.usedArgs:end:end]
	a.usedArgs = end
	for i, arg := range args {
		start := a.usedText
		a.usedText += copy(a.text[start:], arg)
		clones[i] = a.text[start:a.usedText:a.usedText]
	}
	return clones
}

// newTransaction returns an empty transaction.
func (s *session) newTransaction() *transaction {
	m := transactionPool.Get().(*transaction)
	m.db, m.checkedUser = s.db, s.account.User()
	return m
}

// recycleExecution reuses the memory of the call's transaction, which has finished or has been encoded for the leader. It does
// nothing for transactions with watched keys or server commands, to which lanes and sessions may still refer.
func (c *call) recycleExecution() {
	x := c.exec
	if x == nil || x.watcher != nil || x.serverSteps != noServerSteps || x.queued.args > maxReusedArgs {
		return
	}
	c.exec = nil

	m := x.queued
	assert(m != x.session.multi, "an open transaction is recycled")
	clear(m.queue)
	*m = transaction{queue: m.queue[:0]}
	transactionPool.Put(m)

	clear(x.steps)
	x.logged.Reset()
	*x = execution{steps: x.steps[:0], logged: x.logged}
	executionPool.Put(x)
}
