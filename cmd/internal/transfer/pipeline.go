package transfer

import (
	"errors"
	"strconv"

	"github.com/larder-db/larder/internal/replyio"
)

// batch holds single-key commands for one node and one database that are sent together.
type batch struct {
	db         int
	bytes      []byte
	calls      []call
	sentSelect bool // a SELECT was sent before the batch
	answered   bool // at least one command got a final reply
}

// call locates one command and its key in batch.bytes.
type call struct {
	end            int
	keyFrom, keyTo int
	mayBeDone      bool // an earlier attempt may have been applied
}

const (
	maxBatchBytes = 32 << 10
	maxBatchCalls = 512
	// maxBatchesInFlight is how many batches a pipeline sends before it waits for replies.
	maxBatchesInFlight = 8
)

func (b *batch) full() bool { return len(b.bytes) >= maxBatchBytes || len(b.calls) >= maxBatchCalls }

// add appends a command whose key is args[1].
func (b *batch) add(args ...[]byte) {
	b.bytes = replyio.AppendCommand(b.bytes, args...)
	rest := 2 // bytes after the key: its CRLF, and the remaining arguments with their framing
	for _, a := range args[2:] {
		rest += len("$\r\n\r\n") + len(strconv.Itoa(len(a))) + len(a)
	}
	keyTo := len(b.bytes) - rest
	b.calls = append(b.calls, call{end: len(b.bytes), keyFrom: keyTo - len(args[1]), keyTo: keyTo})
}

// commandStart returns the offset of command i in b.bytes.
func (b *batch) commandStart(i int) int {
	if i == 0 {
		return 0
	}
	return b.calls[i-1].end
}

func (b *batch) key(i int) []byte { return b.bytes[b.calls[i].keyFrom:b.calls[i].keyTo] }

// appendFrom appends command i of another batch. unsure marks the command as possibly applied.
func (b *batch) appendFrom(from *batch, i int, unsure bool) {
	c, at := from.calls[i], from.commandStart(i)
	by := len(b.bytes) - at
	b.bytes = append(b.bytes, from.bytes[at:c.end]...)
	b.calls = append(b.calls, call{end: c.end + by, keyFrom: c.keyFrom + by, keyTo: c.keyTo + by, mayBeDone: c.mayBeDone || unsure})
}

// pipeline is a connection to a node with several batches in flight. One goroutine writes and another reads; both exit
// when the queue is closed. After the first connection error, the pipeline returns all unanswered commands to the
// Target for a retry.
type pipeline struct {
	t      *Target
	conn   *conn
	queue  chan *batch
	sent   chan *batch
	broken chan struct{} // closed after the first connection error
}

// newPipeline starts the goroutines of a pipeline on c.
func (t *Target) newPipeline(c *conn) *pipeline {
	p := &pipeline{t: t, conn: c, queue: make(chan *batch, 1), sent: make(chan *batch, maxBatchesInFlight), broken: make(chan struct{})}
	t.running.Go(p.write)
	t.running.Go(p.read)
	return p
}

func (p *pipeline) isBroken() bool {
	select {
	case <-p.broken:
		return true
	default:
		return false
	}
}

// write sends the queued batches and passes them on to read, even those that it could not send.
func (p *pipeline) write() {
	defer close(p.sent)
	for b := range p.queue {
		if !p.isBroken() {
			if err := p.send(b); err != nil {
				_ = p.conn.Close() // makes read fail too
			}
		}
		p.sent <- b
	}
}

// send writes a batch, preceded by SELECT if the database changes.
func (p *pipeline) send(b *batch) error {
	if err := p.conn.SetWriteDeadline(p.conn.replyDeadline()); err != nil {
		return err
	}
	if p.conn.db != b.db {
		p.conn.db, b.sentSelect = b.db, true
		if _, err := p.conn.Write(replyio.AppendCommand(nil, []byte("SELECT"), strconv.AppendInt(nil, int64(b.db), 10))); err != nil {
			return err
		}
	}
	_, err := p.conn.Write(b.bytes)
	return err
}

// read reads the replies to the batches that were sent. After a connection error it schedules all remaining commands
// for a retry.
func (p *pipeline) read() {
	defer func() { _ = p.conn.Close() }()
	var failed error
	for b := range p.sent {
		if failed == nil && b.sentSelect {
			failed = p.readSelectReply()
		}
		for i := range b.calls {
			if failed == nil {
				failed = p.readReply(b, i)
				if failed == nil {
					continue
				}
			}
			if !p.isBroken() {
				close(p.broken)
				p.t.connectionLost.Store(true)
				_ = p.conn.Close()
			}
			p.t.scheduleRetry(b, i, true, failed)
		}
		p.t.finishBatch(b)
	}
}

// readSelectReply reads the reply to the SELECT that precedes a batch. It returns an error reply as an error, which
// breaks the pipeline.
func (p *pipeline) readSelectReply() error {
	err := p.conn.SetReadDeadline(p.conn.replyDeadline())
	if err == nil {
		_, err = p.conn.read(0)
	}
	return err
}

// readReply reads the reply to command i of a batch and passes it to the Target. It returns only connection errors.
func (p *pipeline) readReply(b *batch, i int) error {
	if i == 0 {
		if err := p.conn.SetReadDeadline(p.conn.replyDeadline()); err != nil {
			return err
		}
	}
	r, err := p.conn.read(0)
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		return err
	}
	p.t.handleReply(b, i, r, refused)
	return nil
}
