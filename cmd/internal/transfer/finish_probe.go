package transfer

import (
	"errors"
	"os"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/replyio"
)

// CLIENT UNPAUSE ends all pauses, including the one that the switchover of another import has left. Redis does not report
// whether it is paused, so Finish probes each master before it pauses them.

const (
	probeRounds   = 10
	probeInterval = 100 * time.Millisecond
	// pingBytes is the size of the PING that even a paused master adds to its replication stream.
	pingBytes = int64(len("*1\r\n$4\r\nPING\r\n"))
)

// probeMasters sets wasWritable for all masters.
func (o *Finish) probeMasters(all []pausedMaster) {
	var running sync.WaitGroup
	for i := range all {
		running.Go(func() { all[i].wasWritable = o.acceptsWrites(all[i]) })
	}
	running.Wait()
}

// acceptsWrites reports whether a master is known not to be paused. That is so if it answers PFCOUNT, which changes nothing but
// waits during a pause. For a user who may not run that, a growing replication stream shows it too.
func (o *Finish) acceptsWrites(s pausedMaster) bool {
	s.deadline = time.Now().Add(catchUpTimeout)
	probing := *o
	probing.Source.deadline = s.deadline
	writer, replica, err := probing.dialWriter(s.address)
	if err != nil {
		return false
	}
	probe := pausedMaster{conn: writer, replica: replica}
	defer probe.close()
	_ = probe.SetDeadline(s.deadline) // the write fails too
	key := keyspace.ProgressName(s.home)
	if _, err := probe.Write(replyio.AppendCommand(nil, []byte("PFCOUNT"), []byte(key))); err != nil {
		return false
	}
	first := int64(-1)
	for range probeRounds {
		r, err := s.callStrings("INFO", "replication") // also keeps a slow master from seeming paused
		if err != nil {
			return false
		}
		if offset := numberAfter(string(r.text), "master_repl_offset:"); first < 0 {
			first = offset
		} else if offset-first > 2*pingBytes {
			return true
		}
		_ = probe.SetReadDeadline(time.Now().Add(probeInterval))
		if answer, err := probe.in.Peek(1); err == nil && answer[0] != '-' {
			return true
		} else if !errors.Is(err, os.ErrDeadlineExceeded) {
			time.Sleep(probeInterval)
		}
	}
	return false
}
