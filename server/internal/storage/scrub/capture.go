package scrub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
)

// digestLoop is the pseudo event loop ID in the origin of the marker entries of a comparison.
const digestLoop = 1<<32 - 16

// captureTimeout is how long a replica waits for a marker entry.
const captureTimeout = 2 * digestTimeout

// digestJob computes the digest of one range.
type digestJob struct {
	from     keyspace.DigestPosition
	after    uint64 // earlier markers belong to other ranges
	captured chan capturedRange

	done     chan struct{} // closed when response and err are set
	response control.DigestResponse
	err      error
}

type capturedRange struct {
	*keyspace.RangeCapture
	index uint64
	took  time.Duration
	err   error
}

var errNoMarker = errors.New("the marker entry has not been applied")

// Digest executes a step of a comparison.
func (s *Scrubber) Digest(ctx context.Context, q control.DigestRequest) (none control.DigestResponse, _ error) {
	sh := s.node.Shard(q.Shard)
	if sh == nil {
		return none, fmt.Errorf("this node has no replica of shard %d", q.Shard)
	}
	switch q.Step {
	case control.DigestPrepare:
		s.updateDigestPass(sh.ID, func(p *digestPass) {
			if !p.Running || q.From == (keyspace.DigestPosition{}) {
				p.begin(time.Now())
			}
			p.Next, p.Findings = q.From, q.Mismatches
		})
		if sh.Group.IsDamaged() {
			return none, errors.New("the replica is damaged")
		}
		s.prepareDigest(sh, q.From, q.Index)
	case control.DigestCollect:
		job := sh.latestJob.Load()
		if job == nil || job.from != q.From {
			return none, errNoMarker
		}
		select {
		case <-job.done:
			return job.response, job.err
		case <-ctx.Done():
			return none, context.Cause(ctx)
		}
	case control.DigestDiverged:
		sh.ReportDamage(fmt.Errorf("%w at log index %d", raftfsm.ErrDiverged, q.Index))
	case control.DigestFinish:
		s.updateDigestPass(sh.ID, func(p *digestPass) {
			p.Findings = q.Mismatches
			p.complete(time.Now())
		})
	default:
		return none, fmt.Errorf("unknown step %.20q", q.Step)
	}
	return none, nil
}

// prepareDigest starts a job that waits for the next marker entry after an index. It replaces a job that still waits.
func (s *Scrubber) prepareDigest(sh *Shard, from keyspace.DigestPosition, after uint64) {
	job := &digestJob{from: from, after: after, captured: make(chan capturedRange, 1), done: make(chan struct{})}
	sh.latestJob.Store(job)
	waits := make(chan struct{})
	sh.Tasks.Go(func() {
		defer close(job.done)
		if !sh.Use() {
			job.err = raftfsm.ErrClosed
			close(waits)
			return
		}
		defer sh.Unuse()
		if old := sh.waitingJob.Swap(job); old != nil {
			old.captured <- capturedRange{err: errNoMarker}
		}
		close(waits)
		job.response, job.err = s.computeDigest(sh, job)
	})
	<-waits
}

// computeDigest waits for the job's range to be captured, and reads it.
func (s *Scrubber) computeDigest(sh *Shard, job *digestJob) (a control.DigestResponse, err error) {
	ctx, cancel := context.WithTimeout(sh.Ctx, captureTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if sh.waitingJob.CompareAndSwap(job, nil) {
			job.captured <- capturedRange{err: errNoMarker}
		}
	})()
	c := <-job.captured
	if c.err != nil {
		return a, c.err
	}
	cpu := s.startCPUMeter()
	defer cpu.stop()
	a.RangeDigest, err = c.Digest()
	a.Index, a.Release, a.CPU = c.index, s.Release, int64(c.took+cpu.lap())
	return a, errors.Join(err, c.Close())
}

// CaptureIfMarker must be called after each log entry has been applied, and before the next one.
func (sh *Shard) CaptureIfMarker(index uint64, entry []byte) {
	job := sh.waitingJob.Load()
	if job == nil || index <= job.after {
		return
	}
	if h, _, err := engine.DecodeHeader(entry); err != nil || h.Origin.Loop != digestLoop || !sh.waitingJob.CompareAndSwap(job, nil) {
		return
	}
	begun := time.Now()
	c, err := sh.Engine.Keys().CaptureRange(job.from)
	job.captured <- capturedRange{c, index, time.Since(begun), err}
}
