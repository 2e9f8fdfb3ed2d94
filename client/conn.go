package client

import (
	"context"
	"time"
)

// conn abstracts the underlying Redis client library. It is implemented for rueidis and go-redis.
type conn interface {
	// do pipelines the commands and stores one answer for each. It does not retain the slices. An error reply becomes a
	// replyError, and a null reply nil. Other values are string, int64 or []any, except for short arrays, which
	// answer.items returns.
	do(ctx context.Context, commands []command, answers []answer)
	// tracks reports whether the conn receives invalidations for the keys that it has read.
	tracks() bool
	// maxBlock returns the longest timeout that a blocking command may use.
	maxBlock() time.Duration
	close()
}

// command is a Redis command with the hints that a conn needs to send it.
type command struct {
	args       []string
	key        string // selects the slot; if empty, any server will do
	idempotent bool   // the command may be retried
	blocking   bool   // the command may block, so it needs its own connection
}

// answer is the reply to a command, or the error that prevented it.
type answer struct {
	value  any
	err    error
	inline bool // the reply is an array, stored in list[:count] instead of value
	count  int
	list   [maxItems]item
}

// item is a string or an integer in an array reply. Null is the zero item.
type item struct {
	text   string
	number int64
}

// maxItems is the length of the longest array reply that the client reads.
const maxItems = 5

// items returns the elements of an array reply of length n, or nil for any other reply.
func (a *answer) items(n int) []item {
	if list, ok := a.value.([]any); ok && len(list) == n && n <= maxItems {
		for i, value := range list {
			a.list[i].text, _ = value.(string)
			a.list[i].number, _ = value.(int64)
		}
		return a.list[:n]
	}
	if !a.inline || a.count != n {
		return nil
	}
	return a.list[:n]
}
