package raftfsm

import (
	"cmp"
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/verdict"
)

// logVerdicts indexes the verdicts in the log of a Raft instance. Those after the checkpoint are found by Raft's scan at its start,
// or as they are stored. Older ones are read only if the archive, a backup or a repair needs them.
type logVerdicts struct {
	verdict.Table
	log     Log
	changed chan struct{} // signalled when a verdict is stored, or may have been committed
	// The table has all verdicts on the entries after this index.
	completeAfter atomic.Uint64
}

func (x *logVerdicts) init(log Log, checkpoint uint64) {
	x.log, x.changed = log, make(chan struct{}, 1)
	x.completeAfter.Store(checkpoint)
}

// isVerdict reports whether an entry is a verdict. Raft's own no-op entries have no data.
func isVerdict(l *raft.Log) bool { return l.Type == raft.LogNoop && len(l.Data) > 0 }

// convertVerdicts turns the commands with verdictMark into no-op entries, before they are stored. Raft looks at the same values
// when it commits them.
func convertVerdicts(logs []*raft.Log) {
	for _, l := range logs {
		if len(l.Extensions) == 1 && &l.Extensions[0] == &verdictMark[0] {
			l.Type, l.Extensions = raft.LogNoop, nil
		}
	}
}

func verdictEntry(v verdict.Verdict, index, term uint64) *raft.Log {
	return &raft.Log{Index: index, Term: term, Type: raft.LogNoop, Data: v.Encode()}
}

// add indexes the verdicts among entries of the log, and forgets those on entries that have left it.
func (x *logVerdicts) add(logs ...*raft.Log) {
	for _, l := range logs {
		if !isVerdict(l) {
			continue
		}
		if first, err := x.log.FirstIndex(); err == nil {
			x.DeleteBelow(first)
		}
		addVerdict(&x.Table, l)
		wakeUp(x.changed)
	}
}

func addVerdict(t *verdict.Table, l *raft.Log) {
	if v, ok := verdict.Decode(l.Data); ok {
		t.Add(verdict.Logged{Verdict: v, At: l.Index})
	}
}

// complete makes the table cover the entries after an index.
func (x *logVerdicts) complete(after uint64) error {
	known := x.completeAfter.Load()
	if after >= known {
		return nil
	}
	if err := scanVerdicts(&x.Table, x.log, after, known); err != nil {
		return err
	}
	x.completeAfter.CompareAndSwap(known, after) // after a failure, a later call only repeats some of the scan
	return nil
}

// scanVerdicts adds the verdicts with an index in (after, last] to t. It skips entries that the log no longer has, continues
// past unreadable ones, and returns the first error.
func scanVerdicts(t *verdict.Table, log Log, after, last uint64) (failure error) {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	for index := max(after+1, first); index <= last; index++ {
		var l raft.Log
		switch err := log.GetHead(index, &l); {
		case err == nil && isVerdict(&l):
			addVerdict(t, &l)
		case !errors.Is(err, raft.ErrLogNotFound):
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// attachVerdicts makes an entry that was read from the log carry the verdicts that stop its scripts.
func attachVerdicts(t *verdict.Table, l *raft.Log) {
	if stops := t.Stops(l.Index); len(stops) > 0 && l.Type == raft.LogCommand {
		l.Data = engine.Extend(l.Data, verdict.AppendFields(nil, stops))
	}
}

// ReplayReader returns a GetLog for applying the entries after an index without a Group. Each entry carries the verdicts that
// stop its scripts. If some entry is unreadable, the function is returned together with that error, and a verdict may be missing.
func ReplayReader(log Log, after uint64) (read func(index uint64, l *raft.Log) error, err error) {
	t := new(verdict.Table)
	last, err := log.LastIndex()
	if err == nil {
		err = scanVerdicts(t, log, after, last)
	}
	return func(index uint64, l *raft.Log) error {
		if err := log.GetLog(index, l); err != nil {
			return err
		}
		attachVerdicts(t, l)
		return nil
	}, err
}

// HistoryOf returns the commands of a log as an engine's history.
func HistoryOf(log Log) engine.History {
	return func(from, to uint64, apply func(index, term uint64, entry []byte) error) error {
		if from >= to {
			return nil
		}
		read, err := ReplayReader(log, from)
		for index := from + 1; index <= to && err == nil; index++ {
			var l raft.Log
			if err = read(index, &l); err == nil && l.Type == raft.LogCommand {
				err = apply(l.Index, l.Term, l.Data)
			}
		}
		return err
	}
}

// verdictsToKeep removes the verdicts from an index on from the table, and returns those that concern earlier entries, as the
// entries that replace that part of the log.
func (x *logVerdicts) verdictsToKeep(from, term uint64) (logs []*raft.Log) {
	for _, v := range x.DeleteFrom(from) {
		if v.Index < from {
			logs = append(logs, verdictEntry(v.Verdict, from+uint64(len(logs)), term))
		}
	}
	return logs
}
