package main

import (
	"bufio"
	"math"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestHistogramPercentiles(t *testing.T) {
	var h histogram
	if got := h.percentile(50); !math.IsNaN(got) {
		t.Errorf("the median of no latencies is %v, want NaN", got)
	}
	for i := range 100_000 {
		h.add(time.Duration(i) * 10 * time.Microsecond)
	}
	h.add(100 * time.Hour)
	for _, percent := range []float64{0.1, 1, 50, 99, 99.9} {
		if got, want := h.percentile(percent), 10*percent; math.Abs(got-want) > want/histogramSteps {
			t.Errorf("percentile %v is %v ms, want %v", percent, got, want)
		}
	}
}

func TestRecordingFindsPauses(t *testing.T) {
	r := recording{elapsed: 3 * time.Second}
	write, read := sentRequest{write: true}, sentRequest{}
	r.recordSent(write, 0)
	r.recordReply(write, replyOK, time.Millisecond)
	// Time without writes in flight is no pause. Neither a read nor an error ends one.
	r.recordSent(write, 2*time.Second)
	r.recordSent(write, 2*time.Second)
	r.recordSent(read, 2*time.Second)
	r.recordReply(read, replyMiss, 2100*time.Millisecond)
	r.recordReply(write, replyError, 2200*time.Millisecond)
	r.recordReply(write, replyOK, 2300*time.Millisecond)
	if mean, lowest := r.throughput(); r.longestPause != 300*time.Millisecond || r.failed != 1 || mean != 1 || lowest != 0 {
		t.Errorf("pause %v, %d failed, mean %v, lowest %v; want 300ms, 1, 1, 0", r.longestPause, r.failed, mean, lowest)
	}
}

func TestParseReply(t *testing.T) {
	for reply, want := range map[string]replyStatus{"+OK\r\n": replyOK, ":1\r\n": replyOK, "$-1\r\n": replyMiss, "*0\r\n": replyMiss, "-OOM\r\n": replyError,
		"$3\r\na\r\n\r\n": replyOK, "*2\r\n*1\r\n$1\r\na\r\n$-1\r\n": replyOK} {
		if length, status := parseReply([]byte(reply + reply)); length != len(reply) || status != want {
			t.Errorf("%q: length %d and status %d, want %d and %d", reply, length, status, len(reply), want)
		}
		for end := range len(reply) {
			if length, _ := parseReply([]byte(reply[:end])); length != 0 {
				t.Errorf("the incomplete reply %q has length %d, want 0", reply[:end], length)
			}
		}
	}
}

// A server that does not reply must not slow the schedule down.
func TestGeneratorKeepsItsSchedule(t *testing.T) {
	const requests, rate = 40, 2000
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer listener.Close()
	serving.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for in, n := bufio.NewReader(conn), 0; n < requests && skipReply(in) == nil; {
			n++
		}
		_, _ = conn.Write([]byte(strings.Repeat("$-1\r\n", requests))) // the generator reports a failure
	})
	g := &generator{ctx: t.Context()}
	defer g.close()
	if err := g.connect(listener.Addr().(*net.TCPAddr).Port, 1); err != nil {
		t.Fatal(err)
	}
	w := newStringWriter(1, 1)
	p := countedPhase(requests, w.get)
	p.rate, p.answered = rate, func(r sentRequest, status replyStatus) {
		if want := time.Duration(r.key) * time.Second / rate; (r.scheduled-want).Abs() > scheduleTick || status != replyMiss {
			t.Errorf("request %d: scheduled at %v with status %d, want %v and a miss", r.key, r.scheduled, status, want)
		}
	}
	if r, err := g.run(p); err != nil || r.sent != requests {
		t.Fatalf("run returned %v, want %d requests", err, requests)
	}
}

func TestPoissonArrivalsHaveTheirRate(t *testing.T) {
	const requests, rate = 100_000, 1000 // 3 % are nine standard deviations
	var a poissonArrivals
	last := a.timeOf(requests, rate)
	if math.Abs(last.Seconds()-requests/rate) > 3 || a.timeOf(requests, rate) != last {
		t.Errorf("the last request is due at %v and then at %v, want about 100s both times", last, a.timeOf(requests, rate))
	}
}
