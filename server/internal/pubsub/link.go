package pubsub

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/internal/replyio"
)

// HearCommand is the command with which a node subscribes at a source. Its arguments are the kind, the name, and the
// number of clients for the source to count. Without the number, it unsubscribes the node. The source replies OK, and
// sends messages as RESP3 pushes.
const HearCommand = "LARDER.HEAR"

// Kinds maps each Kind to its name in HearCommand.
var Kinds = [...]string{Channel: "channel", Pattern: "pattern", ShardChannel: "shard"}

// topic identifies a channel, a pattern or a shard channel.
type topic struct {
	kind Kind
	name string
}

// link is the connection to one source. Its main goroutine dials, reads, and redials after a failure. While it is
// connected, a second goroutine writes.
type link struct {
	relay      *Relay
	node       string
	ctx        context.Context
	stop       context.CancelFunc
	wakeWriter chan struct{} // signals that unsent has entries

	// The relay's lock guards the fields below.
	connected    bool               // changes are recorded in unsent
	unsent       map[topic]struct{} // topics whose client count must be sent to the source
	unacked      []sentBatch        // batches that await replies, oldest first
	ackedChanges uint64             // number of subscription changes that the source has acknowledged
	replied      bool               // the source has replied on the current connection
	unresponsive bool               // the source did not reply to the last attempt, so waiters ignore it
	failedAt     time.Time          // when the latest connection or attempt ended; zero if none has
}

// sentBatch describes commands that were sent in one write.
type sentBatch struct {
	pendingReplies int
	changes        uint64 // the link's ackedChanges once all replies have arrived
	isLast         bool   // it has left no topic unsent
}

// signalWriter wakes writeLoop without blocking.
func (l *link) signalWriter() {
	select {
	case l.wakeWriter <- struct{}{}:
	default: // a signal is already pending
	}
}

// redialDelay is the delay before reconnecting to a source.
const redialDelay = 100 * time.Millisecond

// run connects to the source and serves the connection, and reconnects after each failure until the link is stopped.
func (l *link) run() {
	r := l.relay
	for l.ctx.Err() == nil {
		dialCtx, cancel := context.WithTimeout(l.ctx, relayTimeout)
		conn, err := r.opts.Dial(dialCtx, l.node)
		cancel()
		if err == nil {
			err = l.serve(conn)
		}
		r.mu.Lock()
		l.unresponsive, l.replied, l.ackedChanges = !l.replied, false, 0
		l.connected, l.unsent, l.failedAt = false, map[topic]struct{}{}, time.Now()
		r.mu.Unlock()
		if l.ctx.Err() == nil {
			r.opts.Log.Debug("no pub/sub connection to a node; retrying", "node", l.node, "error", err)
		}
		r.releaseWaiters(time.Now())
		select {
		case <-l.ctx.Done():
		case <-time.After(redialDelay):
		}
	}
}

// serve sends all subscriptions to the source, and then relays its messages until the connection fails or the link is
// stopped. It closes conn.
func (l *link) serve(conn net.Conn) error {
	l.markAllUnsent()
	ctx, cancel := context.WithCancel(l.ctx)
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // unblocks reads and writes
	writerDone := make(chan struct{})
	l.relay.running.Go(func() {
		defer close(writerDone)
		defer cancel()
		l.writeLoop(ctx, conn)
	})
	err := l.readLoop(bufio.NewReaderSize(conn, 64<<10))
	cancel()
	_ = conn.Close()
	<-writerDone
	return err
}

