package push

import (
	"testing"
	"time"
)

var monitorTime = time.Unix(17, 5000)

func TestCallsFollowTheirScript(t *testing.T) {
	var hub MonitorHub
	var lines MonitorLines
	var calls ScriptLines
	calls.Add(monitorTime, 1, Quote([][]byte{[]byte("GET"), []byte("a\"\n\xff")}))
	lines.HoldScripts(&calls)
	lines.Add(monitorTime, 1, "host:1", Quote([][]byte{[]byte("EVAL")}))
	lines.Add(monitorTime, 1, "host:1", nil)
	const want = "+17.000005 [1 host:1] \"EVAL\"\r\n" + `+17.000005 [1 lua] "GET" "a\"\n\xff"` + "\r\n"
	if got := hub.Send(&lines, 1); string(got.Lines) != want || got.Lost || !lines.IsEmpty() {
		t.Errorf("got %q, lost = %v; want %q", got.Lines, got.Lost, want)
	}
}

func TestLinesInTransitAreLimited(t *testing.T) {
	const loops = 1 << 10
	var hub MonitorHub
	send := func() MonitorBatch {
		var lines MonitorLines
		lines.Add(monitorTime, 0, "", make([]byte, MaxMonitorBytes/loops))
		return hub.Send(&lines, loops)
	}
	first, second := send(), send()
	if first.Lost || !second.Lost || second.Lines != nil {
		t.Fatalf("lost = %v and %v, want only the second batch lost", first.Lost, second.Lost)
	}
	for range loops {
		hub.Received(first)
		hub.Received(second)
	}
	if send().Lost {
		t.Error("a batch is lost although all earlier ones have arrived")
	}
}

func TestTruncatedScriptsAreReported(t *testing.T) {
	var calls, all ScriptLines
	calls.Add(monitorTime, 0, make([]byte, maxScriptBytes))
	if calls.HasRoom() {
		t.Error("there is room beyond the limit")
	}
	all.Merge(&calls)
	var lines MonitorLines
	if lines.HoldScripts(&all); lines.IsEmpty() || !new(MonitorHub).Send(&lines, 1).Lost {
		t.Error("the loss is not reported")
	}
}
