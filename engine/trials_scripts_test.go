package engine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

const coldJobs = 400

// openColdJobs returns an engine whose queues and job hashes are all cold.
func openColdJobs(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	list, zset := []string{"RPUSH", "waiting"}, []string{"ZADD", "ranked"}
	for i := range coldJobs {
		id := coldElement(i)
		list, zset = append(list, id), append(zset, fmt.Sprint(i), id)
		e.do("HSET", "job:"+id, "n", fmt.Sprint(i), "parent", fmt.Sprint("parent:", i))
		e.do("SET", fmt.Sprint("parent:", i), "0")
	}
	e.do(list...)
	e.do(zset...)
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	return e
}

// intReplies collects the integer replies of a batch.
type intReplies struct {
	reply.Writer
	values []int64
}

func (r *intReplies) Begin(int) reply.Writer { return r }
func (r *intReplies) End(int)                {}
func (r *intReplies) Int(n int64)            { r.values = append(r.values, n) }

// applyScripts applies one entry with a call of the script for each job number, and returns the replies.
func (e *testEngine) applyScripts(source string, from, to int) []int64 {
	replies := &intReplies{Writer: reply.Discard}
	b := &Batch{Replies: replies}
	for i := from; i < to; i++ {
		cmd, args := command.ForLog(command.Lookup([]byte("EVAL")), [][]byte{[]byte("EVAL"), []byte(source), []byte("0"), []byte(coldElement(i))})
		b.AddWrite(cmd, 0, args)
	}
	e.applyBench(e.t, b)
	return replies.values
}

// Once a script has waited for the disk, the keys that it computes are loaded before Apply, and its results stay the same.
func TestScriptTrialsPredictComputedKeys(t *testing.T) {
	const update = ` redis.call('HSET', 'job:'..id, 'state', 'active')
		redis.call('INCR', redis.call('HGET', 'job:'..id, 'parent'))
		return redis.call('HINCRBY', 'job:'..id, 'n', 1)`
	for _, take := range []string{
		"ARGV[1]",
		"redis.call('LPOP', 'waiting')",
		"redis.call('RPOP', 'waiting', 2)[2]",
		"redis.call('RPOPLPUSH', 'waiting', 'active')",
		"redis.call('LMOVE', 'waiting', 'active', 'LEFT', 'RIGHT')",
		"redis.call('ZPOPMIN', 'ranked')[1]",
		"redis.call('ZPOPMAX', 'ranked', 2)[3]",
	} {
		t.Run(take, func(t *testing.T) {
			source := "local id = " + take + update
			tried, untried := openColdJobs(t), openColdJobs(t)
			for _, e := range []*testEngine{tried, untried} {
				e.applyScripts(source, 0, 1)
				e.Keys().ResetColdReads()
			}
			untried.coldScripts.credits = nil
			const calls = 50
			got, want := tried.applyScripts(source, 1, 1+calls), untried.applyScripts(source, 1, 1+calls)
			if len(got) != calls || !slices.Equal(got, want) {
				t.Errorf("with trials, the replies are %v, want %v", got, want)
			}
			const allowed = 2 // nodes of the queue that only its changes reach
			if with, without := tried.Keys().ColdReads().Blocking, untried.Keys().ColdReads().Blocking; with > allowed || without < 2*calls {
				t.Errorf("Apply waited for %d reads with trials and for %d without, want at most %d and at least %d", with, without, allowed, 2*calls)
			}
			gotDigest, err := tried.Digest()
			wantDigest, wantErr := untried.Digest()
			if gotDigest != wantDigest || err != nil || wantErr != nil {
				t.Errorf("with trials, the digest is %x, %v; want %x, %v", gotDigest, err, wantDigest, wantErr)
			}
		})
	}
}

func TestScriptsOnHotKeysLoseTheirTrials(t *testing.T) {
	e := openColdJobs(t)
	const source = "return redis.call('HINCRBY', 'job:'..ARGV[1], 'n', 1)"
	for range trialCredit {
		if e.applyScripts(source, 0, 1); len(e.coldScripts.credits) != 1 {
			t.Fatalf("%d scripts get trials, want 1", len(e.coldScripts.credits))
		}
	}
	if e.applyScripts(source, 0, 1); len(e.coldScripts.credits) != 0 {
		t.Error("the script still gets trials")
	}
}

