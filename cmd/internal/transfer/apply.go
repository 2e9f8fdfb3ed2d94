package transfer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/internal/replyio"
)

// applier applies the replication stream of one source master to the target, in order and exactly once.
//
// Each chunk is sent as one transaction, and only after the previous transaction has been answered. The last command of
// the transaction stores the new stage, so the target has either both the chunk and the stage or neither. Before each
// transaction the applier watches the stored stage and compares it with the expected one. The comparison detects a
// transaction that succeeded although its reply was lost, and the WATCH aborts a retry if the earlier attempt was still
// in flight. No command is therefore applied twice, even if two importers run concurrently.
type applier struct {
	master        *master
	feed          *feed
	link          *psync.Link
	replicationID func() string // returns the source's current replication ID
	stage         psync.Stage   // the stage stored on the target
	indexes       *indexTracker
	claims        *databaseClaims // nil if the import has the whole server
	libraries     *libraryGuard   // likewise
	// nil if the target is a cluster
	worker *worker
	spread *spreader // nil unless the target is a cluster

	commands atomic.Int64  // number of commands applied
	offset   atomic.Uint64 // replication offset up to which the stream is applied
}

// worker sends the transactions of an import to the target, one at a time.
type worker struct {
	feed       *feed         // records the commands with unknown options
	target     *Target       // maps slots to nodes
	dialer     *Dialer       // opens connections in importer mode
	refreshSem chan struct{} // semaphore, held while a worker refreshes the slot map
	// by node address
	conns     map[string]*conn
	databases map[int]bool // databases known to exist on the target
	sent      []int        // for each command of the last transaction: its index in the chunk, sentSelect or sentStage
}

func newWorker(from *feed, to *Target, d *Dialer, refreshSem chan struct{}) *worker {
	return &worker{feed: from, target: to, dialer: d, refreshSem: refreshSem, conns: map[string]*conn{}, databases: map[int]bool{}}
}

func (h *worker) close() {
	for _, c := range h.conns {
		_ = c.Close()
	}
}

// Values in worker.sent for the commands that the importer itself adds to a transaction.
const (
	sentSelect = -1 - iota
	sentStage
)

const (
	// outageTimeout is how long the importer keeps retrying while a server is unreachable or returns temporary errors.
	outageTimeout = 10 * time.Minute
	// maxIdleBytes is how far the stream may advance without any write before the stage is stored again. The source's
	// replication backlog must reach back to the stored offset for an import to resume.
	//
	// The limit does not apply to the masters of a cluster, whose stage is stored after every chunk. They send little
	// idle traffic besides an occasional PING, and after a failover the link may lead to the former master, so that
	// only the stage can tell Finish that the importer has caught up.
	maxIdleBytes = 4 << 10
)

// run applies chunks from the feed until the stream ends or abort is cancelled. Neither is an error.
func (a *applier) run(abort context.Context) error {
	var s chunk
	for abort.Err() == nil {
		if err := a.feed.take(&s); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := a.claims.extend(s.databases); err != nil {
			return err
		}
		if len(s.calls) > 0 || s.endOffset-a.stage.Offset >= maxIdleBytes || a.master.layout != nil {
			if err := a.apply(abort, &s); err != nil {
				return err
			}
		}
		a.commands.Add(int64(len(s.calls)))
		a.offset.Store(s.endOffset)
		a.link.Applied(s.endOffset)
		if s.ackRequested {
			a.link.Acknowledge()
		}
	}
	return nil
}

// applyWrites applies a chunk without index commands exactly once, and advances the stage.
func (a *applier) applyWrites(abort context.Context, s *chunk) error {
	next := a.stage
	next.History, next.DB = a.replicationID(), s.db
	if a.spread != nil {
		return a.spread.apply(abort, s, &a.stage, next)
	}
	return a.applyToStandalone(abort, s, next)
}

// applyToStandalone applies a chunk to a standalone target. Commands that are marked as keyless run between two
// transactions.
func (a *applier) applyToStandalone(abort context.Context, s *chunk, next psync.Stage) error {
	from := 0
	for i, call := range s.calls {
		if !call.keyless {
			continue
		}
		if i > from {
			then := next
			then.Offset, then.DB = s.calls[i-1].endOffset, s.calls[i-1].sourceDB
			if err := a.worker.applyWithRetry(abort, a.master.home, s.slice(from, i), &a.stage, &then); err != nil {
				return err
			}
		}
		args, err := s.arguments(i)
		if err != nil {
			return err
		}
		if a.libraries != nil && bytes.EqualFold(args[0], []byte("FUNCTION")) {
			err = a.libraries.apply(abort, a, call.db, args)
		} else {
			err = a.worker.runOnAllNodes(abort, a.master, &a.stage, call.db, args)
		}
		if err != nil {
			return err
		}
		from = i + 1
	}
	next.Offset = s.endOffset
	return a.worker.applyWithRetry(abort, a.master.home, s.slice(from, len(s.calls)), &a.stage, &next)
}

