package session

import (
	"sync"

	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// Rate limiters and job queues send a short transaction for each request, so the memory of transactions is reused. As with a plain
// command, whose arguments are in the parser's buffer, code that keeps an argument after the call has finished must copy it.

var (
	transactionPool = sync.Pool{New: func() any { return new(transaction) }}
	executionPool   = sync.Pool{New: func() any { return new(execution) }}
)

// newTransaction returns an empty transaction of a user in the database db.
func newTransaction(memory *multi.Account, db int, user *acl.User) *transaction {
	m := transactionPool.Get().(*transaction)
	m.Open(memory, db)
	m.scriptRoute, m.checkedUser = scriptRoute{}, user
	return m
}

// recycleExecution reuses the memory of the call's transaction, which has finished or has been encoded for the leader. It does
// nothing for transactions with watched keys or server commands, to which lanes and sessions may still refer.
func (c *call) recycleExecution() {
	x := c.exec
	if x == nil || x.watcher != nil || x.serverSteps != multi.NoServerSteps || !x.queued.IsReusable() {
		return
	}
	c.exec = nil

	x.queued.Reset()
	transactionPool.Put(x.queued)

	clear(x.steps)
	x.logged.Reset()
	*x = execution{steps: x.steps[:0], logged: x.logged}
	executionPool.Put(x)
}