// A replay knows many entries in advance, so it need not fetch for each one separately.
func TestEntriesAreWarmedTogether(t *testing.T) {
	const source, calls = "return redis.call('HINCRBY', 'job:'..redis.call('LPOP', 'waiting'), 'n', 1)", 100
	e := openColdJobs(t)
	e.applyScripts(source, 0, 1)
	var entries [][]byte
	for range calls {
		b := new(Batch)
		cmd, args := command.ForLog(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "0"))
		b.AddWrite(cmd, 0, args)
		entries = append(entries, b.Seal(Header{Clock: e.clock}))
	}
	if warmed := e.WarmTogether(entries); warmed != calls {
		t.Fatalf("%d entries were warmed, want %d", warmed, calls)
	}
	e.Keys().ResetColdReads()
	for _, entry := range entries {
		if e.index++; e.Apply(e.index, 1, entry, nil) != nil {
			t.Fatalf("entry %d has failed", e.index)
		}
	}
	if reads := e.Keys().ColdReads().Reads; reads > 2 { // nodes of the queue that only its changes reach
		t.Errorf("the entries needed %d more reads, want at most 2", reads)
	}
	e.want(fmt.Sprint(":", coldJobs-calls-1), "LLEN", "waiting")
}

// The writes of a trial change nothing, so this loop would run until the script's budget is used up.
func TestTrialOfALoopEnds(t *testing.T) {
	e := openColdJobs(t)
	cmd, args := command.ForLog(command.Lookup([]byte("EVAL")), byteArgs("EVAL", "while redis.call('LLEN', 'waiting') > 0 do redis.call('LPOP', 'waiting') end", "0"))
	e.do("LRANGE", "waiting", "0", "-1") // misses would end the trial too
	var work int
	e.Keys().TryScript(new(keyspace.Trials), 0, e.clock, func(tx *keyspace.Tx) {
		new(command.ScriptTrial).Run(tx, cmd, args, new(command.PopForecast))
		work = tx.Worked()
	})
	if limit := 100_000; work == 0 || work > limit {
		t.Errorf("the trial cost as much as %d commands, want 1 to %d", work, limit)
	}
}

const coldTokens = 5000

// openColdTokens returns an engine with many cold keys.
func openColdTokens(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	e.do("EVAL", "for i = 1, ARGV[1] do redis.call('SET', 'token:'..i, 1) end", "0", fmt.Sprint(coldTokens))
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	return e
}

// sumOfTokens returns the sum of a range of tokens, after it has called a command on each.
const sumOfTokens = "local sum = 0 for i = ARGV[2], ARGV[3] do sum = sum + (redis.call(ARGV[1], 'token:'..i) or 0) end return sum"

// readTokens runs sumOfTokens as a worker does.
func (e *testEngine) readTokens(from, to int, o ReadOptions) (string, Outcome) {
	e.t.Helper()
	cmd, args := command.ForLog(command.Lookup([]byte("EVAL_RO")), byteArgs("EVAL_RO", sumOfTokens, "0", "GET", fmt.Sprint(from), fmt.Sprint(to)))
	o.Now = e.clock
	outcome, err := e.Read(Call{Descriptor: cmd, Args: args}, o, &e.out)
	if err != nil {
		e.t.Fatal(err)
	}
	return e.out.take(), outcome
}

func TestReadingScriptsLoadTheirKeysTogether(t *testing.T) {
	e := openColdTokens(t)
	const first, last = 2001, coldTokens + 1000 // the last ones do not exist
	for call, wantReads := range []int64{last - first + 1, 0} {
		e.Keys().ResetColdReads()
		waits := 0
		sum, _ := e.readTokens(first, last, ReadOptions{OnDiskWait: func(time.Duration) { waits++ }})
		if reads := e.Keys().ColdReads().Reads; sum != ":3000\n" || reads > wantReads || reads < wantReads*3/4 || int64(waits) > wantReads/50 {
			t.Errorf("call %d returns %q after %d reads and %d waits, want 3000 after %d reads", call, sum, reads, waits, wantReads)
		}
	}
}

