package control

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
)

// ShardLog proposes a migration's commands to a shard, wherever its leader is.
type ShardLog interface {
	// Propose applies the commands consecutively and in order, and returns their replies. After an error that wraps
	// raftfsm.ErrIndeterminate they may have been applied, or may still be. After any other error they were not.
	Propose(ctx context.Context, commands [][][]byte) ([]LogReply, error)
}

// LogReply is the reply to an internal command: an error text, a list of integers, or neither for OK.
type LogReply struct {
	Error   string  `json:"error,omitempty"`
	Numbers []int64 `json:"numbers,omitempty"`
}

// Err returns the reply's error, or nil.
func (r *LogReply) Err() error {
	if r.Error == "" {
		return nil
	}
	return command.SlotError(r.Error)
}

// FirstNumber returns the first integer of the reply, or 0 if there is none.
func (r *LogReply) FirstNumber() int64 {
	if len(r.Numbers) == 0 {
		return 0
	}
	return r.Numbers[0]
}

// GroupLog implements ShardLog for a shard that this node leads.
type GroupLog struct {
	Group interface{ Propose(*raftfsm.Proposal) }
	// Loop is the pseudo event loop ID in the origin of the entries.
	Loop uint32
	// Brake, if set, returns an ErrBusy when the commands cannot be accepted now.
	Brake func(commands [][][]byte) error
}

// Propose implements ShardLog. The commands may come from another node, so it rejects all but those of migrations and
// the settings of databases.
func (g GroupLog) Propose(ctx context.Context, commands [][][]byte) ([]LogReply, error) {
	replies := &LogReplies{List: make([]LogReply, len(commands))}
	if g.Brake != nil {
		if err := g.Brake(commands); err != nil {
			return nil, err
		}
	}
	batch := &engine.Batch{Replies: replies}
	batch.Grow(encodedBound(commands))
	for _, args := range commands {
		desc, err := command.MigrationDescriptor(args)
		if err != nil {
			return nil, err
		}
		batch.AddWrite(desc, 0, args)
	}
	answered := make(chan error, 1)
	g.Group.Propose(&raftfsm.Proposal{
		Batch: batch,
		Loop:  g.Loop,
		Done:  func(_ *raftfsm.Proposal, err error) { answered <- err },
	})
	select {
	case err := <-answered:
		if err != nil {
			return nil, err
		}
		return replies.List, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, context.Cause(ctx))
	}
}

// LogReplies collects the replies of a batch.
type LogReplies struct{ List []LogReply }

func (l *LogReplies) Begin(i int) reply.Writer { return logWriter{reply.Discard, &l.List[i]} }
func (l *LogReplies) End(int)                  {}

// logWriter is a reply.Writer that fills in a LogReply.
type logWriter struct {
	reply.Writer
	to *LogReply
}

func (w logWriter) Int(n int64)       { w.to.Numbers = append(w.to.Numbers, n) }
func (w logWriter) Error(text string) { w.to.Error = text }
