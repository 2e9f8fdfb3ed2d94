package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/lardertest"
)

// startLarder runs a server in the test's process, and returns its address and a client.
func startLarder(t *testing.T, directives ...string) (string, *redistest.Client) {
	t.Helper()
	address := lardertest.Start(t, directives...).Addr()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return address, redistest.NewClient(t, conn)
}

// fileWithIndexes returns an RDB file with the hash doc:1 and the named indexes. It is constructed from the layout in
// RediSearch's source, and was not written by Redis.
func fileWithIndexes(names ...string) string {
	const indexType = 0x7edfe29dd7b1d017 // "ft_index0", version 23
	b := binary.BigEndian.AppendUint64([]byte("REDIS0011\xf7\x81"), indexType)
	b = append(b, 2, 1, 2, byte(len(names)))
	double := "\x04" + strings.Repeat("\x00", 8)
	for _, name := range names {
		b = fmt.Appendf(b, "\x05%c%s\x00\x02\x00\x02\x01", len(name)+1, name)
		b = append(b, "\x05\x02n\x00\x02\x00\x02\x02\x02\x00\x02\x00"...)                              // a numeric field
		b = append(b, "\x05\x05HASH\x00\x02\x00\x02\x00\x02\x00\x02\x00\x02\x00"+double+"\x02\x00"...) // the rule
		b = append(b, "\x02\x00\x02\x00"...)                                                           // no timeout or aliases
	}
	return string(b) + "\x00\xfe\x00\x04\x05doc:1\x01\x01n\x011\xff" + strings.Repeat("\x00", 8)
}

