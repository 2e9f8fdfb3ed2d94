package traffic

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestCountsOutliveTheWatchUntilTheirDatabaseIsReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Recorder
		if r.Watching() != nil {
			t.Fatal("a new recorder is watching")
		}
		r.Answer(control.TrafficRequest{Databases: keyspace.DatabasesOf(1), Watch: time.Minute})
		r.Answer(control.TrafficRequest{Databases: keyspace.DatabasesOf(2), Watch: time.Second})
		time.Sleep(30 * time.Second)
		for db := range 4 {
			r.Watching().CountRequest(db)
			r.Watching().Count(status.TrafficClass{Dependency: command.CrossSlotCommand, DB: db})
		}
		time.Sleep(31 * time.Second)
		if r.Watching() != nil {
			t.Error("the watch has not ended")
		}
		r.Answer(control.TrafficRequest{Databases: keyspace.DatabasesOf(2), Reset: true})
		got := r.Answer(control.TrafficRequest{Databases: keyspace.AllDatabases()})
		if got.Requests != 1 || len(got.Counts) != 1 || got.Counts[0].DB != 1 {
			t.Errorf("got %+v, want one request in database 1", got)
		}
	})
}

func TestCountersAreBoundedAndLoseNoRequest(t *testing.T) {
	var r Recorder
	all := control.TrafficRequest{Databases: keyspace.AllDatabases(), Watch: time.Hour}
	r.Answer(all)
	for i := range 3 * maxClasses {
		r.Watching().Count(status.TrafficClass{Dependency: command.CrossSlotCommand, Command: "RENAME", User: strconv.Itoa(i)})
	}
	counts, total := r.Answer(all).Counts, int64(0)
	for _, c := range counts {
		total += c.Count
	}
	if len(counts) != maxClasses+1 || total != 3*maxClasses {
		t.Errorf("got %d requests in %d counters, want %d in %d", total, len(counts), 3*maxClasses, maxClasses+1)
	}
}
