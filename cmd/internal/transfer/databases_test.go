package transfer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/lardertest"
)

func mustMap(t *testing.T, text string) DatabaseMap {
	t.Helper()
	m, err := ParseDatabaseMap(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestParseDatabaseMap(t *testing.T) {
	for text, want := range map[string]string{"2": "2", "1:3, 0:2": "0:2,1:3", "4:4,200:0": "4,200:0", "0:1,1:0": "0:1,1:0"} {
		if got := mustMap(t, text).String(); got != want {
			t.Errorf("%q was parsed as %q, want %q", text, got, want)
		}
	}
	for _, text := range []string{",", "a", "0:", ":1", "-1", "0:1:2", "128", "0:128", "0:1,0:2", "0:2,1:2", "0:2,2"} {
		if m, err := ParseDatabaseMap(text); err == nil {
			t.Errorf("%q was parsed as %q, want an error", text, m)
		}
	}
}

func TestStreamStaysInItsDatabases(t *testing.T) {
	for _, c := range []struct {
		databases string
		stream    []string // starts in database 0
		want      string
	}{
		{"0:2,1:3", []string{"SET a 1", "SELECT 1", "DEL b", "SELECT 2", "SET c 1", "FLUSHDB", "FLUSHALL ASYNC"}, "2 SET a 1; 3 DEL b; 2 FLUSHDB; 3 FLUSHDB"},
		{"0:2,1:3", []string{"MOVE a 1", "COPY a b REPLACE DB 1", "COPY a b", "SELECT 7", "SWAPDB 1 0", "MOVE a 8"}, "2 MOVE a 3; 2 COPY a b REPLACE DB 3; 2 COPY a b; 3 SWAPDB 3 2"},
		{"0:2", []string{"MOVE a 1"}, "error"},
		{"0:2", []string{"SELECT 1", "COPY a b DB 0"}, "error"},
		{"0:2", []string{"SWAPDB 0 2"}, "error"},
		{"", []string{"SELECT 1", "FLUSHDB", "FLUSHALL", "SELECT 4", "MOVE a 5", "FLUSHALL"}, "0 FLUSHDB; 4 MOVE a 5; 0 FLUSHDB; 4 FLUSHDB; 5 FLUSHDB"},
		{"", []string{"SELECT 200", "SET a 1"}, "error"},
		{"0:2", []string{"SELECT 1", "FUNCTION FLUSH"}, "2 FUNCTION FLUSH"},
	} {
		m := mustMap(t, c.databases)
		f := newFeedFromReader(strings.NewReader(log(c.stream...)), 0, nil, 0, false)
		f.scope = &streamScope{databases: m, used: m.targets(), guardsLibraries: true}
		if m == nil {
			f.scope.used = keyspace.DatabasesOf(0)
		}
		var s chunk
		var err error
		for range c.stream {
			err = errors.Join(err, f.parseCommand(&s))
		}
		var got []string
		for i, call := range s.calls {
			got = append(got, fmt.Sprint(call.db, " ", strings.Join(redistest.Elements(string(s.bytes[s.commandStart(i):call.end])), " ")))
		}
		if err != nil {
			got = []string{"error"}
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%q with --db %q: got %q and error %v, want %q", c.stream, c.databases, got, err, c.want)
		}
	}
}

// in runs a command in a database.
func in(s *lardertest.Server, db int, args ...any) any {
	s.Do("SELECT", db)
	return s.Do(args...)
}

// wantKeys checks the key names of the first databases, as in "0:a 0:b 2:c".
func wantKeys(t *testing.T, s *lardertest.Server, want string) {
	t.Helper()
	var got []string
	for db := range 8 {
		for _, key := range in(s, db, "KEYS", "*").([]any) {
			got = append(got, fmt.Sprint(db, ":", key))
		}
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		t.Errorf("the target has the keys %q, want %q", got, want)
	}
}

func TestImportIgnoresTheUsersStartDatabase(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	s.Do("ACL", "SETUSER", "grown", "on", "nopass", "~*", "+@all", "db=3")
	s.Do("ACL", "SETUSER", "grown", "alldbs")
	aof := write(t, t.TempDir(), "log.aof", log("SET a 1", "SELECT 3", "SET b 1"))
	if _, err := (Import{Path: aof, To: s.Addr(), Existing: Refuse, Dialer: Dialer{User: "grown", Password: "any"}}).Run(); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, s, "0:a 3:b")
}

func TestFilesByDatabase(t *testing.T) {
	t.Parallel()
	s, dir := lardertest.Start(t), t.TempDir()
	run := func(path, databases string) error {
		_, err := Import{Path: path, To: s.Addr(), Existing: Refuse, Databases: mustMap(t, databases)}.Run()
		return err
	}
	aof := write(t, dir, "log.aof", log("MULTI", "SET a 1", "SELECT 1", "SET b 1", "EXEC", "SELECT 2", "SET c 1", "SADD d 1"))
	if err := run(aof, "0:1,2:0"); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, s, "0:c 0:d 1:a")
	if err := run(aof, "5"); !errors.Is(err, ErrRefused) {
		t.Errorf("selecting an absent database returned %v, want a refusal", err)
	}

	s.Do("ACL", "SETUSER", "bound", "on", "nopass", "~*", "+@all", "db=6")
	_, err := Import{Path: aof, To: s.Addr(), Dialer: Dialer{User: "bound", Password: "any"}, Databases: mustMap(t, "0")}.Run()
	wantError(t, err, "No permissions to access database")

	in(s, 0, "FT.CREATE", "index", "SCHEMA", "n", "TAG")
	in(s, 1, "FEED.CREATE", "feed")
	path := filepath.Join(dir, "one.rdb")
	exported, err := Export{Path: path, From: s.Addr(), Databases: mustMap(t, "1:3")}.Run()
	if err != nil || len(exported.IndexCommands) > 0 {
		t.Fatalf("got %+v and error %v, want a file without indexes", exported, err)
	}
	s.Do("FLUSHALL")
	in(s, 1, "FEED.DROP", "feed")
	if err := run(path, "3:4"); err != nil {
		t.Fatal(err)
	}
	if feeds := in(s, 4, "FEED.LIST").([]any); len(feeds) != 1 {
		t.Errorf("database 4 has the feeds %v, want one", feeds)
	}
	in(s, 4, "FEED.DROP", "feed")
	wantKeys(t, s, "4:a")
}

