package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm/condition"
	"github.com/larder-db/larder/snapshot"
)

// A replica that needs a copy takes the files of the leader's store (engine/store/transfer.go), beside its own store. It
// asks for them in the reason of its replySend, and recognizes them by their first byte.
//
//	sender    the files of its newest checkpoint, which may be later than the one that it has offered
//	receiver  replyReopening; its owner then closes the group, replaces the store's directory, and opens the group again
//	sender    offers that checkpoint on new connections, until the reply is replyHave
//
// Each attempt pins the log and the newest files, and sends those that the receiver lacks. Once all are sent, the sender
// retains the log and repeats that offer in later attempts too. If the retained log is near its limit before that, the
// follower might lose it while catching up. The attempt then fails, and the next one is shorter.
// An attempt also ends, and releases the files that compactions have replaced, once it has cost half of the sender's free space.
//
// The files of two replicas differ, so a sender that is deposed completes its attempt. While files arrive, the receiver
// refuses the offers of later leaders, which then continue from the new store (resumesFromCheckpoint).
//
// If the files are damaged, or do not fit on a disk that has no store to delete, the next attempt sends records. That
// skips garbage, and starts a repair of the sender if a record is unreadable.

// FileOptions lets a group send and receive the files of its store.
type FileOptions struct {
	Store *store.Store
	// Cluster is the ID of the cluster.
	Cluster string
	// MinBytes is the size from which a store is sent as files.
	MinBytes int64
	// Room returns how many more bytes an incoming store, or pinned files, may take.
	Room func() int64
	// OnReceived is called with a path in the store's directory that holds a complete store, whose last entry has the given
	// index and term. The owner must then close the group and its engine, and open them again: on the new store, if the log
	// still lacks that entry. It must not block. If it is nil, the replica receives only records.
	OnReceived func(path string, index, term uint64)
}

// silentSenderHeartbeats is the number of heartbeat timeouts without data after which a later leader may replace a sender.
const silentSenderHeartbeats = 10

// reopenPollInterval is how often the sender checks whether the receiver has opened the new store.
const reopenPollInterval = 50 * time.Millisecond

var (
	errReopening    = errors.New("the replica is about to open the store that it has received")
	errSuperseded   = errors.New("a later leader supplies the replica from its log")
	errShortOfSpace = errors.New("this node is short of disk space, so it releases the files that it has pinned")
)

// fileCopyState is a group's state of sending and receiving files.
type fileCopyState struct {
	sendRecords    atomic.Bool   // the next attempt sends records
	keepFilesUntil atomic.Int64  // the uptime until which a shortage of space fails attempts instead
	receiveRecords atomic.Bool   // the replica asks for records, until it gets some
	arrivingUntil  atomic.Int64  // the uptime until which the sender of files counts as active
	received       atomic.Bool   // OnReceived has been called
	mismatchAt     atomic.Uint64 // the end of a follower's log that continueAfterCopy has tried in vain
	discarded      atomic.Bool   // the store's directory is known to have no received files
}

// fileLabelPrefix begins the label of a transfer. The rest names an opening of the sender's store, which reuses no file number.
func (g *Group) fileLabelPrefix() string {
	return fmt.Sprintf("shard %d of cluster %s ", g.opts.Group, g.opts.Files.Cluster)
}

// pinFiles returns the files to send after a replySend, or nil if records are sent. Records make the follower discard the
// files that it has, so a shortage of space soon after an attempt with files is an error instead.
func (g *Group) pinFiles(ctx context.Context, v offerReply, offered offer) (*store.Transfer, error) {
	o := g.opts.Files
	if o == nil || v.reason != store.TransferMagic || g.files.sendRecords.Swap(false) || g.IsDamaged() || o.Store.Metrics().LiveBytes < o.MinBytes {
		return nil, nil
	}
	if g.opts.ShortOfSpace() || o.Room() <= 0 {
		if int64(g.opts.Uptime()) < g.files.keepFilesUntil.Load() {
			return nil, errShortOfSpace
		}
		return nil, nil
	}
	label := g.fileLabelPrefix() + fmt.Sprintf("on %s in opening %x", g.opts.ID, g.opts.Opening)
	if v.index == offered.index { // the receiver runs 0.14.0, which accepts no other label
		label = g.fileLabelPrefix() + fmt.Sprintf("in term %d", offered.term)
	}
	t, err := o.Store.NewTransfer(ctx, label)
	if err != nil {
		g.opts.Logger.Warn("the store's files cannot be pinned; sending its records instead", "shard", g.opts.Group, "error", err)
	}
	return t, nil
}