// applyWithRetry applies a chunk exactly once on the node that owns slot, and advances the slot's stage from current to
// next. It retries after temporary errors for up to outageTimeout. On success *current equals *next.
func (h *worker) applyWithRetry(abort context.Context, slot uint16, s *chunk, current, next *psync.Stage) error {
	for until := time.Now().Add(outageTimeout); ; {
		address := h.target.addressOf(slot)
		err := h.tryApply(address, slot, s, current, next)
		if err == nil {
			return nil
		}
		if c := h.conns[address]; c != nil { // closing it discards any commands queued since MULTI
			_ = c.Close()
			delete(h.conns, address)
		}
		var refused ServerError
		switch {
		// the import was abandoned; a restart would have closed the connection
		case errors.As(err, &refused) && refused.code() == "READONLY":
			return errImportLost
		case errors.Is(err, errImportLost) || errors.Is(err, errDiverged) || !isRetryable(err):
			return err
		case time.Now().After(until):
			return fmt.Errorf("no progress for %s: %w", outageTimeout, err)
		}
		select {
		case <-time.After(retryDelay):
		case <-abort.Done():
			return err
		}
		h.refreshSlots(err)
	}
}

// refreshSlots updates the slot map after a transaction failed with the given error. It applies a MOVED redirection
// directly. Otherwise it reads the whole map, unless another worker is already doing so.
func (h *worker) refreshSlots(why error) {
	var refused ServerError
	if errors.As(why, &refused) && classifyError(refused) == classMoved {
		h.target.applyMoved(refused)
		return
	}
	select {
	case h.refreshSem <- struct{}{}:
		if h.target.isCluster() {
			_ = h.target.refreshSlots() // MOVED replies correct a stale map
		}
		<-h.refreshSem
	default:
	}
}

// isRetryable reports whether a command that failed with err may succeed if it is sent again.
func isRetryable(err error) bool {
	var refused ServerError
	if errors.Is(err, errNotImporting) || errors.Is(err, errBadStage) || errors.Is(err, errDatabaseInUse) || errors.Is(err, errIncompatible) ||
		errors.Is(err, errLibraryConflict) {
		return false
	}
	if !errors.As(err, &refused) {
		return true
	}
	switch refused.code() {
	case "OOM", "MISCONF", "NOREPLICAS", "EXECABORT":
		return true
	}
	return classifyError(refused) != classPermanent
}

var (
	// errImportLost means that the stage on the target is not the one that this process stored last.
	errImportLost = errors.New("the import's state on the target has changed: the target was emptied, " +
		"the import was ended, or another process has taken it over")
	// errWatchAborted means that EXEC did nothing because the watched stage changed first.
	errWatchAborted = errors.New("the import's state on the target changed during the transaction")
)

// tryApply makes one attempt to apply a chunk, or detects that an earlier attempt succeeded. After a connection error
// the outcome is unknown; the next attempt learns it from the stored stage.
func (h *worker) tryApply(address string, slot uint16, s *chunk, current, next *psync.Stage) (err error) {
	c := h.conns[address]
	if c == nil {
		if c, err = h.dialer.dial(address); err != nil {
			return err
		}
		h.conns[address] = c
	}
	found, err := c.watchStage(h.dialer.location, slot)
	switch {
	case err != nil:
		return err
	case found == nil || found.Copies():
		return errImportLost
	case found.Offset == next.Offset: // an earlier attempt succeeded, but its reply was lost
		if _, err = c.callStrings("UNWATCH"); err == nil {
			*current = *next
		}
		return err
	case found.Offset != current.Offset:
		return errImportLost
	}
	next.Source = found.Source // preserve a finishSuffix that Finish may have added
	r, err := h.execChunk(c, s, slot, next)
	switch {
	case err != nil:
		return err
	case r.null:
		return errWatchAborted
	case len(r.list) != len(h.sent):
		return errBadReply
	}
	*current = *next
	for i, one := range r.list {
		if err := h.checkReply(s, h.sent[i], one.divergence()); err != nil {
			return err
		}
	}
	return nil
}

// checkReply fails if the target has refused a command of a chunk, unless the import may skip that. i is an element of h.sent.
func (h *worker) checkReply(s *chunk, i int, refused ServerError) error {
	if refused == "" {
		return nil
	}
	diverged := fmt.Errorf("%w: %s: %w", errDiverged, s.describeCommand(i), refused)
	if i < 0 || !isUnknownOption(refused) {
		return diverged
	}
	if !h.feed.skipUnsupported {
		return fmt.Errorf("%w; Larder lacks one of its options: use --skip-unsupported to skip such commands", diverged)
	}
	args, err := s.arguments(i)
	if err != nil {
		return err
	}
	return h.feed.skipUnknown(describeUnknownOption(args), args)
}