// A large set or hash arrives in the target's order, in which the target also lists it.
func TestLargeCollectionsArriveInOrder(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	const count = 3500 // several parts of a file
	add := []any{"SADD", "set"}
	random := rand.NewChaCha8([32]byte{})
	for range count {
		member := make([]byte, 1000) // does not compress
		_, _ = random.Read(member)
		add = append(add, string(member))
	}
	s.Do(add...)
	path := filepath.Join(t.TempDir(), "set.rdb")
	if _, err := (Export{Path: path, From: s.Addr()}).Run(); err != nil {
		t.Fatal(err)
	}
	other := lardertest.Start(t) // has another seed
	target, err := Connect(&Dialer{}, other.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()
	sink := &addRecorder{Target: target}
	l := &loader{sink: sink, now: func() int64 { return 0 }, onWritten: func() {}, order: newElementOrder(target, t.TempDir(), false)}
	file, err := openSource(path)
	if err == nil {
		_, err = file.forEachItem(func(_ *rdb.File, it *rdb.Item) error { return l.sendItem(it) })
	}
	stored := other.Do("SMEMBERS", "set").([]any)
	if err != nil || len(stored) != count || len(sink.added) < count/2 {
		t.Fatalf("got %d members, of which %d were added, and error %v", len(stored), len(sink.added), err)
	}
	positions := map[any]int{}
	for i, member := range stored {
		positions[member] = i
	}
	if !slices.IsSortedFunc(sink.added, func(a, b string) int { return positions[a] - positions[b] }) {
		t.Error("the members were not added in the order in which the target stores them")
	}
}

// addRecorder is a commandSink that records the arguments of SADD.
type addRecorder struct {
	*Target
	added []string
}

func (r *addRecorder) Ask(db int, idempotent bool, args ...[]byte) (reply, bool, error) {
	if string(args[0]) == "SADD" {
		for _, member := range args[2:] {
			r.added = append(r.added, string(member))
		}
	}
	return r.Target.Ask(db, idempotent, args...)
}

// liveRun is an import from a running server that runs in the background.
type liveRun struct {
	finish context.CancelFunc
	wait   func() error
}

// startLive starts an import, and returns once it follows its source or has ended.
func startLive(t *testing.T, o Import, from string, scans bool) liveRun {
	o.Path = "redis://" + from
	finish, cancel := context.WithCancel(t.Context())
	ready, result := make(chan struct{}), make(chan error, 1)
	markReady := sync.OnceFunc(func() { close(ready) })
	spool := t.TempDir()
	go func() {
		defer markReady()
		var err error
		if scans {
			_, err = Scan{Import: o, From: from, Source: viaSocket(from), Share: 100, Scanning: func(now Scanning) {
				if now.Step == following {
					markReady()
				}
			}}.Run(finish, t.Context())
		} else {
			_, err = Follow{Import: o, From: from, Source: viaSocket(from), Spool: spool, Following: func(Behind) { markReady() }}.Run(finish, t.Context())
		}
		result <- err
	}()
	run := liveRun{cancel, sync.OnceValue(func() error { return <-result })}
	t.Cleanup(func() { _ = run.wait() }) // t.Context has ended
	<-ready
	return run
}

// awaitKey waits until a database of the target has a key.
func awaitKey(t *testing.T, s *lardertest.Server, db int, key string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); in(s, db, "EXISTS", key) != int64(1); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s has not arrived in database %d", key, db)
		}
	}
}

