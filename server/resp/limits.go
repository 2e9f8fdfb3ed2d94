package resp

import (
	"errors"
	"math"
)

// Limits restricts the size of a client's requests. The session owns the value, and may change it between calls to
// Next.
type Limits struct {
	// MaxBulk is the maximum length of an argument in bytes (proto-max-bulk-len).
	MaxBulk int
	// MaxInline is the maximum length in bytes of an inline command, and of a line that holds a count.
	MaxInline int
	// MaxArgs is the maximum number of arguments of a command.
	MaxArgs int
	// QueryBuffer is the maximum memory in bytes that a partially received command may use, including the slice headers
	// of its arguments (client-query-buffer-limit). 0 means no limit.
	QueryBuffer int64
	// Authenticated is false until the client has authenticated. Until then, a command is limited to 10 arguments of 16
	// KiB each.
	Authenticated bool
}

const (
	maxUnauthenticatedArgs = 10
	maxUnauthenticatedBulk = 16 << 10
)

// DefaultLimits returns redis-server 7.0's default limits for an authenticated client.
func DefaultLimits() Limits {
	return Limits{
		MaxBulk:       512 << 20,
		MaxInline:     64 << 10,
		MaxArgs:       math.MaxInt32,
		QueryBuffer:   1 << 30,
		Authenticated: true,
	}
}

// ProtocolError describes a malformed request, with Redis's text. The server replies with "-ERR " and the message, and
// then closes the connection, because the remaining input cannot be parsed.
type ProtocolError string

func (e ProtocolError) Error() string { return "Protocol error: " + string(e) }

// ErrQueryBufferLimit is returned when an incomplete command exceeds Limits.QueryBuffer. Redis closes the connection
// without a reply.
var ErrQueryBufferLimit = errors.New("closing client that reached max query buffer length")

const (
	errMultibulkLength    ProtocolError = "invalid multibulk length"
	errBulkLength         ProtocolError = "invalid bulk length"
	errMultibulkCountLine ProtocolError = "too big mbulk count string"
	errBulkCountLine      ProtocolError = "too big bulk count string"
	errInlineSize         ProtocolError = "too big inline request"
	errUnbalancedQuotes   ProtocolError = "unbalanced quotes in request"
	errLineEnd            ProtocolError = "invalid CRLF in request"
	errUnauthMultibulk    ProtocolError = "unauthenticated multibulk length"
	errUnauthBulk         ProtocolError = "unauthenticated bulk length"
)
