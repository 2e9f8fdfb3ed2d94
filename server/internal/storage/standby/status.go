package standby

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// Status is the status of a standby cluster, as seen by this node.
type Status struct {
	Source string        // ID of the source cluster
	Moment time.Time     // reads return the source's state as of this time or later
	Delay  time.Duration // follow-delay
	Error  string        // error of the last round, or ""
}

// Status returns the node's standby status, or nil if no local shard follows another cluster.
func (s *Service) Status() *Status {
	var status *Status
	for _, sh := range s.node.Shards() {
		at := sh.Keys().Following()
		if at == nil {
			continue
		}
		if t := time.UnixMilli(s.caughtUpTo(sh, at)); status == nil {
			status = &Status{Source: at.Cluster, Moment: t}
		} else if t.Before(status.Moment) {
			status.Moment = t
		}
	}
	if status == nil {
		return nil
	}
	status.Delay, status.Error = s.config.Load().Backup.FollowDelay, s.lastError()
	return status
}

// caughtUpTo returns the latest time, in Unix milliseconds, up to which a replica at the given position has all of the
// source's writes. It can be later than the position's own timestamp, because an idle source creates restore points
// without new entries.
func (s *Service) caughtUpTo(sh Shard, at *keyspace.Followed) int64 {
	moment := at.Moment
	if m := s.directCaughtUp.Load(); m != nil && m.Shards[sh.ID()].Index <= at.Index {
		moment = max(moment, m.Time)
	}
	v := s.node.View()
	if v == nil || v.Metadata.RestorePoint == nil {
		return moment
	}
	m := v.Metadata.RestorePoint
	to, known := m.Shards[sh.ID()]
	if known && to.Index <= at.Index {
		return max(moment, m.Time)
	}
	if sh.Leads() {
		moment = max(moment, m.Before)
	}
	if known { // the source's clock may have been set back
		moment = min(moment, m.Time-1)
	}
	return moment
}

// lastError returns the value of INFO's standby_last_error.
func (s *Service) lastError() string {
	if text := s.lastFailure.Load(); text != nil && s.overdueRequests.Load() == 0 {
		return *text
	}
	if s.overdueRequests.Load() > 0 {
		return errSourceUnresponsive.Error()
	}
	return ""
}
