package raftfsm

import (
	"cmp"
	"context"
	"errors"
	"io"
)

// Export is the shard's last checkpoint, pinned so that it can be written to a destination other than a replica, such
// as a backup.
type Export struct {
	group   *Group
	pinned  PinnedCheckpoint
	context context.Context // cancelled when a snapshot is about to replace the store
	lease   string          // see SetLogLease
}

var errExportReplaced = errors.New("the shard's state is being replaced by a snapshot")

// exportScope is the context of the open exports, which would prevent the installation of a snapshot.
type exportScope struct {
	context.Context
	cancel context.CancelCauseFunc
}

// renewExports aborts the open exports. Later ones are not affected.
func (g *Group) renewExports() {
	ctx, cancel := context.WithCancelCause(context.Background())
	if old := g.exports.Swap(&exportScope{ctx, cancel}); old != nil {
		old.cancel(errExportReplaced)
	}
}

// Export pins the last checkpoint, and the log from its last entry on, until the result is closed. The result must be
// closed before the group.
func (g *Group) Export() (*Export, error) {
	x := &Export{group: g, context: g.exports.Load()}
	g.backupPins.set(x, 0) // retain the whole log until the checkpoint's index is known
	var err error
	if x.pinned, err = g.opts.Engine.PinCheckpoint(); err != nil {
		g.backupPins.remove(x)
		return nil, err
	}
	g.backupPins.set(x, x.Index())
	return x, nil
}

// Index returns the index of the last entry that the checkpoint includes.
func (x *Export) Index() uint64 { return x.pinned.Header().Index }

// Write writes the checkpoint in the compact format of package snapshot, throttled by Options.NewSendStep. It
// fails when ctx ends or the store is about to be replaced, but does not interrupt a blocked write to w.
func (x *Export) Write(ctx context.Context, w io.Writer) error {
	o := &x.group.opts
	w = checkedWriter{w, func() error { return cmp.Or(context.Cause(ctx), context.Cause(x.context)) }}
	_, err := x.pinned.WriteCompact(&pacedWriter{to: w, step: o.NewSendStep(true), hasSpareCPUs: o.HasSpareCPUs})
	return err
}

// WriteWithoutKeys is like Write, but omits all keys. The result is small, so it is not throttled.
func (x *Export) WriteWithoutKeys(w io.Writer) error {
	_, err := x.pinned.WriteWithoutKeys(w)
	return err
}

// WhenReplaced arranges for f to be called when a snapshot is about to replace the group's state. Calling stop cancels
// that, as with context.AfterFunc.
func (x *Export) WhenReplaced(f func()) (stop func() bool) { return context.AfterFunc(x.context, f) }

// SetLogLease names the lease that retains the log after Close. It must not be called concurrently with Close.
func (x *Export) SetLogLease(name string) { x.lease = name }

// Close unpins the checkpoint. The log after it is retained for another LendTime.
func (x *Export) Close() error {
	x.group.RenewLogLease(x.lease, x.Index())
	x.group.backupPins.remove(x)
	return x.pinned.Close()
}
