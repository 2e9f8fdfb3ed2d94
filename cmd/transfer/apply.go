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

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/psync"
)

// applier has a server do what a source has done, in the same order.
//
// A stretch goes as one transaction, and the next one only when that has been answered. It ends with the stage that it leads to, so the
// server has both or neither. Before it, the stage is watched and compared: a transaction whose answer was lost is known by the stage, and
// one that is still on its way has the next one do nothing. So nothing is done twice, not even by two importers at a time.
type applier struct {
	of      *master
	feed    *feed
	link    *psync.Link
	history func() string // the source's name for it
	stage   Stage         // as the server has it
	worker  *worker
	spread  *spreader // nil: the server is no cluster

	commands atomic.Int64  // that were applied
	offset   atomic.Uint64 // up to which they are
}

// worker sends the transactions of an import, one after the other.
type worker struct {
	to        *Target       // knows which node has a slot
	dialer    *Dialer       // its connections are an importer's
	learning  chan struct{} // held while the map of slots is read
	conns     map[string]*conn
	databases map[int]bool // databases that the server has
	sent      []int        // of the transaction's commands, which of the stretch they are, or one of those below
}

func newHand(to *Target, d *Dialer, learns chan struct{}) *worker {
	return &worker{to: to, dialer: d, learning: learns, conns: map[string]*conn{}, databases: map[int]bool{}}
}

func (h *worker) close() {
	for _, c := range h.conns {
		_ = c.Close()
	}
}

// The parts of a transaction besides the source's commands.
const (
	sentSelect = -1 - iota
	sentStage
)

const (
	// awayTime is how long a server may be away, or refuse everything.
	awayTime = 10 * time.Minute
	// idleBytes is how much may come that changes nothing until the stage is renewed. The source's backlog has to reach back to it.
	// Masters of a cluster send little of that but a PING now and then, and each renews the stage: after a failover the link may lead to
	// the former master. Then the stage alone says that everything is done (finish.go).
	idleBytes = 4 << 10
)

// run applies stretches until there are no more. io.EOF is no error.
func (a *applier) run(abort context.Context) error {
	var s stretch
	for abort.Err() == nil {
		if err := a.feed.take(&s); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if len(s.calls) > 0 || s.to-a.stage.Offset >= idleBytes || a.of.layout != nil {
			if err := a.apply(abort, &s); err != nil {
				return err
			}
		}
		a.commands.Add(int64(len(s.calls)))
		a.offset.Store(s.to)
		a.link.Applied(s.to)
		if s.asked {
			a.link.Acknowledge()
		}
	}
	return nil
}

// apply has a stretch done once.
func (a *applier) apply(abort context.Context, s *stretch) error {
	next := a.stage
	next.History, next.DB = a.history(), s.db
	if a.spread != nil {
		return a.spread.apply(abort, s, &a.stage, next)
	}
	if a.of.layout != nil {
		return a.applyAlone(abort, s, next)
	}
	next.Offset = s.to
	return a.worker.do(abort, 0, s, &a.stage, &next)
}

// applyAlone applies a stretch that may have commands without a key, such as FLUSHALL. With several masters these concern only a part of the server's
// keys, so they run between two transactions.
func (a *applier) applyAlone(abort context.Context, s *stretch, next Stage) error {
	from := 0
	for i, call := range s.calls {
		if !call.keyless {
			continue
		}
		if i > from {
			then := next
			then.Offset = s.calls[i-1].to
			if err := a.worker.do(abort, a.of.home, s.part(from, i), &a.stage, &then); err != nil {
				return err
			}
		}
		args, err := readCommand(bufio.NewReader(bytes.NewReader(s.bytes[s.begin(i):call.end])))
		if err != nil {
			return err
		}
		if err := a.worker.runOnAllNodes(abort, a.of, &a.stage, args); err != nil {
			return err
		}
		from = i + 1
	}
	next.Offset = s.to
	return a.worker.do(abort, a.of.home, s.part(from, len(s.calls)), &a.stage, &next)
}

// do has a stretch done once, which leads a slot from one stage to the next.
func (h *worker) do(abort context.Context, slot uint16, s *stretch, is, next *Stage) error {
	for until := time.Now().Add(awayTime); ; {
		address := h.to.addressOf(slot)
		err := h.try(address, slot, s, is, next)
		if err == nil {
			return nil
		}
		if c := h.conns[address]; c != nil { // what is queued there is forgotten with it
			_ = c.Close()
			delete(h.conns, address)
		}
		var refused ServerError
		switch {
		case errors.As(err, &refused) && refused.code() == "READONLY": // the import was given up: a restart would have cut the connection
			return errTaken
		case errors.Is(err, errTaken) || errors.Is(err, errDiffers) || !mayPass(err):
			return err
		case time.Now().After(until):
			return fmt.Errorf("nothing got on for %s: %w", awayTime, err)
		}
		select {
		case <-time.After(pause):
		case <-abort.Done():
			return err
		}
		h.refreshSlots(err)
	}
}

// refreshSlots reads the map of slots again, after a transaction has failed.
func (h *worker) refreshSlots(why error) {
	var refused ServerError
	if errors.As(why, &refused) && remedyFor(refused) == moved {
		h.to.follow(refused)
		return
	}
	select {
	case h.learning <- struct{}{}:
		if h.to.isCluster() {
			_ = h.to.refreshSlots() // what it does not know, MOVED will tell
		}
		<-h.learning
	default:
	}
}