func wantWarnings(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got the warnings\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestIndexCommandActions checks that the FT.* commands in a source's stream, including RediSearch's internal forms, are classified as
// creating, changing or dropping an index, or as irrelevant.
func TestIndexCommandActions(t *testing.T) {
	for _, c := range []struct {
		db      int
		command string
		want    indexAction
	}{
		{0, "_ft._createifnx i SCHEMA a TAG", createIndex},
		{1, "FT.CREATE i SCHEMA a TAG", changeSearch},
		{1, "FT.DROPINDEX i", ignoreChange},
		{1, "FT._DROPINDEXIFX i _FORCEKEEPDOCS", dropIndex},
		{0, "FT.DROPINDEX DD", dropIndex},
		{0, "FT._DROPINDEXIFX i dd", dropIndexWithDocuments},
		{0, "FT._DROPIFX i", dropIndexWithDocuments},
		{0, "FT.DROP i KEEPDOCS", dropIndex},
		{0, "FT.CREATE", ignoreChange},
		{0, "FT.SUGADD key text 1", notIndexCommand},
		{0, "_", notIndexCommand},
	} {
		if got := classifyIndexCommand(c.db, bytes.Fields([]byte(c.command))); got != c.want {
			t.Errorf("%s in database %d: got action %d, want %d", c.command, c.db, got, c.want)
		}
	}
}

// TestIndexesInFiles checks that file imports create the search indexes that an AOF or a Larder export defines, and warn about those
// that they cannot create, such as the indexes in an RDB file of Redis.
func TestIndexesInFiles(t *testing.T) {
	t.Parallel()
	address, target := startLarder(t)
	dir := t.TempDir()
	run := func(path string) *Imported {
		t.Helper()
		r, err := Import{Path: path, To: address, Existing: Replace, Scratch: dir}.Run()
		if err != nil {
			t.Fatal(err)
		}
		return r
	}

	target.Must("FT.CREATE present SCHEMA n NUMERIC", "+OK\r\n")
	r := run(write(t, dir, "dump.rdb", fileWithIndexes("absent", "present")))
	wantWarnings(t, r.IndexWarnings, `"absent" was not imported: run its FT.CREATE`)
	if r.Keys != 1 || !r.Whole() {
		t.Errorf("got %+v, want one key and a complete import", r)
	}

	r = run(write(t, dir, "log.aof", fileWithIndexes("flushed")+log("FLUSHALL", "HSET doc:1 n 2", "SET kept 1",
		"FT._CREATEIFNX kept SCHEMA n NUMERIC", "FT._ALTERIFNX kept SCHEMA ADD m TAG", "FT._ALIASADDIFNX alias kept", "FT.CREATE refused FILTER 1 SCHEMA n NUMERIC",
		"FT.CREATE gone SCHEMA n TAG", "FT.ALTER gone SCHEMA ADD m TAG", "FT.ALIASADD former gone", "MULTI", "FT._DROPINDEXIFX gone _FORCEKEEPDOCS", "EXEC")))
	wantWarnings(t, r.IndexWarnings, "FT.CREATE refused FILTER 1 SCHEMA n NUMERIC")
	target.Must("FT.SEARCH alias @m:{x} DIALECT 2", "*1\r\n:0\r\n")
	if r.Keys != 2 || r.Indexes != 1 || !r.Whole() {
		t.Errorf("got %+v, want two keys, one index and a complete import", r)
	}
	if r = run(write(t, dir, "drop.aof", log("FT._DROPINDEXIFX old DD"))); r.Whole() {
		t.Errorf("got %+v, want an incomplete import, because documents remain", r)
	}

	target.Must("FT.DROPINDEX present", "+OK\r\n")
	target.Do("FT.CREATE", "a \"b\"\n", "PREFIX", "1", "", "SCHEMA", "n", "TAG")
	path := filepath.Join(dir, "export.rdb")
	exported, err := Export{Path: path, From: address}.Run()
	want := []string{`FT.CREATE "a \"b\"\x0a" PREFIX 1 "" SCHEMA n TAG`, "FT.CREATE kept SCHEMA n NUMERIC", "FT.ALTER kept SCHEMA ADD m TAG", "FT.ALIASADD alias kept"}
	if err != nil || !slices.Equal(exported.IndexCommands, want) {
		t.Fatalf("got %+v and error %v, want the commands %q", exported, err, want)
	}
	target.Must("FLUSHALL", "+OK\r\n")
	if r = run(path); r.Indexes != 2 || len(r.IndexWarnings) > 0 {
		t.Errorf("got %+v, want two indexes from the exported file", r)
	}
	target.Must("FT.SEARCH alias -@m:{x} NOCONTENT DIALECT 2", "*2\r\n:1\r\n$5\r\ndoc:1\r\n")
}

// startSearchSource starts a mock that sends a snapshot and a stream to a replica, and has no keys for a scan.
func startSearchSource(t *testing.T, file, stream string) string {
	return startMock(t, func(command string) string {
		switch name, _, _ := strings.Cut(command, " "); {
		case name == "PSYNC":
			return fmt.Sprintf("+FULLRESYNC %040d 0\r\n$%d\r\n%s%s", 1, len(file), file, stream)
		case strings.HasPrefix(command, "REPLCONF ACK"):
			return ""
		case name == "PING" || name == "REPLCONF":
			return "+OK\r\n"
		case name == "FT._LIST":
			return "*2\r\n+listed\r\n+present\r\n"
		case name == "INFO":
			return "$0\r\n\r\n"
		}
		return "-ERR unknown command\r\n"
	}).address
}

// TestIndexesInStream checks that a live import applies the index and alias commands of the replication stream in order with the writes,
// and warns about the indexes that it cannot create.
func TestIndexesInStream(t *testing.T) {
	t.Parallel()
	for _, clustered := range long.Or([]string{"no", "yes"}, []string{"no"}) {
		address, target := startLarder(t, "cluster-enabled "+clustered)
		stream := log("SELECT 0", "INCR n", "FT._CREATEIFNX first SCHEMA n TAG", "FT._ALIASADDIFNX old first", "FLUSHALL",
			"HSET doc:1 n 1", "HSET tmp:1 n 1", "INCR n", "_FT._CREATEIFNX docs PREFIX 1 doc: SCHEMA n NUMERIC", "FT.CREATE docs SCHEMA n TAG",
			"FT.CREATE tmp PREFIX 1 tmp: SCHEMA n TAG", "FT.CREATE refused FILTER 1 SCHEMA n TAG", "FT._ALIASADDIFNX new docs",
			"FT._ALTERIFNX docs SCHEMA ADD m TAG", "FT._ALTERIFNX docs SCHEMA ADD m TAG", "FT.ALIASUPDATE other docs", "FT._ALIASDELIFX other", "FT.ALIASADD lost refused",
			"MULTI", "INCR n", "FT._DROPINDEXIFX tmp DD", "FT._DROPINDEXIFX unknown _FORCEKEEPDOCS", "INCR n", "EXEC", "SET end 1")
		var warnings []string
		finish, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		last := make(chan struct{})
		go func() {
			defer close(last)
			defer cancel()
			for finish.Err() == nil {
				if r, err := FindImport(&Dialer{}, address, nil); err == nil && !r.Stage.Copies() && r.Stage.Offset == uint64(len(stream)) {
					return
				}
				time.Sleep(10 * time.Millisecond)
			}
		}()
		r, err := Follow{
			Import: Import{Path: "source", To: address, Existing: Refuse, Warn: func(text string) { warnings = append(warnings, text) }},
			From:   startSearchSource(t, fileWithIndexes("copied"), stream), Spool: t.TempDir(),
		}.Run(finish, t.Context())
		cancel()
		if <-last; err != nil || r.Indexes != 1 || !r.Whole() {
			t.Fatalf("got %+v and error %v, want a complete import with one index", r, err)
		}
		wantWarnings(t, warnings, `"copied" was not imported`, `"refused" was not imported`, "FT.ALIASADD lost refused")
		wantWarnings(t, r.IndexWarnings, `"refused" was not imported`, "FT.ALIASADD lost refused")
		target.Must("FT.SEARCH new -@m:{x} NOCONTENT DIALECT 2", "*2\r\n:1\r\n$5\r\ndoc:1\r\n")
		target.Must("FT.SEARCH other *", "-no such index\r\n")
		target.Must("GET n", "$1\r\n3\r\n")
		target.Must("EXISTS tmp:1", ":0\r\n")
		target.Must("FT._LIST", "*1\r\n$4\r\ndocs\r\n")
		target.Must("FT.SEARCH docs * NOCONTENT", "*2\r\n:1\r\n$5\r\ndoc:1\r\n")
	}
}

// TestIndexesOfLiveImportTarget checks that the importer warns about indexes that the source has and the target lacks, and that the
// target's indexes survive the flush when a copy starts over.
func TestIndexesOfLiveImportTarget(t *testing.T) {
	t.Parallel()
	address, target := startLarder(t)
	target.Must("FT.CREATE present SCHEMA n NUMERIC", "+OK\r\n")
	from := startSearchSource(t, "", "")
	wantWarnings(t, CompareIndexes(&Dialer{}, from, &Dialer{}, address), `"listed" was not imported`)

	// A copy that starts over flushes the target.
	to, err := Connect(&Dialer{}, address)
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()
	f := &follower{Follow: &Follow{}, indexes: newIndexTracker(func(text string) { t.Error(text) })}
	err = f.keepingIndexes(to, func() error {
		target.Must("FLUSHALL", "+OK\r\n")
		target.Must("FT._LIST", "*0\r\n")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	target.Must("FT._LIST", "*1\r\n$7\r\npresent\r\n")
}
