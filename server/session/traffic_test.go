package session

import (
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestCheckCountsRDBBackups(t *testing.T) {
	ts := start(t, "io-threads 1")
	ts.dial().Do("PING") // creates the session
	for _, c := range []struct {
		command string
		file    FileWishes
		want    bool
	}{
		{"SYNC", FileWishes{}, true},
		{"SYNC", FileWishes{OpenEnd: true, Alone: true}, true},
		{"PSYNC", FileWishes{OpenEnd: true, Alone: true}, true},
		{"SYNC", FileWishes{OpenEnd: true, Alone: true, Shard: 1}, false},
		{"PSYNC", FileWishes{}, false},
	} {
		recorder, databases := &ts.host.traffic, keyspace.DatabasesOf(0)
		recorder.Answer(cluster.TrafficRequest{Databases: databases, Reset: true, Watch: time.Hour})
		onLoop(ts, func(s *session) {
			s.client.File = c.file
			s.observeFileTransfer(recorder.Watching(), c.command)
		})
		counts := recorder.Answer(cluster.TrafficRequest{Databases: databases}).Counts
		if got := slices.ContainsFunc(counts, func(x cluster.TrafficCount) bool { return x.Dependency == cluster.RDBBackup }); got != c.want {
			t.Errorf("%s with %+v: got the counts %+v, want an RDB backup: %t", c.command, c.file, counts, c.want)
		}
	}
}