// arguments parses command i.
func (s *chunk) arguments(i int) ([][]byte, error) {
	return readCommand(bufio.NewReader(bytes.NewReader(s.bytes[s.commandStart(i):s.calls[i].end])))
}

// watchStage watches the stage of a slot and returns it, or nil if there is none. The next transaction on the
// connection aborts if the stage changes.
func (c *conn) watchStage(at stageLocation, slot uint16) (*psync.Stage, error) {
	key := at.name(slot)
	if err := c.selectDB(at.db); err != nil {
		return nil, err
	}
	if err := c.setReplyDeadline(); err != nil {
		return nil, err
	}
	if _, err := c.out.Write(replyio.AppendCommand(replyio.AppendCommand(nil, []byte("WATCH"), key), []byte("IMPORT.GET"), key)); err != nil {
		return nil, err
	}
	if err := c.out.Flush(); err != nil {
		return nil, err
	}
	if _, err := c.read(0); err != nil {
		return nil, err
	}
	return parseStageReply(c.read(0))
}

// errDiverged is wrapped when the target rejects a command that succeeded on the source. The other commands of the
// transaction have been applied, so the two data sets now differ.
var errDiverged = errors.New("the target rejected a command that succeeded on the source")

// noSuchKey is an error that Redis's own replicas also get: Redis does not replicate a BITFIELD that only creates a
// zero-filled key.
const noSuchKey ServerError = "ERR no such key"

// describeCommand formats a command for an error message. i is an element of worker.sent.
func (s *chunk) describeCommand(i int) string {
	switch i {
	case sentSelect:
		return "SELECT"
	case sentStage:
		return "the update of the import's progress"
	}
	args, err := s.arguments(i)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%.100q", args[:min(len(args), 3)])
}

// execChunk sends a chunk as one transaction that also stores next for slot, and returns the reply to EXEC. It records
// the transaction's commands in h.sent.
func (h *worker) execChunk(c *conn, s *chunk, slot uint16, next *psync.Stage) (r reply, err error) {
	for _, call := range s.calls {
		if !h.databases[call.db] {
			if err := c.selectDB(call.db); err != nil {
				return r, fmt.Errorf("database %d: %w", call.db, err)
			}
			h.databases[call.db] = true
		}
	}
	if len(s.calls) > 0 {
		if err := c.selectDB(s.calls[0].db); err != nil {
			return r, err
		}
	}
	pending := 0
	send := func(b []byte) error {
		if _, err := c.out.Write(b); err != nil {
			return err
		}
		if pending++; pending < maxPipelined {
			return nil
		}
		return c.readQueuedReplies(&pending)
	}
	if err := c.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return r, err
	}
	if err := send(replyio.AppendCommand(nil, []byte("MULTI"))); err != nil {
		return r, err
	}
	h.sent = h.sent[:0]
	sendSelect := func(db int) error {
		if db == c.db {
			return nil
		}
		h.sent = append(h.sent, sentSelect)
		c.db = db // true once EXEC has run; after an error the connection is discarded
		return send(replyio.AppendCommand(nil, []byte("SELECT"), strconv.AppendInt(nil, int64(db), 10)))
	}
	from := 0
	for i, call := range s.calls {
		if err := sendSelect(call.db); err != nil {
			return r, err
		}
		if err := send(s.bytes[from:call.end]); err != nil {
			return r, err
		}
		h.sent = append(h.sent, i)
		from = call.end
	}
	at := h.dialer.location
	if err := sendSelect(at.db); err != nil {
		return r, err
	}
	if err := send(replyio.AppendCommand(nil, []byte("IMPORT.SET"), at.name(slot), []byte(next.String()))); err != nil {
		return r, err
	}
	h.sent = append(h.sent, sentStage)
	// EXEC does nothing if a queued command was rejected
	if _, err := c.out.Write(replyio.AppendCommand(nil, []byte("EXEC"))); err != nil {
		return r, err
	}
	if err := c.readQueuedReplies(&pending); err != nil {
		return r, err
	}
	if err := c.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return r, err
	}
	return c.read(maxReplyDepth)
}

// readQueuedReplies flushes the connection and reads *pending replies, which only acknowledge MULTI and queued
// commands. It returns the first error.
func (c *conn) readQueuedReplies(pending *int) error {
	if err := c.out.Flush(); err != nil {
		return err
	}
	for ; *pending > 0; *pending-- {
		if err := c.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
			return err
		}
		if _, err := c.read(0); err != nil {
			return err
		}
	}
	return nil
}