// markAllUnsent prepares the link for a new connection, on which the source has none of this node's subscriptions.
func (l *link) markAllUnsent() {
	r := l.relay
	r.mu.Lock()
	l.connected = true // before listing the names, so that concurrent changes are sent too
	r.mu.Unlock()
	var all []topic
	for kind := range numKinds {
		for _, name := range r.hub.Names(kind, nil) {
			all = append(all, topic{kind, name})
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l.unacked = nil
	for _, s := range all {
		l.unsent[s] = struct{}{}
	}
	l.signalWriter()
}

// linkWriteTimeout is the timeout for writing one batch of commands to a source.
const linkWriteTimeout = 10 * time.Second

// maxBatchCommands is the maximum number of commands in one write.
const maxBatchCommands = 1024

// writeLoop sends the current client count of each unsent topic to the source, until ctx is done or a write fails.
func (l *link) writeLoop(ctx context.Context, conn net.Conn) {
	r := l.relay
	var b []byte
	for first := true; ; first = false {
		list := make([]topic, 0, 16)
		r.mu.Lock()
		for s := range l.unsent {
			if len(list) == maxBatchCommands {
				break
			}
			list = append(list, s)
			delete(l.unsent, s)
		}
		more := len(l.unsent) > 0
		if n := len(list); n > 0 || first {
			changes := r.mu.changes
			if more {
				changes = l.ackedChanges
			}
			l.unacked = append(l.unacked, sentBatch{max(n, 1), changes, !more})
		}
		r.mu.Unlock()
		if b = b[:0]; first && len(list) == 0 {
			b = appendHear(b, topic{}, 0, false) // a no-op, whose reply shows that the source is reachable
		}
		for _, s := range list { // the lock is released, but a concurrent change marks its topic unsent again
			b = appendHear(b, s, r.hub.localClients(s.kind, s.name), r.opts.Counts)
		}
		_ = conn.SetWriteDeadline(time.Now().Add(linkWriteTimeout)) // on a closed connection, Write fails too
		if _, err := conn.Write(b); err != nil {
			return
		}
		if more {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-l.wakeWriter:
		}
	}
}

// appendHear appends a HearCommand to b. If clients is 0, the command unsubscribes. Otherwise it subscribes, and
// reports clients as the count if reportCount is set, and 0 if not.
func appendHear(b []byte, s topic, clients int, reportCount bool) []byte {
	argc := 3
	if clients > 0 {
		argc = 4
	}
	b = redcon.AppendArray(b, argc)
	b = redcon.AppendBulkString(b, HearCommand)
	b = redcon.AppendBulkString(b, Kinds[s.kind])
	b = redcon.AppendBulkString(b, s.name)
	if clients > 0 {
		if !reportCount {
			clients = 0
		}
		b = redcon.AppendBulkString(b, strconv.Itoa(clients))
	}
	return b
}

// readLoop handles the source's replies and messages until an error occurs. While the hub is full it stops reading,
// which applies backpressure to the source.
func (l *link) readLoop(in *bufio.Reader) error {
	h := l.relay.hub
	var nextID uint64
	held, err := l.catchUp(in)
	if err != nil {
		return err
	}
	for {
		var elements [][]byte
		if len(held) > 0 {
			elements, held[0] = held[0], nil
			held = held[1:]
		} else if elements, err = readPush(in); err != nil {
			return err
		}
		id := nextID
		nextID = 0
		switch {
		case elements == nil:
			l.handleReply()
		case string(elements[0]) == idPush && len(elements[1]) == 8:
			nextID = binary.LittleEndian.Uint64(elements[1])
		case len(elements) == 3 && string(elements[0]) == "message":
			h.publishRelayed(id, Channel, elements[1], elements[1], elements[2])
		case len(elements) == 3 && string(elements[0]) == "smessage":
			h.publishRelayed(id, ShardChannel, elements[1], elements[1], elements[2])
		case len(elements) == 3 && string(elements[0]) == "sunsubscribe": // the node sends no more messages for this channel
		case len(elements) == 4 && string(elements[0]) == "pmessage":
			h.publishRelayed(id, Pattern, elements[1], elements[2], elements[3])
		default:
			return fmt.Errorf("%w: %.40q", errUnexpectedReply, elements[0])
		}
		for h.IsFull() && l.ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
	}
}

// heldPushOverhead is the memory of a push that catchUp holds, beyond its elements.
const heldPushOverhead = 128

// catchUp lets the messages that a failed link has missed precede the next ones. The gap ends only when the source has all
// subscriptions again, so it returns the replies and pushes that it has read until then, up to maxQueuedBytes.
func (l *link) catchUp(in *bufio.Reader) (held [][][]byte, _ error) {
	r := l.relay
	r.mu.Lock()
	hasFailed := !l.failedAt.IsZero()
	r.mu.Unlock()
	if !hasFailed || r.opts.CatchUp == nil {
		return nil, nil
	}
	for replies, size := 0, 0; !l.hasResubscribed(replies) && size < maxQueuedBytes; {
		elements, err := readPush(in)
		if err != nil {
			return nil, err
		}
		held = append(held, elements)
		if elements == nil {
			replies++
		}
		size += heldPushOverhead
		for _, element := range elements {
			size += len(element)
		}
	}
	r.opts.CatchUp(l.ctx, l.node)
	return held, nil
}

// hasResubscribed reports whether the given number of unhandled replies acknowledges all subscriptions of a new connection.
func (l *link) hasResubscribed(replies int) bool {
	l.relay.mu.Lock()
	defer l.relay.mu.Unlock()
	for _, batch := range l.unacked {
		replies -= batch.pendingReplies
		if batch.isLast {
			return replies >= 0
		}
	}
	return false
}

// handleReply counts a reply from the source. If the reply completes a batch, it releases the waiters that the batch
// satisfies.
func (l *link) handleReply() {
	r := l.relay
	r.mu.Lock()
	done := false
	l.replied, l.unresponsive = true, false
	if len(l.unacked) > 0 {
		if l.unacked[0].pendingReplies--; l.unacked[0].pendingReplies == 0 {
			l.ackedChanges, done = l.unacked[0].changes, true
			l.unacked = l.unacked[1:]
		}
	}
	r.mu.Unlock()
	if done {
		r.releaseWaiters(time.Now())
	}
}

var errUnexpectedReply = errors.New("unexpected reply on a pub/sub connection")

const (
	maxPushElements = 4
	maxElementBytes = 1 << 30 // twice the default limit for an argument
)

// readPush reads a RESP3 push and returns its elements, with nil for an integer. For a status reply, it returns nil.
func readPush(in *bufio.Reader) (elements [][]byte, err error) {
	n, kind, err := readHeader(in)
	if err != nil || kind == '+' {
		return nil, err
	}
	if kind != '>' || n < 3 || n > maxPushElements {
		return nil, errUnexpectedReply
	}
	elements = make([][]byte, n)
	for i := range elements {
		size, kind, err := readHeader(in)
		if err != nil {
			return nil, err
		}
		if kind == ':' { // the number of remaining subscriptions
			continue
		}
		if kind != '$' || size < 0 || size > maxElementBytes {
			return nil, errUnexpectedReply
		}
		if elements[i], err = replyio.ReadBulk(in, size); err != nil {
			return nil, err
		}
	}
	return elements, nil
}

// readHeader reads a RESP line, and returns the number in it and its type byte. For a status reply, n is 0. An error
// reply is returned as an error.
func readHeader(in *bufio.Reader) (n int, kind byte, err error) {
	kind, text, err := replyio.ReadHeader(in, 0)
	switch {
	case err != nil || kind == '+':
		return 0, kind, err
	case kind == '-':
		return 0, 0, fmt.Errorf("%w: -%s", errUnexpectedReply, text)
	}
	n, err = strconv.Atoi(string(text))
	return n, kind, err
}
