package session

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/node"
)

// A read behind unfinished calls takes its position in the open batch, and its connection moves on. It is judged by its work:
//
//	quick   Apply answers it. It counts toward the session's maxBatchedReadBytes.
//	cold    Its keys are fetched while the batch commits. If they arrive too late, it continues like a long read.
//	long    Apply captures a view of its position (engine/batch_reads.go), and a worker builds the reply (read_captured.go).
//	        The replies to later calls wait for that one.
//
// Scripts and commands such as SCAN do not name their keys. They count as cold until one of them has needed no view.
//
// Cold and long reads reserve a view, and count toward the session's maxViewBytes. At one of these limits the connection waits: for
// the disk if the read is cold, and otherwise for its calls in batches.

const (
	// maxBatchedReadBytes limits the work of a session's quick reads in unfinished batches, which build all their replies at once.
	// Reads with the flag Fast count only once the session has minCallsToMeasureReads unfinished calls.
	maxBatchedReadBytes    = 8 << 20
	minCallsToMeasureReads = 32
	// maxViewBytes is the size of the keys of a session's cold and long reads from which it adds no further ones. It limits the
	// replies that workers build before the client has read any.
	maxViewBytes = 8 << 20
	// smallKeyBytes is the size of keys up to which a read is quick without a rehearsal. It is also the presumed size of a cold key.
	smallKeyBytes = 128 << 10
	// listedKeyBytes is the presumed size of a key's name in the reply to KEYS.
	listedKeyBytes = 64
)

// readKind classifies a read for a batch.
type readKind uint8

const (
	quickRead readKind = iota
	coldRead
	unnamedRead // it may need cold keys that it does not name, or be a long script
	longRead
	waitingRead // a CACHE.FETCH that may have to wait for another client's value
)

// readCost is the expected cost of a read in a batch.
type readCost struct {
	kind  readKind
	bytes int64 // the work of a quick read, or else an upper bound on the reply
}

// batchedRead is the state of a read in a batch that is not simply answered by Apply.
type batchedRead struct {
	view       engine.ViewUse
	viewBytes  int64                // its share of maxViewBytes
	fetch      *sharedFetch         // of its cold keys; may be nil
	isUnnamed  bool                 // it was judged to be an unnamedRead
	captured   *engine.CapturedRead // set by Apply
	capturedAt time.Duration        // in node.Monotonic

	isFetch   bool          // it is a CACHE.FETCH
	leaseTerm uint64        // the term in which it may get a lease, or 0
	token     uint64        // of that lease, or 0
	leaseLeft time.Duration // of that lease or another client's, if it is captured
}

// prefetch is the set of cold keys for the reads that have joined a shard's batches in one iteration of a loop.
type prefetch struct {
	keys  keyspace.ColdSet
	fetch *sharedFetch // nil while no read uses the set
}

// sharedFetch is the fetch of such a set.
type sharedFetch struct {
	done    chan struct{}
	readers atomic.Int32 // the reads that have not stopped waiting for it
}

// readBehindCalls adds a read to the open batch, or lets it wait.
func (s *session) readBehindCalls(r *request, ls *loopShard, row *command.Command, args [][]byte) step {
	if !ls.shard.Leads() || r.awaitsCalls {
		return retry
	}
	cost := s.judgeRead(r, ls, row, args)
	if st := s.joinBatch(r, ls, row, args, cost); st != proceed {
		return st
	}
	if cost.kind == coldRead && r.exec == nil && s.awaitCold(r, ls) {
		return retry
	}
	r.awaitsCalls = true
	return retry
}

