package engine

import (
	"fmt"
	"slices"
	"testing"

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