// guardSpace returns a writer that fails if the node is short of space, or has lost half of its present room. Options.ShortOfSpace
// alone would come too late, because it counts pinned files as about to be deleted.
func (g *Group) guardSpace(w io.Writer) io.Writer {
	minRoom := g.opts.Files.Room() / 2
	return checkedWriter{w, func() error {
		if g.opts.ShortOfSpace() || g.opts.Files.Room() < minRoom {
			return errShortOfSpace
		}
		return nil
	}}
}

// duplex joins the two directions of a connection.
type duplex struct {
	io.Reader
	io.Writer
}

// sendFiles sends and closes a transfer. o is the offer that the follower has accepted.
func (g *Group) sendFiles(conn io.Reader, w io.Writer, t *store.Transfer, id raft.ServerID, o offer) (err error) {
	defer func() { err = errors.Join(err, t.Close()) }()
	o.index, o.termAtIndex = t.Meta().Index, t.Meta().Term
	sent, err := t.Send(duplex{conn, g.guardSpace(w)})
	g.files.keepFilesUntil.Store(int64(g.opts.Uptime() + g.opts.Timeouts.Stall))
	if errors.Is(err, store.ErrFilesUnusable) {
		g.files.sendRecords.Store(true)
	}
	if err != nil {
		return err
	}
	if !g.hasRoomToCatchUp(o.index) {
		return errors.New("the log has grown too much since these files; the next attempt sends those that have changed")
	}
	g.followers.get(id).pinLog(o.index)
	g.setDeliveredOffer(id, o.term, &o)
	g.opts.Logger.Info("the store's files have been sent", "shard", g.opts.Group, "index", o.index, "bytes", sent)
	return t.Finish(w)
}

// logContinuesFrom reports whether the log has the entry of a checkpoint, and hence all later ones.
func (g *Group) logContinuesFrom(index uint64) bool {
	first, err := g.opts.Log.FirstIndex()
	return index == g.durableIndex() || err == nil && first <= index
}

// deliveredOffer returns the offer of the files that a follower has got in this term, if the log continues from them.
func (g *Group) deliveredOffer(id raft.ServerID, term uint64) (o offer, ok bool) {
	delivered := g.followers.get(id).progressIn(term).deliveredFiles
	if delivered == nil {
		return o, false
	}
	if !g.logContinuesFrom(delivered.index) {
		g.setDeliveredOffer(id, term, nil)
		return o, false
	}
	return *delivered, true
}

// setDeliveredOffer records the offer of the files that a follower has got in a term. nil forgets it.
func (g *Group) setDeliveredOffer(id raft.ServerID, term uint64, o *offer) {
	g.followers.get(id).updateInTerm(term, func(p *progress) { p.deliveredFiles = o })
}

// awaitReopening repeats the offer of delivered files until the follower has opened them, or ctx ends. It then changes the
// index from which Raft continues to theirs.
func (g *Group) awaitReopening(ctx context.Context, id raft.ServerID, to raft.ServerAddress, o offer, x *openCheckpoint) (offerReply, error) {
	for {
		select {
		case <-ctx.Done():
			return offerReply{}, fmt.Errorf("the follower has not opened the files: %w", context.Cause(ctx))
		case <-time.After(reopenPollInterval):
		}
		v, err := g.repeatOffer(ctx, id, to, o)
		if err != nil || v.kind == replyFailed {
			continue
		}
		g.setDeliveredOffer(id, o.term, nil)
		if v.kind == replySend {
			return v, errors.New("the follower could not use the files")
		}
		x.meta.Index = o.index
		return v, nil
	}
}

