package aof

import "time"

// runTicker is the ticker goroutine. Until the log is closed, it calls onTick on every tick and performs the early
// syncs requested through syncSoon.
func (l *Log) runTicker() {
	ticks := l.opts.Ticks
	if ticks == nil {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		ticks = ticker.C
	}
	for {
		select {
		case <-l.stop:
			return
		case <-l.syncSoon:
			_ = l.Sync() // a failure is passed to Options.Fatal
		case <-ticks:
			l.onTick()
		}
	}
}

// onTick retries a failed segment preparation, writes a summary, syncs under EverySec, and writes a watermark record if the
// log is idle. It returns no error because failures are reported through Options.Fatal.
func (l *Log) onTick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.failed != nil {
		return
	}
	if l.mu.prepareErr != nil {
		l.mu.prepareErr = nil
		l.work.Signal()
	}
	idle := l.mu.written == l.mu.writtenAtTick
	l.writeSummaryLocked()
	l.mu.writtenAtTick = l.mu.written
	if l.mu.policy == EverySec || l.mu.policy == Always && idle { // otherwise the next append syncs the summary
		if l.awaitSyncLocked(l.mu.written) != nil {
			return
		}
	}
	// The last record is synced, but no watermark covers it yet.
	if idle && l.mu.synced >= l.mu.contentEnd && l.mu.watermark < l.mu.contentEnd {
		l.writeWatermarkLocked()
	}
}

// writeWatermarkLocked writes and syncs a watermark record, if the current segment has space for it.
func (l *Log) writeWatermarkLocked() {
	if l.currentLocked().end+recordHeaderSize > l.currentLocked().size {
		return // the next segment's begin record will cover this segment
	}
	if l.writeLocked(appendControl(nil, record{kind: kindWatermark})) == nil {
		l.mu.writtenAtTick = l.mu.written
		_ = l.awaitSyncLocked(l.mu.written)
	}
}
