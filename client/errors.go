package client

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

var (
	// ErrNone means that the value does not exist. A loader returns it, and the cache remembers it for Keep.None.
	ErrNone = errors.New("client: there is no such value")
	// ErrAway means that no server was reachable, so nothing was changed.
	ErrAway = errors.New("client: the server cannot be reached")
	// ErrUnknown means that a command may or may not have been applied: its reply was lost, or the server does not know
	// the outcome.
	ErrUnknown = errors.New("client: the outcome is unknown")
	// ErrLost means that another client may hold the lock by now. It is the cause of the lock's context, and Unlock
	// returns it.
	ErrLost = errors.New("client: the lock was lost")
	// ErrMissing is returned by Peek on a cache miss.
	ErrMissing = errors.New("client: the cache has no value")
	// ErrDenied means that the server rejected the user name or the password.
	ErrDenied = errors.New("client: the server rejected the credentials")
	// ErrLimits means that a Limiter's limits are invalid, so it rejects every request.
	ErrLimits = errors.New("client: invalid limits")
	// ErrClosed means that the DB has been closed.
	ErrClosed = errors.New("client: closed")
)

// ErrHeld means that another client holds a lock. Extract it with errors.As, or test for it with errors.Is(err,
// ErrHeld{}).
type ErrHeld struct {
	Owner string        // the holder's ID, as returned by CACHE.LOCK and GET
	For   time.Duration // the time until the lock expires, unless it is renewed
}

func (e ErrHeld) Error() string {
	return fmt.Sprintf("client: the lock is held by %q for another %v", e.Owner, e.For)
}

// Is makes every ErrHeld match ErrHeld{}.
func (e ErrHeld) Is(target error) bool { return target == ErrHeld{} }

// PanicError is returned to the callers of a loader that panicked.
type PanicError struct {
	Value any    // the argument of panic
	Stack []byte // the stack of the goroutine that panicked
}

func (e *PanicError) Error() string { return fmt.Sprintf("client: the loader panicked: %v", e.Value) }

// Unwrap returns the value if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// replyError is an error reply from the server. The prefix "ERR " is removed, because some libraries omit it.
type replyError string

func newReplyError(text string) replyError { return replyError(strings.TrimPrefix(text, "ERR ")) }

func (e replyError) Error() string { return string(e) }

// Is makes an INDETERMINATE reply match ErrUnknown.
func (e replyError) Is(target error) bool {
	return target == ErrUnknown && strings.HasPrefix(string(e), "INDETERMINATE")
}

// isUnknownCommand reports whether the server does not have the command. Redis returns this for Larder's own commands.
func isUnknownCommand(err error) bool {
	reply, ok := errors.AsType[replyError](err)
	return ok && strings.HasPrefix(string(reply), "unknown command")
}

// isDenied reports whether the server rejected the credentials.
func isDenied(err error) bool {
	reply, ok := errors.AsType[replyError](err)
	return ok && (strings.HasPrefix(string(reply), "WRONGPASS") || strings.HasPrefix(string(reply), "NOAUTH"))
}

// isTemporary reports whether the server rejected a command temporarily, without applying it.
func isTemporary(err error) bool {
	reply, ok := errors.AsType[replyError](err)
	if !ok {
		return false
	}
	word, _, _ := strings.Cut(string(reply), " ")
	switch word {
	case "LOADING", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "UNBLOCKED", "READONLY":
		return true
	}
	return false
}

// isPermanent reports whether the server has refused a command for a reason that lasts until an operator intervenes.
func isPermanent(err error) bool {
	reply, ok := errors.AsType[replyError](err)
	if !ok || isTemporary(err) || errors.Is(err, ErrUnknown) {
		return false
	}
	word, _, _ := strings.Cut(string(reply), " ")
	return word != "MOVED" && word != "ASK" && word != "BUSY" && !strings.HasPrefix(string(reply), "max number of clients")
}
