package recovery

import (
	"bytes"
	"log/slog"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// As in a restored cluster, unconfirmed pops return to their key, in order, unless they must not be repeated.
func TestExtractedQueueHasUnconfirmedJobs(t *testing.T) {
	l := live(t, backup.OpenFolder(vfs.Default, filepath.Join(t.TempDir(), "backups")), 1)
	s := l.shards[1]
	l.do(s, words("RPUSH", "jobs", "<0>", "<1>", "<2>", "<3>"))
	for i := range uint64(3) {
		pop := words("LPOP", "jobs")
		_, pop = command.WithTicket(command.Lookup(pop[0]), pop, keyspace.Ticket{Node: 1, Number: i + 1, AtMostOnce: i == 0})
		s.clock++
		l.do(s, pop)
	}
	l.back()

	location, err := backup.Open(t.Context(), l.bucket)
	must(t, err)
	h, err := location.History(t.Context(), "", "")
	must(t, err)
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", t.TempDir(), "--log-segment-size", "4mb"}})
	must(t, err)
	p, err := PlanRestore(t.Context(), c, h, backup.Target{})
	must(t, err)
	var file bytes.Buffer
	_, err = ExtractDatabases(t.Context(), c, p, keyspace.DatabasesOf(0), &file, slog.New(slog.DiscardHandler))
	must(t, err)
	jobs := bytes.Join(regexp.MustCompile(`<\d>`).FindAll(file.Bytes(), -1), nil) // such short values are not compressed
	if want := "<1><2><3>"; string(jobs) != want {
		t.Errorf("the file has the jobs %s, want %s", jobs, want)
	}
}