// viaSocket returns a dialer for a Unix socket.
func viaSocket(path string) Dialer {
	return Dialer{Through: func() (net.Conn, error) { return net.Dial("unix", path) }}
}

// startRedis returns a redis-server's socket, and a function that runs commands on it.
func startRedis(t *testing.T) (socket string, do func(commands ...string)) {
	s := redistest.Start(t, "--repl-diskless-sync-delay", "0")
	c := s.Dial()
	return s.Socket, func(commands ...string) {
		t.Helper()
		for _, command := range commands {
			if got := c.Do(redistest.Words(t, command)...); got[0] == '-' {
				t.Fatalf("%s returned %q", command, got)
			}
		}
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got the error %v, want %q", err, want)
	}
}

// Two imports run beside a database that is in use. Each is ended on its own.
func TestLiveImportsTouchOnlyTheirDatabases(t *testing.T) {
	t.Parallel()
	for _, scans := range []bool{false, true} {
		s := lardertest.Start(t)
		first, doFirst := startRedis(t)
		second, doSecond := startRedis(t)
		in(s, 1, "RPUSH", "jobs", "a")
		doFirst("SET old 1")
		doSecond("SET old 1", "SELECT 1", "SET omitted 1", "SELECT 0")
		plain := startLive(t, Import{To: s.Addr(), Existing: Refuse}, first, scans)
		wantError(t, startLive(t, Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "0:1")}, second, scans).wait(), "already has keys in database 1")
		wantError(t, startLive(t, Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "1:0")}, second, scans).wait(), "has an unfinished import")
		mapped := startLive(t, Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "0:2")}, second, scans)
		if _, err := FindImport(&Dialer{}, s.Addr(), nil); !errors.Is(err, ErrAmbiguous) {
			t.Errorf("FindImport without databases returned %v, want ErrAmbiguous", err)
		}

		doFirst("FLUSHALL", "SET new 1", "SELECT 3", "SET late 1")
		doSecond("FLUSHALL", "SELECT 1", "SET omitted 2", "SELECT 0", "SET new 2")
		awaitKey(t, s, 3, "late")
		awaitKey(t, s, 2, "new")
		for _, db := range []int{0, 2, 3} {
			s.Do("SELECT", db)
			_, err := s.Try("SET", "mine", 1)
			wantError(t, err, "READONLY")
		}
		in(s, 1, "RPUSH", "jobs", "b")
		if mapped.finish(); mapped.wait() != nil {
			t.Fatal(mapped.wait())
		}
		in(s, 2, "SET", "mine", 1)
		if r, err := FindImport(&Dialer{}, s.Addr(), nil); err != nil || r.Databases != keyspace.DatabasesOf(0, 3) {
			t.Errorf("got %v and error %v, want the import into databases 0 and 3", r, err)
		}
		if plain.finish(); plain.wait() != nil {
			t.Fatal(plain.wait())
		}
		in(s, 3, "SET", "mine", 1)
		wantKeys(t, s, "0:new 1:jobs 2:mine 2:new 3:late 3:mine")
	}
}

