package main

import (
	"bufio"
	"encoding/json"
	"encoding/xml"
	"math"
	"math/rand/v2"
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
	for protocol, replies := range map[cacheProtocol]map[string]replyStatus{
		respProtocol{}: {"+OK\r\n": replyOK, ":1\r\n": replyOK, "$-1\r\n": replyMiss, "*0\r\n": replyMiss, "-OOM\r\n": replyError,
			"$3\r\na\r\n\r\n": replyOK, "*2\r\n*1\r\n$1\r\na\r\n$-1\r\n": replyOK},
		memcachedProtocol{}: {"HD\r\n": replyOK, "EN\r\n": replyMiss, "VA 3\r\na\r\n\r\n": replyOK, "SERVER_ERROR full\r\n": replyError},
	} {
		for reply, want := range replies {
			if length, status := protocol.parseReply([]byte(reply + reply)); length != len(reply) || status != want {
				t.Errorf("%q: length %d and status %d, want %d and %d", reply, length, status, len(reply), want)
			}
			for end := range len(reply) {
				if length, _ := protocol.parseReply([]byte(reply[:end])); length != 0 {
					t.Errorf("the incomplete reply %q has length %d, want 0", reply[:end], length)
				}
			}
		}
	}
}

func TestSimulateLRU(t *testing.T) {
	trace := []int{1, 2, 1, 3, 1, 2, 3, 2}
	for _, c := range []struct{ capacity, countFrom, want int }{{1, 0, 0}, {2, 0, 3}, {2, 3, 2}, {3, 0, 5}} {
		if got := simulateLRU(trace, c.capacity, c.countFrom); got != c.want {
			t.Errorf("%+v: %d hits", c, got)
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
	g := &generator{ctx: t.Context(), protocol: respProtocol{}}
	defer g.close()
	if err := g.connect(listener.Addr().(*net.TCPAddr).Port, 1); err != nil {
		t.Fatal(err)
	}
	w := newStringWriter(g.protocol, 1, 1)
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

func TestSteadyReportShowsRatiosAndVerdicts(t *testing.T) {
	var r steadyReport
	for _, pause := range []float64{30, 90, 40} {
		r.table("cache", "").add(pauseRow, "larder", pause, atMost(100, 25))
		r.table("tenfold", "").add(pauseRow, "larder", 2*pause, goal{})
		r.table("json", "").add("size", "larder", pause, goal{})
		r.table("json", "").add("size", "kvrocks", 32, goal{})
	}
	r.addRatios()
	var out strings.Builder
	r.print(&out)
	for _, want := range []string{
		"| 40 (30–90) | at most 100: met | at most 25: **missed** |",
		"over that of the cache workload | 2.00 | at most 1.5: **missed** |",
		"| size, over Kvrocks's | 1.25 |  | at most 1.25: met | at most 1: **missed** |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, out.String())
		}
	}
}

func TestPlotIsValidXML(t *testing.T) {
	series := []plotSeries{{"a < b", [][2]float64{{0, 0}, {1, math.NaN()}, {2, 1234}}}}
	svg := drawPlot("title", 2, []plotPanel{{"log", true, series}, {"linear", false, series}, {"empty", false, nil}}, []plotEvent{{1, "event"}})
	if err := xml.Unmarshal(svg, new(struct{})); err != nil || strings.Contains(string(svg), "NaN") || strings.Contains(string(svg), "Inf") {
		t.Errorf("error %v, or a coordinate that is no number:\n%s", err, svg)
	}
}

func TestUserJSONIsValidAndOfExpectedSize(t *testing.T) {
	document := appendUserJSON(nil, rand.New(rand.NewPCG(1, 2)), 123456)
	if !json.Valid(document) || math.Abs(float64(len(document)-jsonValueSize)) > jsonValueSize/10 {
		t.Errorf("want valid JSON of about %d bytes, got %d: %s", jsonValueSize, len(document), document)
	}
}
