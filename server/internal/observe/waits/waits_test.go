package waits

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/work"
)

const ms = time.Millisecond

func TestBucketsEndAtTheirBounds(t *testing.T) {
	for i := range Buckets - 1 {
		if at, after := bucketOf(UpperBound(i)), bucketOf(UpperBound(i)+1); at != i || after != i+1 {
			t.Errorf("%v is in bucket %d and the next duration in %d, want %d and %d", UpperBound(i), at, after, i, i+1)
		}
	}
	if first, last := bucketOf(-1), bucketOf(math.MaxInt64); first != 0 || last != Buckets-1 {
		t.Errorf("the extremes are in buckets %d and %d", first, last)
	}
}

func TestCommitIsDividedAmongStages(t *testing.T) {
	for _, zero := range []time.Duration{0, -30 * 365 * 24 * time.Hour} {
		var s Stages
		var c Commit
		s.BeginApply(zero-50*ms, false) // of an earlier entry
		c.Begin(&s, zero, Quorum)
		s.EndApply(zero + 20*ms)
		c.Held = 8 * ms
		s.Sync.Start(zero + 28*ms)
		s.Sync.Stop(zero + 40*ms)
		s.BeginApply(zero+80*ms, true)
		s.Loaded(zero + 96*ms)
		c.End(zero + 100*ms)

		r := new(Queue).Open(zero)
		r.ChargeCommit(&c)
		r.RanInLog = 4 * ms
		want := Times{OtherCommand: 20 * ms, WriteAdmission: 8 * ms, LogSync: 12 * ms, Quorum: 40 * ms, DiskRead: 16 * ms, Execution: 4 * ms}
		if got := r.Times(); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		late := new(Queue).Open(zero + 67*ms)
		late.ChargeCommit(&c)
		if got := late.Times(); got.Total() != 33*ms {
			t.Errorf("a request of 33 ms has the waits %v", got)
		}
		if got := s.InLongEntries(zero+10*ms, zero+100*ms); got != 30*ms {
			t.Errorf("long entries cover %v, want 30ms", got)
		}
	}
}

func TestQueueOfABusyConnectionStaysSmall(t *testing.T) {
	const inFlight = 5
	var q Queue
	for seq := range uint64(1000) {
		for range 2 { // the second one issues no call
			q.Open(time.Duration(seq)).Load.Commands = 1
			q.Seal(seq + 1)
		}
		if r := q.OfCall(seq); r == nil || r.Arrived != time.Duration(seq) {
			t.Fatalf("call %d has the response %+v", seq, r)
		}
		for seq >= inFlight && q.Ended(seq+1-inFlight) != nil {
			q.Pop()
		}
	}
	if len(q.All()) != inFlight || cap(q.list) > 5*inFlight {
		t.Errorf("%d responses in a list of %d, want %d", len(q.All()), cap(q.list), inFlight)
	}
}

// waited returns a write that has spent the time up to now in one wait.
func waited(w Wait, took, now time.Duration) *Response {
	r := new(Queue).Open(now - took)
	r.Class = Write
	r.Charge(w, now)
	return r
}

func TestPiledUpRequestsAreSpread(t *testing.T) {
	unseen, paused := waited(DiskRead, 10*ms, 0), waited(DiskRead, time.Second, 0)
	unseen.Unseen, paused.Paused = 990*ms, 990*ms
	loader := waited(WriteAdmission, time.Minute, 0)
	loader.Load.Commands = 500
	for _, r := range []*Response{unseen, paused} {
		var rec Recorder
		r.SocketWait, r.Load.Commands = DiskRead, 50
		rec.NewMeter().Record(r, new(r.Times()))
		rec.NewMeter().Record(loader, new(loader.Times()))
		stats := rec.Stats()
		h := &stats.Responses[Write]
		if p := h.Percentile(50); h.Count() != 50 || stats.Bulk.Count() != 1 || p < 400*ms || p > 600*ms {
			t.Errorf("%d writes with a median of %v, and %d in bulk; want 50 around 500ms, and 1", h.Count(), p, stats.Bulk.Count())
		}
		if math.Abs(h.Seconds-stats.Waited[DiskRead]) > 1e-6 {
			t.Errorf("responses of %v s have the waits %v", h.Seconds, stats.Waited)
		}
	}
}

func (rec *Recorder) slow(w Wait, took, now time.Duration) (logged bool) {
	example := Command{Name: "SET", Key: []byte("secret\nkey"), Client: Client{"victim:1", ""}}
	_, logged = rec.NoteSlow(waited(w, took, now), Thresholds{SlowResponse, SlowResponse}, func() Command { return example })
	return logged
}

func TestVictimsOfAStallGetFewEntries(t *testing.T) {
	var rec Recorder
	entries := 0
	for range 5000 {
		if rec.slow(LogSync, 100*ms, 0) {
			entries++
		}
	}
	if periods := rec.Periods(0); entries != logEntriesPerSecond || len(periods) != 1 || periods[0].Responses != 5000 {
		t.Errorf("%d entries and the periods %+v, want %d and one period", entries, periods, logEntriesPerSecond)
	}
	if !rec.slow(DiskRead, 20*ms, 0) || !rec.slow(LogSync, 300*ms, 500*ms) || !rec.slow(LogSync, 20*ms, time.Second) {
		t.Error("another wait, a much slower request or the next second gets no entry")
	}
}