func (g *Group) repeatOffer(ctx context.Context, id raft.ServerID, to raft.ServerAddress, o offer) (offerReply, error) {
	conn, err := g.opts.DialSnapshot(ctx, id, to)
	if err != nil {
		return offerReply{}, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer conn.Close()
	if err := o.write(conn); err != nil {
		return offerReply{}, err
	}
	return readOfferReply(conn)
}

// asksForFiles reports whether this replica asks for files in its next replySend.
func (g *Group) asksForFiles() bool {
	if g.opts.Files == nil || g.opts.Files.OnReceived == nil || g.files.receiveRecords.Load() {
		return false
	}
	// A repair works on the open store, and only an install of records ends it.
	return !g.IsDamaged() && g.damage.entries.cause.Load() == nil
}

// areFilesArriving reports whether a transfer of files is making progress.
func (g *Group) areFilesArriving() bool { return int64(g.opts.Uptime()) < g.files.arrivingUntil.Load() }

// arrivingFiles reads a transfer of files. It fails once a later leader has sent entries: that leader would not find the
// place at which a log that was reset continues its own.
type arrivingFiles struct {
	from            io.Reader
	group           *Group
	term, lastIndex uint64 // of the sender, and of the log when the transfer began
}

// Read implements io.Reader.
func (r arrivingFiles) Read(b []byte) (int, error) {
	g := r.group
	n, err := r.from.Read(b)
	if g.Term() > r.term && g.storedIndex() != r.lastIndex {
		return 0, errSuperseded
	}
	g.files.arrivingUntil.Store(int64(g.opts.Uptime() + silentSenderHeartbeats*g.opts.Timeouts.Heartbeat))
	return n, err
}

// receiveFiles receives a store, replies to the sender, and passes the store to the group's owner.
func (g *Group) receiveFiles(from io.Reader, to io.Writer, o offer) error {
	f := g.opts.Files
	g.files.discarded.Store(false)
	from = arrivingFiles{from, g, o.term, g.storedIndex()}
	defer g.files.arrivingUntil.Store(0)
	var meta store.Meta
	path, err := f.Store.ReceiveFiles(duplex{from, to}, store.ReceiveOptions{Label: g.fileLabelPrefix(), Room: f.Room,
		Accept: func(m store.Meta) (keys int64, err error) {
			if meta = m; m.Index < o.index || m.Term > o.term {
				return 0, fmt.Errorf("the files are at index %d, term %d, but index %d was offered in term %d", m.Index, m.Term, o.index, o.term)
			}
			_, stateErr := keyspace.SummarizeState(m.State)
			_, configurationErr := decodeConfiguration(m.Configuration)
			return snapshot.Header{State: m.State}.Keys(), errors.Join(stateErr, configurationErr)
		}})
	_, _, _, _, hasStore := g.opts.Engine.Durable()
	switch {
	case aof.IsNoSpace(err) && hasStore:
		g.opts.OnSnapshotNoSpace(o.index, o.termAtIndex)
	case errors.Is(err, store.ErrFilesUnusable):
		g.files.receiveRecords.Store(true)
	}
	if err != nil {
		return err
	}
	// A replica does not start with a store of a later term than its own. The leader's heartbeats raise that.
	if term, err := stableUint64(g.opts.Stable, keyCurrentTerm); err != nil || term < meta.Term {
		return errors.Join(fmt.Errorf("the files are of term %d, which this replica has not reached yet", meta.Term), err)
	}
	g.files.received.Store(true)
	defer f.OnReceived(path, meta.Index, meta.Term)
	return offerReply{kind: replyReopening, term: o.term, index: meta.Index}.write(to)
}

// discardFiles removes the files of earlier transfers. The caller holds the receiveSlot.
func (g *Group) discardFiles() {
	if g.opts.Files == nil || g.files.discarded.Load() {
		return
	}
	err := g.opts.Files.Store.DiscardReceivedFiles()
	if g.files.discarded.Store(err == nil); err != nil {
		g.opts.Logger.Debug("the files of an incomplete copy cannot be removed", "shard", g.opts.Group, "error", err)
	}
}

// DiscardUnusedFiles removes the files of an interrupted transfer if the replica has caught up in another way. The
// owner calls it periodically.
func (g *Group) DiscardUnusedFiles() {
	if g.files.discarded.Load() || g.condition().Has(condition.Leaderless|condition.Behind|condition.Lagging) {
		return
	}
	if release, ok := g.receiveSlot.acquire(0, func() {}); ok {
		defer release()
		g.discardFiles()
	}
}