// judgeRead predicts the cost of a read from the current state. The writes in flight may make the prediction wrong.
func (s *session) judgeRead(r *request, ls *loopShard, row *command.Command, args [][]byte) (cost readCost) {
	isFast := row.Flags&command.Fast != 0 && !row.Builds // a CACHE.FETCH of a long value needs a view
	mayWait := row.Builds && row.MayBlock(args)
	s.loop.endRead() // the sizes take the lock
	switch {
	case row.Flags&command.RunsScript != 0: // it has a budget of its own
	case !isFast:
		cost.bytes = ls.reader.TotalBytes(row, r.db, args)
	case s.unfinished() >= minCallsToMeasureReads:
		cost.bytes = int64(ls.reader.Bytes(row, r.db, args))
	}
	switch {
	case row.Flags&command.LongRead != 0 && len(row.Keys) == 0:
		s.loop.beginRead(ls)
		return readCost{longRead, ls.reader.Len(r.db) * listedKeyBytes}
	case s.hasColdData(ls, row, r.db, args):
		return readCost{coldRead, max(cost.bytes, smallKeyBytes)}
	case row.Flags&command.LongRead != 0:
		return readCost{longRead, cost.bytes}
	case !isFast && !row.NamesAll(args):
		runsScripts := command.RunsScripts(row, args)
		if !s.unnamedAreQuick && (runsScripts || !ls.shard.Engine.Keys().AllWarm()) {
			return readCost{unnamedRead, max(cost.bytes, smallKeyBytes)}
		}
		if runsScripts { // a rehearsal would write to the server's log
			return cost
		}
	}
	switch {
	case !mayWait && (isFast || cost.bytes <= smallKeyBytes && s.hasRoomForRead(cost.bytes)):
		return cost
	}
	s.loop.beginRead(ls)
	switch x := ls.reader.Rehearse(row, r.db, args); {
	case mayWait && (x.Missing || !x.Answered):
		cost.kind = waitingRead
	case !x.Answered:
		cost.kind = longRead
	default:
		cost.bytes = int64(x.Effort)
	}
	return cost
}

// hasColdData reports whether a read needs the disk.
func (s *session) hasColdData(ls *loopShard, row *command.Command, db int, args [][]byte) bool {
	if ls.shard.Engine.Keys().AllWarm() {
		return false
	}
	before := ls.cold.Len()
	defer ls.cold.Truncate(before)
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&ls.cold, row, db, args)
	return ls.cold.Len() > before
}

// hasRoomForRead reports whether a quick read with the given work fits into maxBatchedReadBytes.
func (s *session) hasRoomForRead(bytes int64) bool {
	return s.batchedReadBytes == 0 || s.batchedReadBytes+bytes <= maxBatchedReadBytes
}

// joinBatch adds a read to the open batch. It returns proceed instead if the read exceeds a limit.
func (s *session) joinBatch(r *request, ls *loopShard, row *command.Command, args [][]byte, cost readCost) step {
	s.loop.endRead() // openBatch may propose, and Apply needs the lock
	held, st := s.takeReadShare(ls, args)
	if st != proceed {
		return st
	}
	b := ls.openBatch(0)
	if b != nil && s.addJudgedRead(r, b, row, args, cost) {
		b.heldWork += held
		return inFlight
	}
	ls.returnShare(held)
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	return proceed
}

// addJudgedRead adds a read to the open batch b unless it exceeds a limit, and reports whether it did.
func (s *session) addJudgedRead(r *request, b *batch, row *command.Command, args [][]byte, cost readCost) bool {
	switch {
	case row.Builds && b.owner.shard.Group.LeaderTerm() == 0: // it could get no lease
		return false
	case row.Builds && cost.kind != quickRead && row.MayBlock(args), cost.kind == coldRead && s.cold.refused:
		return false
	case cost.kind != quickRead:
		x := s.reserveView(r, b.owner, row, args, cost)
		if x != nil {
			b.addRead(s.issue(r), row, args, x)
		}
		return x != nil
	case !s.hasRoomForRead(cost.bytes):
		return false
	}
	b.addRead(s.issue(r), row, args, nil)
	b.pending[len(b.pending)-1].readBytes = cost.bytes
	s.batchedReadBytes += cost.bytes
	return true
}

// reserveView reserves a view for a cold or long read, and has its cold keys fetched. It returns nil at a limit.
func (s *session) reserveView(r *request, ls *loopShard, row *command.Command, args [][]byte, cost readCost) *batchedRead {
	e := ls.shard.Engine
	if s.viewBytes >= maxViewBytes || !e.ReserveView() {
		return nil
	}
	var fetch *sharedFetch
	if cost.kind == coldRead {
		if fetch = s.prefetch(ls, row, r.db, args); fetch == nil {
			e.ReleaseView()
			return nil
		}
	}
	x := &batchedRead{}
	if row.Builds {
		x = ls.newBatchedFetch()
	}
	x.view, x.viewBytes, x.fetch, x.isUnnamed = engine.ViewIfCold, cost.bytes, fetch, cost.kind == unnamedRead
	if cost.kind == longRead {
		x.view = engine.ViewAlways
	}
	s.viewBytes += x.viewBytes
	return x
}

