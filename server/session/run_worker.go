package session

import (
	"errors"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/timers"
)

// loadAndRetry calls load on a worker to bring a request's records into memory, calls loaded, and requeues the request. It waits
// for the session's unfinished calls first, which may replace the records.
func (s *session) loadAndRetry(r *request, sh *node.Shard, load func() error, loaded func()) step {
	if s.unfinished() > 0 {
		return retry
	}
	r.keepArgs()
	r.wasCold = true
	var err error
	s.runOnWorker(func() { err = sh.WhileOpen(load) }, func() {
		switch err {
		case nil:
			loaded()
			s.requeue()
		case node.ErrShardGone:
			s.requeue()
		default:
			s.fail(r, s.host.readFailure(r.entry.Name, err))
		}
	})
	s.timing.NameWait(waits.DiskRead)
	return inFlight
}

// ErrMustWait reports that the gate holds a worker's write back for now, as during CLIENT PAUSE.
var ErrMustWait = errors.New("the write must wait")

// ProposeWrites passes the writes of a server command through the gate, proposes them as one entry with one command for each list
// of arguments, and waits for the result. The limits of databases do not apply. The writes have had no effect if the error is
// ErrMustWait or a DenialText. With an engine.Refusal, only those in slots that the shard owns were applied.
func (h *Host) ProposeWrites(sh *node.Shard, db int, importer bool, desc *command.Command, to engine.Replies, calls ...[][]byte) error {
	defer h.releaseOffLoop()
	return proposeEntry(h.admitOffLoop(sh, new(callerIn(db, importer)), desc, nil), sh, db, desc, to, nil, nil, calls...)
}

// proposeOnWorker is ProposeWrites for a client's data command, to which all limits apply. tag, which may be nil, describes the
// command in its batch.
func (h *Host) proposeOnWorker(sh *node.Shard, c *caller, desc *command.Command, args [][]byte, to engine.Replies, tag func(*engine.Batch)) error {
	defer h.releaseOffLoop()
	return proposeEntry(h.admitOffLoop(sh, c, desc, args), sh, c.db, desc, to, tag, nil, args)
}

// writeOnWorker is proposeOnWorker with retries. It returns the encoded reply, and adds the log position to wrote.
// It waits for the end of a pause, and for a frozen slot until Host.retryTimeout has passed.
func (h *Host) writeOnWorker(sh *node.Shard, c *caller, desc *command.Command, args [][]byte, wrote *[]logPosition) []byte {
	for until := time.Now().Add(h.retryTimeout); ; time.Sleep(timers.MinPollInterval) {
		w := &resp.Writer{RESP3: c.resp3}
		switch err := h.proposeOnWorker(sh, c, desc, args, SingleReply{w}, nil); err.(type) {
		case nil:
			*wrote = append(*wrote, writtenTo(sh))
			return w.Buf
		case DenialText:
			return encodeError(err.Error())
		case engine.Refusal:
			if time.Now().After(until) {
				return encodeError(TryAgain.Error())
			}
		default:
			if err != ErrMustWait {
				return ErrorReply(err)
			} else if h.Workers.Ending() || sh.Ctx.Err() != nil {
				return noLeaderReply
			}
		}
	}
}

// SingleReply implements engine.Replies for a batch with one call, whose reply goes to Writer.
type SingleReply struct{ Writer *resp.Writer }

func (r SingleReply) Begin(int) reply.Writer { return r.Writer }

func (r SingleReply) End(int) {}

// proposeEntry proposes calls if the gate's verdict admits them, and waits for the result. propose, if not nil, proposes the entry or returns
// the reason why it has not.
func proposeEntry(v verdict, sh *node.Shard, db int, desc *command.Command, to engine.Replies, tag func(*engine.Batch), propose func(*raftfsm.Proposal) error, calls ...[][]byte) error {
	if v.refusal != "" {
		return DenialText(v.refusal)
	} else if v.wait != nil {
		return ErrMustWait
	}
	b, voids := &engine.Batch{Replies: to}, false
	for _, args := range calls {
		b.AddWrite(desc, db, args)
		if tag != nil {
			tag(b)
		}
		places, _ := desc.KeyPositions(args, nil) // with invalid arguments the write changes nothing
		voids = sh.Leases.VoidBy(desc, db, args, places) || voids
	}
	if voids {
		defer sh.Leases.WakeVoided()
	}
	done := make(chan error, 1)
	p := &raftfsm.Proposal{Batch: b, Loop: local.BackgroundLoop, Done: func(_ *raftfsm.Proposal, err error) { done <- err }}
	if propose == nil {
		sh.ProposeForClients(p)
	} else if err := propose(p); err != nil {
		return err
	}
	if err := <-done; err != nil {
		return err
	}
	for i := range calls {
		if refusal, refused := b.Refused(i); refused {
			return refusal
		}
	}
	return nil
}
