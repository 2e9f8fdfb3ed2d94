package session

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/session/internal/batchreads"
	"github.com/larder-db/larder/server/session/internal/readplan"
	"github.com/larder-db/larder/server/transport"
)

// busyLoop makes a script too long for an event loop, but not for the ordinary workers.
const busyLoop = "for i = 1, 50000 do end "

// loadScript runs a read-only script behind a write, so that it stops no further pipeline, and returns the command that calls it.
func (x *pipelineTest) loadScript(source string) string {
	x.client.Send(servertest.Line("INCR loaded") + servertest.Encode("EVAL_RO", source, "0"))
	x.client.Reply()
	x.client.Reply()
	x.onLoop(func() {
		x.host.loops[0].scriptRatings.Rate(readplan.ScriptName{Text: script.Hash([]byte(source))}, true)
	})
	return "EVALSHA_RO " + script.Hash([]byte(source)) + " 0"
}

func (x *pipelineTest) want(replies ...string) {
	x.t.Helper()
	for _, reply := range replies {
		x.client.Want(reply)
	}
}

// occupyWorkers keeps all reads from the ordinary workers until release is called.
func (x *pipelineTest) occupyWorkers() (release func()) {
	for range workers.MaxJobs {
		x.host.Workers.General.Acquire(nil)
	}
	release = sync.OnceFunc(func() {
		for range workers.MaxJobs {
			x.host.Workers.General.Release()
		}
	})
	x.t.Cleanup(release)
	return release
}

// slowFetch implements viewread.Fetch.
type slowFetch struct {
	done    chan struct{}
	readers atomic.Int32
}

func (f *slowFetch) Done() <-chan struct{} { return f.done }
func (f *slowFetch) Leave()                { f.readers.Add(-1) }

// sendWithSlowDisk sends commands that join one batch. The second one, a long read, waits for a fetch that the caller ends.
func (x *pipelineTest) sendWithSlowDisk(commands ...string) *slowFetch {
	sh, fetch := x.host.Node.Sole(), &slowFetch{done: make(chan struct{})}
	fetch.readers.Add(1)
	holdBatches(sh)
	x.sendHeld(commands...)
	x.onLoop(func() {
		x.host.loops[0].shardState(sh).open.pending[1].read = &batchedRead{fetch: fetch}
		releaseBatches(sh)
	})
	return fetch
}

// awaitSession waits until the only session meets a condition.
func (x *pipelineTest) awaitSession(what string, holds func(s *session) bool) {
	x.t.Helper()
	servertest.Eventually(x.t, what, func() (ok bool) {
		onLoop(x.testServer, func(s *session) { ok = ok || holds(s) })
		return ok
	})
}

func TestOnlyBriefReadsOfASessionOverlap(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	brief, long := x.loadScript(busyLoop+"return 1"), x.loadScript("for i = 1, 1200000 do end return 2")
	x.client.Do("SET", "ones", strings.Repeat("1", 20_000)) // too long for LCS on the loop
	fetch := x.sendWithSlowDisk("SET a 1", "LCS a a", "LCS a a", "COPY big copy", "LRANGE copy 0 -1", long, brief)
	x.client.Want("+OK\r\n")
	x.client.Send(servertest.Line("LCS a ones")) // it follows no call in a batch
	x.awaitSession("the brief script has ended, and the last read waits", func(s *session) bool {
		return s.replies.HasReply(s.replies.Issued()-1) && len(s.pendingCommands) == 1
	})
	other := x.dial() // its reads take as long as those that must wait
	other.Do("LRANGE", "copy", "0", "-1")
	other.Must(long, ":2\r\n")
	x.awaitSession("four long reads wait for the first one", func(s *session) bool { return s.viewReads.Len() == 4 })

	close(fetch.done)
	for _, want := range []string{"$1\r\n1\r\n", "$1\r\n1\r\n", ":1\r\n", other.Do("LRANGE", "big", "0", "-1"), ":2\r\n", ":1\r\n", "$1\r\n1\r\n"} {
		if got := x.client.Reply(); got != want {
			t.Fatalf("got %.60q, want %.60q", got, want)
		}
	}
	x.wantNothingHeld()
}

func TestCapturedScriptsListTheKeysOfTheirPosition(t *testing.T) {
	t.Parallel()
	for _, later := range []string{"FLUSHDB", "SWAPDB 0 1", "DEL only", "MSET b 1 c 2"} {
		ts := start(t, "io-threads 1")
		x := &pipelineTest{ts, ts.dial()}
		call := x.loadScript(busyLoop + `local r = redis.call
			return {r('DBSIZE'), r('RANDOMKEY'), r('KEYS', '*'), r('SCAN', 0, 'COUNT', 100), r('GET', 'only')}`)
		release := x.occupyWorkers()
		x.send([]string{"DEL loaded", "SET only 1", call, later})
		x.want(":1\r\n", "+OK\r\n")
		release()
		only := servertest.Bulk("only")
		x.client.Want("*5\r\n:1\r\n" + only + "*1\r\n" + only + "*2\r\n" + servertest.Bulk("0") + "*1\r\n" + only + servertest.Bulk("1"))
		x.client.Reply()
		x.wantNothingHeld()
	}
}

func TestCapturedFunctionsOutliveTheirLibrary(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	x.client.Do("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function{function_name='f', flags={'no-writes'}, callback=function() "+busyLoop+"return 7 end}")
	x.onLoop(func() { x.host.loops[0].scriptRatings.Rate(readplan.ScriptName{Function: true, Text: "f"}, true) })
	release := x.occupyWorkers()
	x.send([]string{"SET a 1", "FCALL_RO f 0", "FUNCTION DELETE l"})
	x.client.Want("+OK\r\n")
	release()
	x.want(":7\r\n", "+OK\r\n")
}

