package readplan

import "testing"

func TestWritesThatKeepChangingDataAreRarelyTried(t *testing.T) {
	var h ChangeHistory
	dryRuns := 0
	for range maxStreak + 10*dryRunInterval {
		if !h.SkipsDryRun() {
			dryRuns++
			h.Record(true)
		}
	}
	if want := maxStreak + 10; dryRuns != want || h.LastChangedNothing() {
		t.Errorf("got %d dry runs and LastChangedNothing %t, want %d and false", dryRuns, h.LastChangedNothing(), want)
	}
	for h.SkipsDryRun() {
	}
	if h.Record(false); !h.LastChangedNothing() || h.SkipsDryRun() {
		t.Errorf("after a call without a change, the history is %+v", h)
	}
}

func TestScriptsHaveTheirOwnHistories(t *testing.T) {
	var table ChangeTable
	table.Of(1, "a").Record(false)
	if !table.Of(1, "a").LastChangedNothing() || table.Of(1, "b").LastChangedNothing() || table.Of(1, "").LastChangedNothing() {
		t.Error("the result of one script does not apply to exactly that script")
	}
}

func TestLongScriptReturnsToReadsAfterAWrite(t *testing.T) {
	var h ChangeHistory
	logged := 0
	for h.Record(true); h.SkipsDryRun() || !h.TriesLongScript(); logged++ {
		if h.streak <= maxStreak { // the call has had a dry run
			h.Record(true)
		}
	}
	if limit := maxStreak + dryRunInterval; logged >= limit {
		t.Errorf("%d calls are logged, want fewer than %d", logged, limit)
	}
	if h.Record(false); !h.TriesLongScript() {
		t.Error("a long script that has changed nothing is not tried again")
	}
}