// A scan neither replaces nor deletes a library that the target had before.
func TestScanKeepsLibrariesOfOthers(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	from, do := startRedis(t)
	library := func(result int) string {
		return fmt.Sprintf("#!lua name=l\nredis.register_function('f', function() return %d end)", result)
	}
	s.Do("FUNCTION", "LOAD", library(1))
	do("SET a 1", fmt.Sprintf("FUNCTION LOAD %q", library(2)))
	o := Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, "0:2")}
	run := startLive(t, o, from, true)
	run.finish()
	wantError(t, run.wait(), "already has the function library")

	do(fmt.Sprintf("FUNCTION LOAD REPLACE %q", library(1)))
	run = startLive(t, o, from, true)
	do("FUNCTION FLUSH")
	if run.finish(); run.wait() != nil {
		t.Fatal(run.wait())
	}
	if got := s.Do("FCALL", "f", 0); got != int64(1) {
		t.Errorf("the target's function returned %v, want 1", got)
	}
}

// Even with --existing replace, an import takes no database with keys that its source did not use at first.
func TestImportStopsBeforeADatabaseInUse(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	from, do := startRedis(t)
	in(s, 1, "RPUSH", "jobs", "a")
	o := Import{To: s.Addr(), Existing: Replace}
	run := startLive(t, o, from, false)
	do("INCR n", "SELECT 1", "SET theirs 1")
	wantError(t, run.wait(), "the source has begun to use database 1")
	in(s, 1, "MOVE", "jobs", 5)

	run = startLive(t, o, from, false) // resumes
	awaitKey(t, s, 1, "theirs")
	wantKeys(t, s, "0:n 1:theirs 5:jobs")
	r, err := FindImport(&Dialer{}, s.Addr(), mustMap(t, "1"))
	if err == nil {
		err = r.Cancel(&Dialer{}, s.Addr())
	}
	if err != nil {
		t.Fatal(err)
	}
	in(s, 1, "DEL", "theirs")
	do("SELECT 6", "SET late 1")
	if err := run.wait(); !errors.Is(err, errImportLost) {
		t.Errorf("the cancelled import returned %v, want errImportLost", err)
	}
	in(s, 6, "SET", "mine", 1)
	if n := in(s, 0, "INCR", "n"); n != int64(2) {
		t.Errorf("the counter is %v, want 2", n)
	}
}

func TestImportsIntoSeveralShards(t *testing.T) {
	long.Test(t, "moves and spreads databases")
	t.Parallel()
	s := lardertest.Start(t)
	s.SpreadDatabase(1, 2)
	s.MoveDatabase(2, 0)
	from, do := startRedis(t)
	do("MSET a 1 b 1 c 1 d 1")
	into := func(databases string) Import {
		return Import{To: s.Addr(), Existing: Refuse, Databases: mustMap(t, databases)}
	}
	wantError(t, startLive(t, into("0:1"), from, false).wait(), "several shards")
	wantError(t, startLive(t, into("0:2,1:3"), from, false).wait(), "several shards")
	runs := []liveRun{startLive(t, into("0:1"), from, true), startLive(t, into("0:2"), from, false)}
	do(`FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 1 end)"`)
	do("SET e 1")
	awaitKey(t, s, 2, "e")
	in(s, 3, "FCALL", "f", 0)
	s.Do("SELECT", 1)
	for _, key := range []string{"a", "b", "c", "d"} {
		_, err := s.Try("DEL", key)
		wantError(t, err, "READONLY")
	}
	for _, run := range runs {
		if run.finish(); run.wait() != nil {
			t.Fatal(run.wait())
		}
	}
	in(s, 1, "DEL", "a", "b", "c", "d")
	wantKeys(t, s, "1:e 2:a 2:b 2:c 2:d 2:e")
}

