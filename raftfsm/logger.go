package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

// raftLogger adapts slog to hclog for Raft. Raft's info messages are of little use to operators, so they are logged at
// debug level. Nothing is formatted for a disabled level. Warnings and errors are rate-limited, because Raft repeats
// them several times a second while a replica is unreachable.
type raftLogger struct {
	hclog.Logger // discards; Raft calls none of its remaining methods
	logger       *slog.Logger
	limiter      *peer.Quiet
}

func newRaftLogger(to *slog.Logger) *raftLogger {
	return &raftLogger{hclog.NewNullLogger(), to.With("component", "raft"), &peer.Quiet{}}
}

// emit logs a message. It demotes routine warnings and harmless errors to debug level, and rate-limits the other
// warnings and errors per message and replica.
func (r *raftLogger) emit(l slog.Level, msg string, args []any) {
	if !r.logger.Enabled(context.Background(), l) {
		return
	}
	if routineWarnings[msg] {
		l = slog.LevelDebug
	}
	for _, a := range args {
		if err, ok := a.(error); ok && (isHarmless(err) || needsSnapshot(msg, err)) {
			l = slog.LevelDebug
		}
	}
	if l >= slog.LevelWarn && !r.limiter.May(msg+replicaKey(args)) {
		return
	}
	r.logger.Log(context.Background(), l, msg, args...)
}

// routineWarnings are Raft's warnings that a follower lacks entries, which is normal whenever one joins or returns.
var routineWarnings = map[string]bool{
	"failed to get previous log":                 true,
	"appendEntries rejected, sending older logs": true,
}

// needsSnapshot reports whether a message is about an entry that the log no longer has, so that a follower is sent a
// snapshot. That is how most replicas join.
func needsSnapshot(msg string, err error) bool {
	return msg == "failed to get log" && errors.Is(err, raft.ErrLogNotFound)
}

// isHarmless reports whether an error occurs in normal operation, such as a checkpoint with nothing to do, a replica
// that is not open yet, or a closed connection.
func isHarmless(err error) bool {
	if strings.Contains(err.Error(), errInstanceStopping.Error()) { // Raft passes on only the text of a checkpoint's error
		return true
	}
	var ended *net.OpError
	return errors.Is(err, raft.ErrNothingNewToSnapshot) || errors.Is(err, peer.ErrUnknownService) || errors.Is(err, peer.ErrNotMember) ||
		errors.Is(err, raft.ErrTransportShutdown) || errors.Is(err, net.ErrClosed) || errors.As(err, &ended) && ended.Op == "read" && !ended.Timeout()
}

// replicaKey concatenates the values of the log attributes that identify a replica.
func replicaKey(args []any) (key string) {
	for i := 0; i+1 < len(args); i += 2 {
		switch args[i] {
		case "peer", "target", "server-id", "from", "candidate", "follower", "id":
			key += fmt.Sprint(" ", args[i+1])
		}
	}
	return key
}

// The methods of hclog.Logger that Raft calls.

func (r *raftLogger) Debug(msg string, args ...any) { r.emit(slog.LevelDebug, msg, args) }
func (r *raftLogger) Info(msg string, args ...any)  { r.emit(slog.LevelDebug, msg, args) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.emit(slog.LevelWarn, msg, args) }
func (r *raftLogger) Error(msg string, args ...any) { r.emit(slog.LevelError, msg, args) }

func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{r.Logger, r.logger.With(args...), r.limiter}
}
