package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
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
	logger  *slog.Logger
	name    string
	args    []any
	limiter *peer.Quiet
}

var _ hclog.Logger = (*raftLogger)(nil)

func newRaftLogger(to *slog.Logger) *raftLogger {
	return &raftLogger{logger: to.With("component", "raft"), name: "raft", limiter: &peer.Quiet{}}
}

// slogLevel converts a level, mapping Info to Debug.
func slogLevel(l hclog.Level) slog.Level {
	switch {
	case l >= hclog.Error && l != hclog.Off:
		return slog.LevelError
	case l == hclog.Warn:
		return slog.LevelWarn
	case l == hclog.Trace:
		return slog.LevelDebug - 4
	default:
		return slog.LevelDebug
	}
}

func (r *raftLogger) enabled(l hclog.Level) bool {
	return r.logger.Enabled(context.Background(), slogLevel(l))
}

// emit logs a message. It demotes routine warnings and harmless errors to debug level, and rate-limits the other
// warnings and errors per message and replica.
func (r *raftLogger) emit(l hclog.Level, msg string, args []any) {
	if !r.enabled(l) {
		return
	}
	if routineWarnings[msg] {
		l = hclog.Debug
	}
	for _, a := range args {
		if err, ok := a.(error); ok && (isHarmless(err) || needsSnapshot(msg, err)) {
			l = hclog.Debug
		}
	}
	if l >= hclog.Warn && !r.limiter.May(msg+replicaKey(args)) {
		return
	}
	r.logger.Log(context.Background(), slogLevel(l), msg, args...)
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

// The methods of hclog.Logger.

func (r *raftLogger) Log(l hclog.Level, msg string, args ...any) { r.emit(l, msg, args) }
func (r *raftLogger) Trace(msg string, args ...any)              { r.emit(hclog.Trace, msg, args) }
func (r *raftLogger) Debug(msg string, args ...any)              { r.emit(hclog.Debug, msg, args) }
func (r *raftLogger) Info(msg string, args ...any)               { r.emit(hclog.Info, msg, args) }
func (r *raftLogger) Warn(msg string, args ...any)               { r.emit(hclog.Warn, msg, args) }
func (r *raftLogger) Error(msg string, args ...any)              { r.emit(hclog.Error, msg, args) }
func (r *raftLogger) IsTrace() bool                              { return r.enabled(hclog.Trace) }
func (r *raftLogger) IsDebug() bool                              { return r.enabled(hclog.Debug) }
func (r *raftLogger) IsInfo() bool                               { return r.enabled(hclog.Info) }
func (r *raftLogger) IsWarn() bool                               { return r.enabled(hclog.Warn) }
func (r *raftLogger) IsError() bool                              { return r.enabled(hclog.Error) }
func (r *raftLogger) ImpliedArgs() []any                         { return r.args }
func (r *raftLogger) Name() string                               { return r.name }
func (r *raftLogger) SetLevel(hclog.Level)                       {}

func (r *raftLogger) With(args ...any) hclog.Logger {
	all := append(append([]any(nil), r.args...), args...)
	return &raftLogger{logger: r.logger.With(args...), name: r.name, args: all, limiter: r.limiter}
}

func (r *raftLogger) Named(name string) hclog.Logger { return r.ResetNamed(r.name + "." + name) }

func (r *raftLogger) ResetNamed(name string) hclog.Logger {
	return &raftLogger{logger: r.logger, name: name, args: r.args, limiter: r.limiter}
}

func (r *raftLogger) GetLevel() hclog.Level {
	for _, l := range []hclog.Level{hclog.Trace, hclog.Debug, hclog.Warn, hclog.Error} {
		if r.enabled(l) {
			return l
		}
	}
	return hclog.Off
}

func (r *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(r.logger.Handler(), slog.LevelDebug)
}

func (r *raftLogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return r.StandardLogger(o).Writer()
}
