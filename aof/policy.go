package aof

import "fmt"

// SetPolicy changes the sync policy. On success, the new policy is in effect and durably recorded in the log.
func (l *Log) SetPolicy(policy SyncPolicy) error {
	if policy > No {
		return fmt.Errorf("unknown sync policy %d", policy)
	}
	l.policyChange.Lock()
	defer l.policyChange.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.policy == policy {
		return nil
	}
	// The log must never record Always while entries are acknowledged without a sync. So Always takes effect before
	// the record is written, and a weaker policy after it.
	if policy == Always {
		l.setPolicyLocked(policy)
	}
	if err := l.recordStateLocked(policy, l.mu.forgot); err != nil {
		return err
	}
	l.setPolicyLocked(policy)
	return nil
}

// setPolicyLocked changes the policy in memory, without recording it.
func (l *Log) setPolicyLocked(policy SyncPolicy) {
	l.mu.policy = policy
	l.syncsEachAppend.Store(policy == Always)
}

// MayHaveForgotten reports whether the log may have lost entries that this node acknowledged. That is the case if the
// policy was not Always, the log was not closed cleanly, and the page cache may have lost records since: in a reboot, in a
// new mount of the volume, or after a failed sync. The flag persists across restarts until ClearForgotten is called.
// Until then, a node that is not its group's only voter must neither vote nor become a candidate.
func (l *Log) MayHaveForgotten() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.forgot
}

// ClearForgotten durably clears the MayHaveForgotten flag. Call it once all shards have caught up with a leader.
func (l *Log) ClearForgotten() error {
	l.policyChange.Lock()
	defer l.policyChange.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.forgot {
		return nil
	}
	return l.recordStateLocked(l.mu.recorded, false)
}

// recordStateLocked writes and syncs a state record with the given policy and MayHaveForgotten flag.
func (l *Log) recordStateLocked(policy SyncPolicy, forgot bool) error {
	r := record{kind: kindState, index: uint64(policy)}
	if forgot {
		r.term = 1
	}
	w, err := l.appendLocked(appendControl(nil, r), 0, useReserve)
	if err != nil {
		return fmt.Errorf("recording the state of the log: %w", err)
	}
	l.mu.recorded, l.mu.forgot = policy, forgot
	return l.awaitSyncLocked(w.position)
}