// prefetch adds the cold data of a read to the shard's next fetch, and returns that fetch. The result is nil
// if the read has too many cold keys.
func (s *session) prefetch(ls *loopShard, row *command.Command, db int, args [][]byte) *sharedFetch {
	p := &ls.prefetch
	before := p.keys.Len()
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&p.keys, row, db, args)
	s.loop.endRead()
	if p.keys.Len()-before > maxCommandWindows*ls.shard.Engine.Keys().FetchWindow() {
		p.keys.Truncate(before)
		return nil
	}
	if p.fetch == nil {
		p.fetch = &sharedFetch{done: make(chan struct{})}
	}
	p.fetch.readers.Add(1)
	return p.fetch
}

// startPrefetch starts loading the keys that prefetch has collected.
func (ls *loopShard) startPrefetch() {
	f, keys := ls.prefetch.fetch, &ls.prefetch.keys
	ls.prefetch.fetch = nil
	switch {
	case f == nil:
	case keys.Len() == 0:
		close(f.done)
	default:
		o := keyspace.FetchOptions{Bulk: keys.Len() > keyspace.SmallFetch, Abandoned: func() bool { return f.readers.Load() == 0 }}
		ls.shard.Engine.Keys().StartFetchWith(keys, o, func(error) { close(f.done) }) // the reads report errors
	}
}

var _ engine.ReadTaker = (*batch)(nil)

// RestartRead implements engine.ReadTaker.
func (b *batch) RestartRead(i int) reply.Writer {
	b.dropReply(i)
	return b.pending[i].beginReply(&b.out)
}

// TryScripts implements engine.ReadTaker.
func (b *batch) TryScripts(try func() bool) {
	all := &b.scriptCalls
	own := &scriptCalls{host: all.host, reads: all.reads, probe: all.probe}
	b.out.Calls = own
	if try() {
		all.add(own)
	}
	b.out.Calls = all
}

// TakeRead implements engine.ReadTaker.
func (b *batch) TakeRead(i int, read *engine.CapturedRead) {
	n := &b.pending[i]
	if n.read == nil {
		n.read = &batchedRead{}
	}
	n.read.captured, n.read.capturedAt = read, node.Monotonic()
}

// dropReply discards the reply that call i has begun.
func (b *batch) dropReply(i int) {
	start := 0
	if i > 0 {
		start = b.pending[i-1].end
	}
	b.out.Truncate(start)
	b.out.DropNotes()
}

// releaseRead returns the shares of the limits that a call of a completed batch has held, except for a view that is in use.
func (b *batch) releaseRead(n *pendingReply) {
	s, x := n.session, n.read
	s.batchedReadBytes -= n.readBytes
	if x == nil {
		return
	}
	if x.isFetch {
		b.owner.batchedFetches--
	}
	if x.isUnnamed || x.captured != nil && x.view == engine.NoView {
		s.unnamedAreQuick = x.captured == nil
	}
	if x.captured == nil && x.view != engine.NoView {
		b.owner.shard.Engine.ReleaseView()
		s.viewBytes -= x.viewBytes
	}
}

// discardRead releases the view or the lease of a call that fails or runs again.
func (b *batch) discardRead(i int) {
	n, sh := &b.pending[i], b.owner.shard
	b.revokeLease(i)
	if n.isCaptured() {
		read := n.read.captured
		n.session.viewBytes -= n.read.viewBytes
		b.loop.host.Workers.Run(func() { _ = sh.Internal().WhileOpen(read.Close) }) // no client waits for the result
	}
}

// isFetch reports whether the call is a CACHE.FETCH outside a transaction.
func (n *pendingReply) isFetch() bool { return n.read != nil && n.read.isFetch }

// isCaptured reports whether Apply has left the call's reply to a worker.
func (n *pendingReply) isCaptured() bool { return n.read != nil && n.read.captured != nil }