// On a target that serves others, the source's users and eviction policy apply only to the imported databases.
func TestSettingsAreConfinedOnASharedTarget(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	from, do := startRedis(t)
	do("ACL SETUSER app on nopass ~* +@all (~x +get)", "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru", "CONFIG SET requirepass secret")
	scope := SettingsScope{Users: true, Databases: keyspace.DatabasesOf(2), Map: mustMap(t, "0:2")}
	source := viaSocket(from)
	source.Password = "secret"
	copied, err := CopySettings(&source, from, &Dialer{}, s.Addr(), scope)
	if err != nil {
		t.Fatal(err)
	}
	wantWarnings(t, copied.Warnings, "the default user was not copied")
	in(s, 2, "SET", "k", "imported")
	c, err := (&Dialer{User: "app", Password: "any", KeepsDatabase: true}).dial(s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if r, err := c.callStrings("GET", "k"); err != nil || string(r.text) != "imported" {
		t.Errorf("the copied user read %q and error %v, want the key of database 2", r.text, err)
	}
	if got := fmt.Sprint(s.Do("CONFIG", "GET", "maxmemory-policy"), s.Do("DB.CONFIG", 2)); !strings.Contains(got, "noeviction") || !strings.Contains(got, "allkeys-lru") {
		t.Errorf("the policies of the server and of database 2 are %s, want noeviction and allkeys-lru", got)
	}
	bound := scope.bindRules([]string{"on", "db=1", "(~x alldbs)", "(db=0,1)"})
	if want := []string{"on", "(~x db=2)", "(db=2)", "resetdbs"}; !slices.Equal(bound, want) {
		t.Errorf("got the rules %q, want %q", bound, want)
	}
}

// A drained queue has no keys, but its database is in use.
func TestEmptyDatabaseInUseMakesATargetShared(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]bool{"PING": false, "SELECT 1": true, "DB.CONFIG 1 MAXBYTES 1mb": true, "DB.CONFIG 0 MAXBYTES 1mb": false} {
		s := lardertest.Start(t)
		var conns [2]*conn
		for i := range conns {
			var err error
			if conns[i], err = (&Dialer{}).dial(s.Addr()); err != nil {
				t.Fatal(err)
			}
			defer conns[i].Close()
		}
		if _, err := conns[0].callStrings(strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
		scope := SettingsScope{Databases: keyspace.DatabasesOf(0)}
		if got, err := scope.isShared(conns[1]); got != want || err != nil {
			t.Errorf("after %s: got %t and error %v, want %t", command, got, err, want)
		}
	}
}

func TestTargetThatHidesItsUseKeepsItsDefaultUser(t *testing.T) {
	t.Parallel()
	from, do := startRedis(t)
	do("ACL SETUSER default >secret")
	source := viaSocket(from)
	source.Password = "secret"
	for _, rule := range []string{"-client|list", "-db.config"} {
		to := lardertest.Start(t)
		c, err := (&Dialer{}).dial(to.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.callStrings("ACL", "SETUSER", "default", rule); err != nil {
			t.Fatal(err)
		}
		s, err := CopySettings(&source, from, &Dialer{}, to.Addr(), SettingsScope{Users: true, Databases: keyspace.DatabasesOf(0)})
		if err != nil || len(s.Users) > 0 || !strings.Contains(fmt.Sprint(s.Warnings), "does not show") {
			t.Errorf("%s: got %+v and error %v, want no users and a warning", rule, s, err)
		}
	}
}
