package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/work"
)

// TestWorkRunsAsNamedTasks checks that each activity reaches the scheduler under its own kind.
func TestWorkRunsAsNamedTasks(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "appendfsync no")
	c := ts.dial()
	c.Must("DEBUG POPULATE 30000 key 300", "+OK\r\n")
	indexes := 0
	for _, activity := range []struct {
		kind work.Kind
		run  func()
	}{
		{work.Checkpoint, func() { c.Do("SAVE") }},
		{work.Scan, func() { c.Do("KEYS", "*none") }},
		{work.LongRead, func() { c.Do("EVAL_RO", "for i = 1, 3e6 do end", "0") }},
		{work.IndexBuild, func() {
			indexes++
			c.Do("FT.CREATE", fmt.Sprint("index", indexes), "SCHEMA", "name", "TAG")
		}},
		{work.ValueGC, func() {
			c.Do("DEL", "key:1")
			c.Do("COMPACT")
		}},
		{work.RDBExport, func() {
			reader := ts.dial()
			defer reader.Close()
			reader.Must("REPLCONF capa eof", "+OK\r\n")
			reader.Must("REPLCONF rdb-only 1", "+OK\r\n")
			reader.Send("*1\r\n$4\r\nSYNC\r\n")
			if _, err := reader.In.Discard(200_000); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		servertest.Eventually(t, activity.kind.String()+" is counted", func() bool {
			activity.run()
			line := infoFields(c.Do("INFO", "taskstats"))["taskstat_"+activity.kind.String()]
			return line != "" && !strings.Contains(line, "bytes=0,slices=0,")
		})
	}
}
