package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// partsWriter writes the reply of a transaction and records the offsets, duration and outcome of each data command.
type partsWriter struct {
	*resp.Writer
	x *execution
	// offset in Writer at which the transaction's reply starts
	start     int
	begun     bool          // the transaction has been neither refused nor aborted
	stepIndex int           // index of the step being written, or -1
	stepStart time.Duration // when that step started
}

// beginReply returns a writer that appends the transaction's reply to w.
func (x *execution) beginReply(w *resp.Writer) *partsWriter {
	x.out.Writer, x.out.start, x.out.stepIndex, x.out.stepStart = w, w.Len(), -1, process.Uptime()
	x.replyLost, x.out.begun = false, false
	return &x.out
}

// Array implements reply.Writer. The reply to a transaction that runs begins with it.
func (p *partsWriter) Array(n int) {
	p.begun = true
	p.Writer.Array(n)
}

// Part implements reply.Parts.
func (p *partsWriter) Part(int) {
	p.finishStep()
	for p.stepIndex++; !p.x.steps[p.stepIndex].isData; p.stepIndex++ {
	}
	s := &p.x.steps[p.stepIndex]
	s.from = p.Len() - p.start
	p.RESP3 = s.resp3
}

// finishStep records the end of the current step's reply, if there is a current step.
func (p *partsWriter) finishStep() {
	if p.stepIndex < 0 {
		return
	}
	s := &p.x.steps[p.stepIndex]
	s.to = p.Len() - p.start
	now := process.Uptime()
	s.result, p.stepStart = takeResult(p.Writer, now-p.stepStart), now
}

// recordDataSteps records the outcomes of the data commands. It returns false if the guard has aborted the transaction.
func (x *execution) recordDataSteps() (ran bool) {
	if !x.dataSteps {
		return true
	}
	if !x.out.begun {
		return false
	}
	s := x.session
	for i := range x.steps {
		if q := &x.steps[i]; q.isData {
			c, o := call{caller: caller{db: q.db}, entry: q.Entry}, outcome{result: q.result, args: q.Args}
			s.loop.metrics.AddCall(q.Entry.ID)
			s.record(&c, &o, max(q.to-q.from, 0))
		}
	}
	return true
}

// complete records the data commands of a transaction, given their reply, and returns the reply to send. That is empty if
// runServerSteps assembles it.
func (x *execution) complete(reply resp.Reply) resp.Reply {
	s := x.session
	if x.serverSteps == multi.BlockingSteps {
		s.unblock()
	}
	switch {
	case !x.recordDataSteps(), x.serverSteps == multi.NoServerSteps:
		return reply
	case s.closed:
		x.publishRemaining()
	default:
		x.reply, s.runningExec = reply.Clone(), x
	}
	return resp.Reply{}
}

// completeWithMessages is complete for a transaction with multi.PublishingSteps. It assembles the reply in w.
func (x *execution) completeWithMessages(w *resp.Writer, reply resp.Reply) resp.Reply {
	if !x.recordDataSteps() {
		return reply
	}
	x.answerPublishingSteps(w, reply)
	return w.Output()
}

// runServerSteps advances the running EXEC by one step: it sends a part of the reply, runs a server command,
// or ends the transaction.
func (s *session) runServerSteps() {
	x := s.runningExec
	if x.headerSent && x.nextStep == len(x.steps) {
		s.runningExec = nil
		x.reply.Release()
		s.client.lastCommand = x.entry
		s.tracking.SetCaching(false) // a CLIENT CACHING among the steps was about those behind it
		s.deliverDelayed()
		return
	}
	if part, ok := x.nextPart(s.writer()); ok {
		if !x.silent && !s.client.replyOff {
			s.replies.Send(part)
			s.replies.Enforce(s.outputLimit())
		}
		if x.nextStep > 0 && x.steps[x.nextStep-1].publishesHere() {
			s.listener.Hear()
		}
		return
	}
	step := &x.steps[x.nextStep]
	x.nextStep++
	s.client.lastCommand = step.Entry
	r := s.nextRequest()
	*r = request{args: step.Args, started: true, announced: true} // it has passed the gate as a part of EXEC
	r.call = call{caller: s.caller(), session: s, entry: step.Entry, silent: x.silent || s.client.replyOff}
	if !s.duties.Reports && repeatsLocalCommand(step.Entry) {
		r.tally = stats.TalliedElsewhere
	}
	s.loop.metrics.CountCall(r.entry.ID, &r.tally)
	s.runHandler(r)
}

// nextPart returns the next part of the reply, for which it may use w. It returns false if a handler must run the next step.
func (x *execution) nextPart(w *resp.Writer) (part resp.Reply, ok bool) {
	if !x.headerSent {
		x.headerSent = true
		w.Array(len(x.steps))
		return w.Output(), true
	}
	switch step := &x.steps[x.nextStep]; {
	case step.publishesHere():
		x.answerPublishingStep(step, w)
		part = w.Output()
	case !step.isData && !step.forwarded:
		return part, false
	case x.replyLost: // the reply is one error, which stands for each data command
		part = x.reply
	default:
		part = x.reply.Slice(step.from, step.to)
	}
	x.nextStep++
	return part, true
}