func TestWorstPeriodOutlastsNoise(t *testing.T) {
	var rec Recorder
	rec.slow(CPU, time.Second, 0)
	now := time.Duration(0)
	for ; now < 30*time.Minute; now += 500 * ms {
		rec.slow(CPU, 15*ms, now)
	}
	if periods := rec.Periods(now); len(periods) != maxPeriods || periods[0].Times.Total() != time.Second {
		t.Errorf("got %+v, want %d periods that begin with the stall", periods, maxPeriods)
	}
	if periods := rec.Periods(now + maxPeriodAge); len(periods) != 0 {
		t.Errorf("%d periods remain after a day", len(periods))
	}
}

func TestReportNamesCulprits(t *testing.T) {
	trim := LongCommand{Command: Command{Name: "LTRIM", Key: []byte("history"), Client: Client{"cron:1", "nightly"}}, Took: 300 * ms, InLog: true}
	var load Activity
	load.Classes[Write] = ClassActivity{Total: Load{5000, 5e6}, Busiest: ClientLoad{Client{"loader:1", ""}, Load{4000, 4e6}}}
	for _, victimFirst := range []bool{false, true} {
		var leader, follower Recorder
		leader.NoteCommand(LongCommand{Command: Command{Name: "SORT"}, Took: time.Second, Ended: -time.Second, InLog: true})
		leader.NoteCommand(LongCommand{Command: Command{Name: "KEYS"}, Took: time.Second})
		if victimFirst {
			leader.slow(OtherCommand, 290*ms, 0)
		}
		leader.NoteCommand(trim)
		leader.slow(OtherCommand, 280*ms, 0)
		load.Tasks = 1 << work.Checkpoint
		leader.NoteActivity(load, 50*ms)
		follower.slow(Leader, 300*ms, time.Hour)

		report := Report{Periods: follower.Periods(time.Hour + time.Minute), Leaders: []LeaderPeriods{{Addr: "leader:1"}}, Private: true}
		encoded, err := json.Marshal(leader.Periods(time.Minute))
		if err == nil {
			err = json.Unmarshal(encoded, &report.Leaders[0].Periods)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			"1. leader: 1 slow request of up to 300 ms", `SET on "secret\nkey" from victim:1`, "On leader:1: other-command",
			`Long command: LTRIM on "history" from cron:1 "nightly" ran for 300 ms`,
			"Busiest client: loader:1 sent 4000 commands with 4.0 MB, 80% of the load", "Background work: checkpoint\n", remedies[OtherCommand],
		} {
			if !strings.Contains(report.String(), want) {
				t.Errorf("the report lacks %q:\n%s", want, &report)
			}
		}
		report.Private = false
		for _, secret := range []string{"secret", "history", "victim", "cron", "nightly", "loader"} {
			if strings.Contains(report.String(), secret) {
				t.Errorf("the public report has %q:\n%s", secret, &report)
			}
		}
	}
}

func TestReportNamesACommandThatTheLeaderIsStillRunning(t *testing.T) {
	var follower Recorder
	follower.slow(Leader, 300*ms, time.Hour)
	report := Report{Periods: follower.Periods(time.Hour + 400*ms), Leaders: []LeaderPeriods{{Addr: "leader:1"}}, Private: true}
	if text := report.String(); !strings.Contains(text, remedies[Leader]) {
		t.Errorf("without a finding of the leader, the report lacks the advice on links:\n%s", text)
	}
	running := LongCommand{Command: Command{Name: "EVAL", Key: []byte("tally")}, Took: 400 * ms, InLog: true}
	report.Leaders[0].Periods = []Period{running.Period()}
	if text := report.String(); !strings.Contains(text, `Long command: EVAL on "tally"`) || strings.Contains(text, remedies[Leader]) {
		t.Errorf("want the running command, and no advice on links:\n%s", text)
	}
}

func TestCulpritsMustExplainTheWait(t *testing.T) {
	for alongside, want := range map[time.Duration]string{0: "", 200 * ms: "EVAL"} {
		var rec Recorder
		rec.NoteCommand(LongCommand{Command: Command{Name: "EVAL"}, Took: 20 * ms, Alongside: alongside, InLog: true})
		rec.slow(OtherCommand, 300*ms, 0)
		if got := rec.Periods(0)[0].Command.Name; got != want {
			t.Errorf("beside %v of other long commands, the culprit is %q, want %q", alongside, got, want)
		}
	}
}

func TestOneCauseDoesNotFillTheReport(t *testing.T) {
	report := Report{Periods: make([]Period, 3*maxShownPeriods)}
	for i := range report.Periods {
		report.Periods[i].Times[CPU] = time.Second / time.Duration(i+1)
	}
	report.Periods[2*maxShownPeriods].Command = LongCommand{Command: Command{Name: "LTRIM"}, Took: ms}
	if text := report.String(); !strings.Contains(text, "LTRIM") || strings.Count(text, "Slowest") != maxShownPeriods {
		t.Errorf("want LTRIM among %d periods:\n%s", maxShownPeriods, text)
	}
}
