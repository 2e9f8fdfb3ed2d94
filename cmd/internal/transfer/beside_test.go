package transfer

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/lardertest"
)

// libraryCode returns a library with one function, which has the same name.
func libraryCode(name string, result int) string {
	return fmt.Sprintf("#!lua name=%s\nredis.register_function('%s', function() return %d end)", name, name, result)
}

func loadCommand(name string, result int) string {
	return fmt.Sprintf("FUNCTION LOAD REPLACE %q", libraryCode(name, result))
}

func wantResult(t *testing.T, s *lardertest.Server, function string, want int64) {
	t.Helper()
	if got, err := s.Try("FCALL_RO", function, 0); want == 0 && (err == nil || !strings.Contains(err.Error(), "not found")) {
		t.Errorf("%s returned %v and error %v, want no such function", function, got, err)
	} else if want != 0 && in(s, 7, "FCALL", function, 0) != want {
		t.Errorf("%s does not return %d", function, want)
	}
}

func TestImportsKeepLibrariesOfOthers(t *testing.T) {
	t.Parallel()
	for _, scans := range []bool{false, true} {
		s := lardertest.Start(t)
		from, do := startRedis(t)
		s.Do("FUNCTION", "LOAD", libraryCode("theirs", 1))
		do("SET a 1", loadCommand("copied", 1))
		o := Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "0:2")}
		run := startLive(t, o, from, scans)
		do(loadCommand("theirs", 1), "FUNCTION DELETE theirs", loadCommand("theirs", 1), loadCommand("copied", 2), "FUNCTION FLUSH")
		do(loadCommand("own", 1), loadCommand("own", 2), loadCommand("theirs", 2))
		if scans { // only its passes copy functions
			run.finish()
		}
		wantError(t, run.wait(), `already has the function library "theirs"`)
		wantResult(t, s, "theirs", 1)
		if scans {
			continue
		}
		wantResult(t, s, "copied", 0)
		wantResult(t, s, "own", 2)

		o.Existing = Replace
		do("SET b 1")
		startLive(t, o, from, false)
		awaitKey(t, s, 2, "b")
		wantResult(t, s, "theirs", 2)
	}
}

func TestRestoreKeepsLibrariesOfOthers(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	s.Do("FUNCTION", "LOAD", libraryCode("theirs", 1))
	a := &applier{master: &master{}, worker: newWorker(&feed{}, &Target{seed: s.Addr()}, &Dialer{}, nil)}
	defer a.close()
	g := (&follower{Follow: &Follow{}, claims: &databaseClaims{}}).newLibraryGuard()
	restore := func(codes ...string) error {
		var payload []byte
		for _, code := range codes {
			payload = rdb.AppendLibrary(payload, []byte(code))
		}
		return g.apply(t.Context(), a, 0, [][]byte{[]byte("FUNCTION"), []byte("RESTORE"), rdb.AppendFooter(payload), []byte("FLUSH")})
	}
	if err := errors.Join(restore(libraryCode("theirs", 1), libraryCode("old", 1)), restore(libraryCode("own", 1))); err != nil {
		t.Fatal(err)
	}
	wantResult(t, s, "old", 0)
	wantResult(t, s, "own", 1)
	wantError(t, restore(strings.Replace(libraryCode("theirs", 2), "name=", "NAME=", 1)), "with other code")
	wantError(t, restore(strings.Replace(libraryCode("theirs", 2), "name=theirs", "name=other", 1)), "a function of the same name")
	wantResult(t, s, "theirs", 1)
}

func TestStartingOverKeepsLibrariesOfOthers(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	from, do := startRedis(t)
	s.Do("FUNCTION", "LOAD", libraryCode("theirs", 1))
	do(loadCommand("theirs", 2))
	c, err := (&Dialer{Importing: true, location: stageLocation{claimed: true, db: 2}}).dial(s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	interrupted := psync.Stage{Source: "redis://" + from, Alone: true, Databases: "0:2"}
	if err := errors.Join(c.selectDB(2), c.claimIfFree(2, interrupted.String())); err != nil {
		t.Fatal(err)
	}
	run := startLive(t, Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "0:2")}, from, false)
	run.finish()
	wantError(t, run.wait(), "already has the function library")
	wantResult(t, s, "theirs", 1)
}

