package engine

import (
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const backlogJobs = 1500

// openJobBacklog returns an engine with a queue of jobs, which are in memory or on disk.
func openJobBacklog(t *testing.T, cold bool) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	e.do("EVAL", `for i = 1, 1500 do
		redis.call('RPUSH', 'ids', i)
		redis.call('MSET', 'job:'..i, cjson.encode({parent = 'parent:'..i}), 'parent:'..i, i)
	end`, "0")
	if cold {
		e.commit()
		e.chill()
		e.Keys().PauseSlotFills(true)
		e.Keys().ResetColdReads()
	}
	return e
}

const readIDs = "local ids, n = redis.call('LRANGE', 'ids', 0, -1), 0 "

func TestFirstCallOfAScriptLooksAhead(t *testing.T) {
	for name, loop := range map[string]string{
		"after deleting its queue": "redis.call('DEL', 'ids') for _, id in ipairs(ids) do n = n + redis.call('DEL', 'job:'..id) end",
		"dependent keys":           "for i = 1, #ids do n = n + redis.call('INCR', cjson.decode(redis.call('GET', 'job:'..i)).parent) end",
		"pops":                     "while redis.call('LLEN', 'ids') > 0 do n = n + redis.call('DEL', 'job:'..redis.call('LPOP', 'ids')) end",
		"arithmetic in a while":    "local i = 1 while i <= #ids do n = n + redis.call('GET', 'parent:'..i) i = i + 1 end",
		"pcall":                    "for i = 1, #ids do pcall(function() n = n + redis.call('DEL', 'job:'..table.remove(ids)) end) end",
		"gmatch":                   "for id in table.concat(ids, ' '):gmatch('%d+') do n = n + redis.call('DEL', 'job:'..id) end",
		"one call":                 "for i = 1, #ids do ids[i] = 'job:'..i end n = redis.call('DEL', unpack(ids))",
	} {
		t.Run(name, func(t *testing.T) {
			source := readIDs + loop + " return n"
			cold, hot := openJobBacklog(t, true), openJobBacklog(t, false)
			if got, want := cold.do("EVAL", source, "0"), hot.do("EVAL", source, "0"); got != want || got[0] != ':' {
				t.Errorf("the reply is %q, and %q in memory", got, want)
			}
			if s := cold.Keys().ColdReads(); s.Blocking > backlogJobs/20 || s.Keys < backlogJobs {
				t.Errorf("Apply has waited %d times for %d keys", s.Blocking, s.Keys)
			}
			got, err := cold.Digest()
			want, wantErr := hot.Digest()
			if got != want || err != nil || wantErr != nil {
				t.Errorf("the digest is %x, %v; want %x, %v", got, err, want, wantErr)
			}
		})
	}
}

func TestLookAheadLastsThroughALongScript(t *testing.T) {
	const jobs = 20_000
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("EVAL", "for i = 1, ARGV[1] + 0 do redis.call('SET', 'job:'..i, i) end", "0", strconv.Itoa(jobs))
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	e.Keys().ResetColdReads()
	const drain = "local n = 0 for i = 1, ARGV[1] + 0 do n = n + redis.call('DEL', 'job:'..i) end return n"
	e.want(":"+strconv.Itoa(jobs), "EVAL", drain, "0", strconv.Itoa(jobs))
	if waits := e.Keys().ColdReads().Blocking; waits > jobs/20 {
		t.Errorf("Apply has waited %d times for %d keys", waits, jobs)
	}
}

func TestWrongGuessesLoadFewKeys(t *testing.T) {
	e := openJobBacklog(t, true)
	// A fork gets 1 from each INCR, and so never leaves the loop.
	e.do("EVAL", "for i = 1, 1500 do redis.call('GET', 'job:'..i) if redis.call('INCR', 'n') == 5 then return end end", "0")
	if keys := e.Keys().ColdReads().Keys; keys > 150 {
		t.Errorf("%d keys were loaded for a script that needs 6", keys)
	}
}

func TestScriptsOnViewsLookAhead(t *testing.T) {
	const source = readIDs + "for i = 1, #ids do n = n + redis.call('GET', cjson.decode(redis.call('GET', 'job:'..i)).parent) end return n"
	const flat = readIDs + "for i = 1, #ids do n = n + cjson.decode(redis.call('GET', 'job:'..i)).parent:sub(8) end return n"
	for _, c := range []struct {
		name, source string
		budget       int64
		checkpoint   bool
	}{
		{name: "dependent keys", source: source},
		{name: "during a checkpoint", source: source, checkpoint: true},
		{name: "larger than memory", source: flat, budget: 64 << 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := openJobBacklog(t, true)
			e.Keys().SetBudget(c.budget)
			if c.checkpoint {
				checkpoint, err := e.BeginCheckpoint()
				if err != nil {
					t.Fatal(err)
				}
				defer checkpoint.Cancel()
			}
			waits := 0
			got, _ := e.readScript("EVAL_RO", c.source, ReadOptions{OnDiskWait: func(time.Duration) { waits++ }})
			if got != ":1125750\n" || waits > backlogJobs/10 {
				t.Errorf("the script returns %q after %d waits", got, waits)
			}
			const coldKeys = 2 * backlogJobs
			if reads := e.Keys().ColdReads().Keys; c.budget == 0 && reads > coldKeys+coldKeys/10 {
				t.Errorf("the script has read %d keys from the store, want each of its %d once", reads, coldKeys)
			}
		})
	}
}

// A stub must not outlive a change of its key, although it survives evictions during its script.
func TestStubsOfAScriptEndWithIt(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const sum = "local n = 0 for i = 1, 20 do n = n + redis.call('STRLEN', '{q}'..i) end return n"
	e.Keys().PauseSlotFills(true)
	for _, size := range []string{"1000", "2000"} {
		e.do("EVAL", "for i = 1, 20 do redis.call('SET', '{q}'..i, ('x'):rep(ARGV[1])) end", "0", size)
		e.commit()
		e.chill()
		e.want(":"+size, "STRLEN", "{q}20")
		e.want(":"+size, "EVAL", sum+" / 20", "0")
	}
}