// A follower must not hide a key that the leader has not yet deleted.
func TestStrictScriptsStopAtExpiredKeys(t *testing.T) {
	e := openColdTokens(t)
	e.do("PEXPIRE", "token:5", "10")
	e.clock += 20
	if _, outcome := e.readTokens(1, 10, ReadOptions{Whole: true, Strict: true}); outcome != Due {
		t.Errorf("a strict read has the outcome %v, want Due", outcome)
	}
	if sum, outcome := e.readTokens(1, 10, ReadOptions{Whole: true}); outcome != Answered || sum != ":9\n" {
		t.Errorf("another read has the outcome %v and the reply %q, want 9", outcome, sum)
	}
}

// readScript runs a script outside the log as a worker does, with the given memory.
func (e *testEngine) readScript(name, source string, o ReadOptions, args ...string) (string, Outcome) {
	e.t.Helper()
	cmd, logged := command.ForLog(command.Lookup([]byte(name)), byteArgs(append([]string{name, source, "0"}, args...)...))
	o.Now = e.clock
	outcome, err := e.Read(Call{Descriptor: cmd, Args: command.WithScriptBudget(logged, 50e6, 64<<20)}, o, &e.out)
	if err != nil {
		e.t.Fatal(err)
	}
	return e.out.take(), outcome
}

func TestScriptsThatUseTheirRepliesLoadTheirKeys(t *testing.T) {
	for name, source := range map[string]string{
		"arithmetic": "local n = 0 for i = 1, 1000 do n = n + redis.call('GET', 'token:'..i) end return n",
		"10 MB kept": "local t = {} for i = 1, 1000 do t[i] = string.rep(redis.call('GET', 'token:'..i) or 'x', 10000)..i end return #t",
	} {
		e := openColdTokens(t)
		e.readScript("EVAL_RO", source, ReadOptions{})
		e.Keys().ResetColdReads()
		if got, _ := e.readScript("EVAL_RO", source, ReadOptions{}); got != ":1000\n" || e.Keys().ColdReads().Reads > 0 {
			t.Errorf("%s: the second call returns %q after %d reads, want 1000 after none", name, got, e.Keys().ColdReads().Reads)
		}
	}
}

// A trial holds the shard's lock, so it must not run a long command to its end.
func TestTrialEndsAtALongRead(t *testing.T) {
	e := openColdTokens(t)
	e.do("EVAL", "for i = 1, 40000 do redis.call('RPUSH', 'long', i) end", "0")
	source := "redis.call('SORT_RO', 'long', 'LIMIT', 0, 1) return redis.call('GET', 'token:1')"
	cmd, args := command.ForLog(command.Lookup([]byte("EVAL_RO")), byteArgs("EVAL_RO", source, "0"))
	var trial command.ScriptTrial
	if e.Keys().TryScript(&keyspace.Trials{}, 0, e.clock, func(tx *keyspace.Tx) { trial.Run(tx, cmd, args, &command.PopForecast{}) }) {
		t.Error("the trial has reached the cold key behind SORT_RO")
	}
}

// The leader's clock and random numbers decide, so a follower's worker gives such scripts up.
func TestStrictScriptsStopAtListingsAndDraws(t *testing.T) {
	e := openColdTokens(t)
	for _, source := range []string{"return #redis.call('KEYS', 'none')", "return redis.call('RANDOMKEY')", "return math.random(9)"} {
		if _, outcome := e.readScript("EVAL_RO", source, ReadOptions{Whole: true, Strict: true}); outcome != Changes {
			t.Errorf("%s: a strict read has the outcome %v, want Changes", source, outcome)
		}
		if _, outcome := e.readScript("EVAL_RO", source, ReadOptions{Whole: true}); outcome != Answered {
			t.Errorf("%s: another read has the outcome %v, want Answered", source, outcome)
		}
	}
}
