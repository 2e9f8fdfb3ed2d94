package lardertest_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"go.uber.org/goleak"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/lardertest"
)

func want(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

// eventually polls until done reports true.
func eventually(t *testing.T, condition string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timeout while waiting until %s", condition)
		}
	}
}

// newClient returns a client that neither retries nor times out.
func newClient(t *testing.T, addr string) *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func TestDoConvertsArgumentsAndReplies(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	want(t, s.Do("RPUSH", "list", []byte("a\r\n"), 7, uint8(8), 0.5, true), int64(5))
	want(t, s.Do("LRANGE", "list", 0, -1), []any{"a\r\n", "7", "8", "0.5", "1"})
	want(t, s.Do("SELECT", 1), "OK")
	want(t, s.Do("MGET", "list"), []any{nil})
}

func TestClientsLogInWithTheURL(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t, `requirepass "p@ss word"`)
	s.Do("SET", "k", "v")
	options, err := redis.ParseURL(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	want(t, rdb.Get(t.Context(), "k").Val(), "v")

	client, err := rueidis.NewClient(rueidis.MustParseURL(s.URL()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	get := func() error { return client.DoCache(t.Context(), client.B().Get().Key("k").Cache(), time.Hour).Error() }
	want(t, get(), nil)
	s.Do("EXPIRE", "k", 60)
	s.Advance(time.Hour)
	eventually(t, "the expiry invalidates the client's cache", func() bool { return rueidis.IsRedisNil(get()) })
}

// TestKillBreaksConnectionsAndKeepsData also checks that the address refuses connections until the restart.
func TestKillBreaksConnectionsAndKeepsData(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	s.Do("SET", "large", strings.Repeat("v", 3<<20))
	s.Do("FT.CREATE", "index", "SCHEMA", "name", "TAG")
	s.Do("HSET", "user", "name", "ada")
	blocked := make(chan error)
	go func() { blocked <- newClient(t, s.Addr()).BLPop(t.Context(), 0, "queue").Err() }()
	awaitBlockedClient(t, s)
	s.Kill()
	if _, isReply := errors.AsType[redis.Error](<-blocked); isReply {
		t.Error("a blocked client got a reply from a killed server")
	}
	if _, err := net.Dial("tcp", s.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dialing a killed server: got %v, want a refusal", err)
	}
	s.Restart()
	want(t, s.Do("STRLEN", "large"), int64(3<<20))
	want(t, s.Do("FT.SEARCH", "index", "@name:{ada}", "NOCONTENT", "TIMEOUT", 60000), []any{int64(1), "user"})

	_ = newClient(t, s.Addr()).Shutdown(t.Context()) // the server replies by closing the connection
	s.Restart()
	want(t, s.Do("DBSIZE"), int64(2))
}

func awaitBlockedClient(t *testing.T, s *lardertest.Server) {
	t.Helper()
	eventually(t, "a client is blocked", func() bool { return strings.Contains(s.Do("INFO", "clients").(string), "blocked_clients:1\r") })
}

func TestDataMayExceedMaxmemory(t *testing.T) {
	t.Parallel()
	for overflow, keepsAll := range map[string]bool{"yes": true, "no": false} {
		s := lardertest.Start(t, "maxmemory 8mb", "maxmemory-policy allkeys-lru", "overflow "+overflow)
		for i := range 300 {
			s.Do("SET", i, strings.Repeat("v", 50_000))
		}
		want(t, s.Do("DBSIZE") == int64(300), keepsAll)
	}
}

// recordingTest collects the failures and the log of a test.
type recordingTest struct {
	testing.TB
	mu       sync.Mutex
	failures []string
	logs     []string
	cleanups []func()
}

func (r *recordingTest) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func (r *recordingTest) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func (r *recordingTest) Logf(format string, args ...any) {
	r.logs = append(r.logs, fmt.Sprintf(format, args...))
}
func (r *recordingTest) Failed() bool     { return len(r.failures) > 0 }
func (r *recordingTest) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

// record runs a test and its cleanups.
func record(t *testing.T, test func(t testing.TB)) *recordingTest {
	r := &recordingTest{TB: t}
	run := func(f func()) {
		var wg sync.WaitGroup
		wg.Go(f)
		wg.Wait()
	}
	run(func() { test(r) })
	for i := len(r.cleanups) - 1; i >= 0; i-- {
		run(r.cleanups[i])
	}
	return r
}

func TestMistakesFailTheTestAndNameTheCause(t *testing.T) {
	t.Parallel()
	for cause, test := range map[string]func(t testing.TB){
		`invalid directive "maxmemroy 8mb"`:      func(t testing.TB) { lardertest.Start(t, "maxmemroy 8mb") },
		`invalid directive "overflow sometimes"`: func(t testing.TB) { lardertest.StartCluster(t, 3, "overflow sometimes") },
		`"port 6379" is not allowed`:             func(t testing.TB) { lardertest.Start(t, "port 6379") },
		"1 to 7 nodes, not 0":                    func(t testing.TB) { lardertest.StartCluster(t, 0) },
		"there is no node 1":                     func(t testing.TB) { lardertest.StartCluster(t, 1).Node(1) },
		"unknown command":                        func(t testing.TB) { lardertest.Start(t).Do("GETT", "k") },
		"argument 2 of Do is a time.Duration":    func(t testing.TB) { lardertest.Start(t).Do("EXPIRE", "k", time.Hour) },
		"cannot go back":                         func(t testing.TB) { lardertest.Start(t).Advance(-time.Second) },
		"lardertest.Sentinel":                    func(t testing.TB) { lardertest.Start(t).SentinelAddr() },
		"cannot contain a line break":            func(t testing.TB) { lardertest.Start(t).SetError("ERR a\r\n+OK") },
		"omit subcommands":                       func(t testing.TB) { lardertest.Start(t).SetError("ERR", "CONFIG SET") },
		"needs a user and a password":            func(t testing.TB) { lardertest.Start(t).RequireUserAuth("app", "") },
		"call Restart first": func(t testing.TB) {
			s := lardertest.Start(t)
			s.Kill()
			s.Do("PING")
		},
		"Advance was called after the server was closed": func(t testing.TB) {
			var s *lardertest.Server
			t.Cleanup(func() { s.Advance(time.Second) })
			s = lardertest.Start(t)
		},
	} {
		if r := record(t, test); len(r.failures) != 1 || !strings.Contains(r.failures[0], cause) {
			t.Errorf("got the failures %q, want one with %q", r.failures, cause)
		}
	}
}

func TestServerLogIsPrintedOnlyAfterAFailure(t *testing.T) {
	t.Parallel()
	for _, fails := range []bool{false, true} {
		r := record(t, func(t testing.TB) {
			if lardertest.Start(t); fails {
				t.Errorf("a failure")
			}
		})
		want(t, strings.Contains(strings.Join(r.logs, ""), "level=INFO"), fails)
	}
}

// TestParallelServersAreIndependentAndLeakNothing gives each server another time, and then counts goroutines,
// descriptors and temporary files. It also checks that the settings of the process are unchanged.
func TestParallelServersAreIndependentAndLeakNothing(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	lardertest.Start(t).Close() // the runtime opens its poller once
	state := func() string {
		var files syscall.Rlimit
		_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files)
		descriptors, _ := os.ReadDir("/dev/fd")
		left, _ := os.ReadDir(tmp)
		return fmt.Sprintf("%d descriptors of %d, %d temporary files, GOMAXPROCS %d", len(descriptors), files.Cur, len(left), runtime.GOMAXPROCS(0))
	}
	before, goroutines := state(), goleak.IgnoreCurrent()
	servers := long.Shrink(long.Or(100, 20), 5)
	if long.RaceEnabled { // the detector's cost per operation grows with the number of goroutines
		servers = 20
	}
	var tests, started sync.WaitGroup
	started.Add(servers)
	for i := range servers {
		tests.Go(func() {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				arrive := sync.OnceFunc(started.Done)
				defer arrive()
				s := lardertest.Start(t)
				for hours := range servers {
					s.Do("SET", hours, i, "EX", 3600*hours+1800)
				}
				arrive()
				started.Wait() // all servers run at once
				s.Advance(time.Duration(i) * time.Hour)
				if i%4 == 0 {
					s.Restart()
				}
				want(t, s.Do("DBSIZE"), int64(servers-i))
				want(t, s.Do("GET", servers-1), fmt.Sprint(i))
			})
		})
	}
	tests.Wait()
	goleak.VerifyNone(t, goroutines)
	want(t, state(), before)
}
