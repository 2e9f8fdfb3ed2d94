package server

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/sys/diskwatch"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestWatchdogWaitsForTheDisk checks that the watchdog reports no deadlock while a disk read is in flight, although a direct read leaves no
// goroutine active. A pending log append does not hide a deadlock.
func TestWatchdogWaitsForTheDisk(t *testing.T) {
	ts := start(t)
	ts.stopWatchdog()
	ts.watchdogRunning.Wait()
	w := newWatchdog(slog.New(slog.DiscardHandler), func() []watchdogSubject { return []watchdogSubject{{name: "shard 1"}} }, nil)
	w.anyActive, w.awaitsDisk = func() bool { return false }, ts.watchdog.awaitsDisk
	findDeadlock := func() (stuck string) {
		for i := 0; i < 10*maxStalledChecks && stuck == ""; i++ {
			stuck = w.check()
		}
		return stuck
	}
	disk := ts.host.Node.Health().Disk
	read := disk.Begin(diskwatch.Read, 0)
	if stuck := findDeadlock(); stuck != "" {
		t.Errorf("%s counts as deadlocked during a read", stuck)
	}
	read.End()
	defer disk.Begin(diskwatch.Append, 0).End() // it waits for a lock, not for the disk
	servertest.Eventually(t, "the deadlock is found", func() bool { return findDeadlock() != "" })
}

// TestMetricsShowAStallThatBlocksInfo checks that the metrics report a stalled disk even while INFO waits for the lock of the keyspace.
func TestMetricsShowAStallThatBlocksInfo(t *testing.T) {
	long.Test(t, "waits for a stall in real time")
	ts := start(t)
	health, keys := ts.host.Node.Health(), ts.host.Node.Sole().Engine.Keys()
	defer health.Disk.Begin(diskwatch.Append, 0).End()
	servertest.Eventually(t, "the disk is stalled", health.DiskIsStalled)
	if info := ts.metricsInfo(); !strings.Contains(info, "larder_disk_stalled:1") {
		t.Errorf("the stall is missing from %q", info)
	}
	keys.Lock()
	result := make(chan string)
	go func() { result <- ts.metricsInfo() }()
	info := <-result
	keys.Unlock()
	if !strings.Contains(info, "larder_disk_stalled:1") {
		t.Errorf("with the keyspace locked, the stall is missing from %q", info)
	}
	servertest.Eventually(t, "INFO completes", func() bool { return !ts.scrapeBlocked.Load() })
}