func TestCallsOfScriptsInABatchCountOnce(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	quick, slow := x.loadScript("return redis.call('LLEN', 'big')"), x.loadScript("local n = redis.call('LLEN', 'big') "+busyLoop+"return n")
	calls := func() (n int) {
		x.onLoop(func() { n = int(x.host.loops[0].metrics.Commands[x.host.Table.FindOld([]byte("LLEN")).ID].Calls) })
		return n
	}
	before := calls()
	x.send([]string{"SET a 1", quick, slow})
	x.want("+OK\r\n", ":1200\r\n", ":1200\r\n")
	if got := calls() - before; got != 2 {
		t.Errorf("got %d calls of LLEN, want 2", got)
	}
}

// An endless script delays no write, and can be killed although later commands have run.
func TestCapturedScriptCanBeKilled(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	call := x.loadScript("while redis.call('EXISTS', 'a') == 1 do end")
	x.send([]string{"SET a 1", call, "DEL a"})
	x.client.Want("+OK\r\n")
	x.dial().Must("EXISTS a", ":0\r\n")
	servertest.Eventually(t, "the script runs", func() bool { return x.host.Running.Kill(false) == 1 })
	if got := x.client.Reply(); !strings.Contains(got, "killed") {
		t.Errorf("got %q, want the error of a killed script", got)
	}
	x.client.Want(":1\r\n")
}

func TestScriptsReserveViewsWhileTheyNeedThem(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	call := x.loadScript("if redis.call('GET', 'mode') == 'slow' then " + busyLoop + "end")
	x.send([]string{"SET mode quick", call})
	x.want("+OK\r\n", "$-1\r\n")
	for i, step := range []struct {
		mode  string
		views int
	}{{"quick", 0}, {"slow", 0}, {"slow", 1}, {"quick", 1}, {"quick", 0}} {
		if got := countViews(x.send([]string{"SET mode " + step.mode, call})); got != step.views {
			t.Errorf("call %d has reserved %d views, want %d", i, got, step.views)
		}
		x.want("+OK\r\n", "$-1\r\n")
	}
}

func TestCapturedFetchReservesItsLease(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	sh := x.host.Node.Sole()
	leases := sh.Leases
	x.client.Do("SET", "long", strings.Repeat("v", collection.LargeString+1))
	x.client.Must("SET stale old PX 3600000", "+OK\r\n")
	holdBatches(sh)
	x.sendHeld("SET a 1", "CACHE.FETCH long", "CACHE.FETCH stale NOT old", "CACHE.FETCH stale NOT old", "CACHE.FETCH voided", "DEL voided")
	x.onLoop(func() {
		b := x.host.loops[0].shardState(sh).open
		for i := 2; i <= 4; i++ { // as if their keys stayed cold
			n := &b.pending[i]
			n.session.batchReads.Cancel(sh.Engine, &n.share)
			n.share, _ = n.session.batchReads.Take(sh.Engine, batchreads.Cost{Kind: batchreads.Long})
			b.commands.Calls()[i].View = engine.ViewAlways
		}
		releaseBatches(sh)
	})
	x.client.Want("+OK\r\n")
	hit, first, second, voided := tokenOf(x.client.Reply()), tokenOf(x.client.Reply()), tokenOf(x.client.Reply()), tokenOf(x.client.Reply())
	x.client.Want(":0\r\n")
	if hit != "0" || first == "0" || second != "0" || voided == "0" {
		t.Fatalf("got the tokens %s, %s, %s and %s, want none, a lease, none, and a lease", hit, first, second, voided)
	}
	x.client.Must("CACHE.FILL voided "+voided+" 60000 old", ":0\r\n")
	x.client.Must("CACHE.FILL stale "+first+" 60000 new", ":1\r\n")
	if got := leases.Given.Load(); got != 2 || leases.Any() {
		t.Errorf("%d leases were given and %d remain, want 2 and 0", got, leases.Building())
	}
	x.wantNothingHeld()
}

func TestColdReadTimeoutRefusesOnlyTheCapturedReadsBehindAllWrites(t *testing.T) {
	t.Parallel()
	for _, later := range [][]string{nil, {"DEL a"}} {
		t.Run(fmt.Sprint("fetch, followed by ", later), func(t *testing.T) {
			ts := start(t, "io-threads 1", "cold-read-timeout 1")
			x := &pipelineTest{ts, ts.dial()}
			fetch := x.sendWithSlowDisk(slices.Concat([]string{"SET a 1", "LCS a a"}, later)...)
			x.client.Want("+OK\r\n")
			transport.EndWriting(x.client.Conn)
			if later == nil {
				x.client.Want("-" + diskOverloaded + "\r\n")
			} else {
				x.awaitSession("the timeout has passed", func(s *session) bool {
					return s.hungUp && s.loop.transport.Now().Sub(s.conn.LastInteraction()) > 50*ts.host.Config.Load().ColdReadTimeout
				})
				close(fetch.done)
				x.want(servertest.Bulk("1"), ":1\r\n")
			}
			if n := fetch.readers.Load(); n != 0 {
				t.Errorf("%d reads still need the fetch", n)
			}
		})
	}
	t.Run("workers", func(t *testing.T) {
		ts := start(t, "io-threads 1", "cold-read-timeout 1")
		x := &pipelineTest{ts, ts.dial()}
		release := x.occupyWorkers()
		x.send([]string{"SET a 1", "LCS a a"})
		x.client.Want("+OK\r\n")
		transport.EndWriting(x.client.Conn)
		x.awaitSession("the client has hung up", func(s *session) bool { return s.hungUp })
		ts.host.Workers.NoteDiskWait(workers.MaxJobs * time.Second)
		release()
		x.client.Want("-" + diskOverloaded + "\r\n")
	})
}