func TestFailedFinishKeepsAnEarlierPause(t *testing.T) {
	t.Parallel()
	from, do := startRedis(t)
	o := &Finish{From: from, Source: viaSocket(from)}
	fail := func() error {
		all, err := o.dialMasters(&psync.Stage{})
		if err != nil {
			t.Fatal(err)
		}
		defer all[0].close()
		o.probeMasters(all)
		if err := pauseMasters(all, time.Hour, time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		return unpauseAfterError(all, time.Now(), errBehind)
	}
	wantError(t, fail(), "stays in service")
	do("SET a 1", "CLIENT PAUSE 3600000 WRITE")
	wantError(t, fail(), "was not unpaused")
	wantError(t, fail(), "was not unpaused") // so it is still paused
	do("CLIENT UNPAUSE")
}

func TestDivergedImportCanOnlyBeCancelled(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	from, do := startRedis(t)
	s.Do("RPUSH", "n", "a")
	run := startLive(t, Import{To: s.Addr(), Existing: Replace}, from, false)
	do("INCR n")
	if err := run.wait(); !errors.Is(err, errDiverged) || MayGoOn(err) || !strings.Contains(err.Error(), "import cancel") {
		t.Errorf("got the error %v, want errDiverged with the advice to cancel", err)
	}
	running, err := FindImport(&Dialer{}, s.Addr(), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Finish{To: s.Addr(), Import: running}.Run()
	wantError(t, err, "has failed")
	wantError(t, startLive(t, Import{To: s.Addr(), Existing: Refuse}, from, false).wait(), "import cancel")
}

func TestSpreadDatabaseFailsItsImport(t *testing.T) {
	const info = "placement_shard1:leader=a:1,databases=2;3\r\nplacement_shard2:leader=b:1,databases=2\r\n"
	target := startMock(t, func(command string) string {
		switch command {
		case "CLUSTER SLOTS":
			return "-ERR This instance has cluster support disabled\r\n"
		case "INFO larder":
			return fmt.Sprintf("$%d\r\n%s\r\n", len(info), info)
		}
		return "+OK\r\n"
	})
	check := func(db int, inOtherSlots keyspace.DatabaseSet) error {
		c := &databaseClaims{dialer: &Dialer{}, address: target.address, turn: make(chan struct{}, 1), inOtherSlots: inOtherSlots}
		c.held.Store(new(keyspace.DatabasesOf(db)))
		return c.checkNotSpread()
	}
	if err := check(2, keyspace.DatabaseSet{}); !errors.Is(err, errSpread) {
		t.Errorf("got the error %v, want errSpread", err)
	}
	if err := errors.Join(check(3, keyspace.DatabaseSet{}), check(2, keyspace.DatabasesOf(2))); err != nil {
		t.Error(err)
	}
}

// The slots move to another node just before the flush arrives at the first.
func TestFlushFollowsMovedSlots(t *testing.T) {
	second := startMock(t, func(string) string { return "+OK\r\n" })
	var owner atomic.Pointer[string]
	first := startMock(t, func(command string) string {
		if command == "FLUSHDB" {
			owner.Store(&second.address)
		}
		if command != "CLUSTER SLOTS" {
			return "+OK\r\n"
		}
		host, port, _ := net.SplitHostPort(*owner.Load())
		return fmt.Sprintf("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$%d\r\n%s\r\n:%s\r\n", len(host), host, port)
	})
	owner.Store(&first.address)
	target, err := Connect(&Dialer{}, first.address)
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()
	h := newWorker(&feed{}, target, &Dialer{}, make(chan struct{}, 1))
	defer h.close()
	if err := h.runOnAllNodes(t.Context(), &master{}, nil, 0, [][]byte{[]byte("FLUSHALL")}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(target.masterAddresses(), []string{second.address}) || !second.heardOf("FLUSHDB") {
		t.Error("the new master was not flushed")
	}
}
