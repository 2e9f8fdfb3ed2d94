package aof

// Erase is like Shrink, but always continues in a new file, and never reuses the existing ones. A reused file keeps the
// bytes of its earlier entries until they are overwritten. The existing files are deleted when they are retired; see
// Erased.
func (l *Log) Erase() {
	l.mu.Lock()
	l.mu.erase = true
	l.mu.Unlock()
	l.Shrink()
}

// Erased reports whether all files that existed before the last Erase have been deleted.
func (l *Log) Erased() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.mu.erase && !l.mu.retiring && l.mu.retireErr == nil && l.mu.segments[0].seq > l.mu.erasedThrough
}

// eraseLocked is the keeper's part of Erase. It releases the lock during I/O. If a step fails, the next Shrink tries again.
func (l *Log) eraseLocked(size int64) error {
	err := l.removeSparesLocked(0)
	if err == nil && l.mu.next != nil {
		if err = l.withdrawNextLocked(); err == nil {
			err = l.removeSparesLocked(0)
		}
	}
	if err != nil {
		return err
	}
	l.mu.erasedThrough = l.currentLocked().seq
	if err := l.turnToNewLocked(size); err != nil {
		return err
	}
	l.mu.erase = false
	return nil
}