// mayPass says whether a command that was not done may be later.
func mayPass(err error) bool {
	var refused ServerError
	if errors.Is(err, errNotImporting) || errors.Is(err, errStage) {
		return false
	}
	if !errors.As(err, &refused) {
		return true
	}
	switch refused.code() {
	case "OOM", "MISCONF", "NOREPLICAS", "EXECABORT":
		return true
	}
	return remedyFor(refused) != final
}

var (
	// errTaken is the error of an import that is not the only one, or not any more.
	errTaken = errors.New("the server does not have the import any more as this process has left it: it was emptied, " +
		"the import was ended, or another process goes on with it")
	// errTouched is the error of a transaction that has done nothing, since another one had come first.
	errTouched = errors.New("the server has something else to do for the import")
)

// try has a stretch done, or finds out that it is. After an error, both may be so, and the next try knows.
func (h *worker) try(address string, slot uint16, s *stretch, is, next *Stage) (err error) {
	c := h.conns[address]
	if c == nil {
		if c, err = h.dialer.dial(address); err != nil {
			return err
		}
		h.conns[address] = c
	}
	key := []byte(keyspace.ProgressName(slot))
	found, err := c.watch(key)
	switch {
	case err != nil:
		return err
	case found == nil || found.Copies():
		return errTaken
	case found.Offset == next.Offset: // the answer was lost
		if _, err = c.ask("UNWATCH"); err == nil {
			*is = *next
		}
		return err
	case found.Offset != is.Offset:
		return errTaken
	}
	next.Source = found.Source // somebody may have said there that the import is to end
	r, err := h.transact(c, s, key, next)
	switch {
	case err != nil:
		return err
	case r.null:
		return errTouched
	case len(r.list) != len(h.sent):
		return errReply
	}
	*is = *next
	for i, one := range r.list {
		if refused := one.divergence(); refused != "" {
			return fmt.Errorf("%w: %s: %w", errDiffers, s.name(h.sent[i]), refused)
		}
	}
	return nil
}

// watch returns the stage that the server has under a name; nil: none. If that changes, the next transaction does nothing.
func (c *conn) watch(key []byte) (*Stage, error) {
	if err := c.use(0); err != nil {
		return nil, err
	}
	if err := c.await(); err != nil {
		return nil, err
	}
	if _, err := c.out.Write(appendCommand(appendCommand(nil, []byte("WATCH"), key), []byte("IMPORT.GET"), key)); err != nil {
		return nil, err
	}
	if err := c.out.Flush(); err != nil {
		return nil, err
	}
	if _, err := c.read(0); err != nil {
		return nil, err
	}
	return stageOf(c.read(0))
}

// errDiffers is wrapped by errors about commands that the source has done, and the server has refused while it did the others.
var errDiffers = errors.New("the server has refused what the source has done")

// noSuchKey is refused to replicas of Redis too: a BITFIELD that made a key of zeros is not told to them.
const noSuchKey ServerError = "ERR no such key"

// name is a command of the stretch for people.
func (s *stretch) name(i int) string {
	switch i {
	case sentSelect:
		return "SELECT"
	case sentStage:
		return "how far the import is"
	}
	args, err := readCommand(bufio.NewReader(bytes.NewReader(s.bytes[s.begin(i):s.calls[i].end])))
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%.100q", args[:min(len(args), 3)])
}

// transact has a stretch done as a transaction, and returns what EXEC has answered. next is the stage behind it.
func (h *worker) transact(c *conn, s *stretch, key []byte, next *Stage) (r reply, err error) {
	for _, call := range s.calls {
		if !h.databases[call.db] {
			if err := c.use(call.db); err != nil {
				return r, fmt.Errorf("database %d: %w", call.db, err)
			}
			h.databases[call.db] = true
		}
	}
	if len(s.calls) > 0 {
		if err := c.use(s.calls[0].db); err != nil {
			return r, err
		}
	}
	owed := 0
	send := func(b []byte) error {
		if _, err := c.out.Write(b); err != nil {
			return err
		}
		if owed++; owed < callsAtOnce {
			return nil
		}
		return c.settle(&owed)
	}
	if err := c.SetDeadline(time.Now().Add(answerTime)); err != nil {
		return r, err
	}
	if err := send(appendCommand(nil, []byte("MULTI"))); err != nil {
		return r, err
	}
	h.sent = h.sent[:0]
	from := 0
	for i, call := range s.calls {
		if call.db != c.db {
			if err := send(appendCommand(nil, []byte("SELECT"), strconv.AppendInt(nil, int64(call.db), 10))); err != nil {
				return r, err
			}
			h.sent = append(h.sent, sentSelect)
			c.db = call.db // once EXEC is done; after an error there is another connection
		}
		if err := send(s.bytes[from:call.end]); err != nil {
			return r, err
		}
		h.sent = append(h.sent, i)
		from = call.end
	}
	if err := send(appendCommand(nil, []byte("IMPORT.SET"), key, []byte(next.String()))); err != nil {
		return r, err
	}
	h.sent = append(h.sent, sentStage)
	if _, err := c.out.Write(appendCommand(nil, []byte("EXEC"))); err != nil { // if a command was refused, it does nothing
		return r, err
	}
	if err := c.settle(&owed); err != nil {
		return r, err
	}
	if err := c.SetDeadline(time.Now().Add(answerTime)); err != nil {
		return r, err
	}
	return c.read(replyDepth)
}

// settle reads the replies that are owed. They only say that commands are queued.
func (c *conn) settle(owed *int) error {
	if err := c.out.Flush(); err != nil {
		return err
	}
	for ; *owed > 0; *owed-- {
		if err := c.SetDeadline(time.Now().Add(answerTime)); err != nil {
			return err
		}
		if _, err := c.read(0); err != nil {
			return err
		}
	}
	return nil
}
