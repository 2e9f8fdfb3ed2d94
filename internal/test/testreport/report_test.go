package main

import (
	"encoding/json"
	"strings"
	"testing"
)

const events = `{"Action":"output","Package":"m/a","Test":"TestPasses","Output":"=== RUN   TestPasses\n"}
{"Action":"output","Package":"m/a","Test":"TestPasses","Output":"    a_test.go:3: a detail\n"}
{"Action":"pass","Package":"m/a","Test":"TestPasses","Elapsed":7}
{"Action":"output","Package":"m/a","Test":"TestRedis","Output":"    a_test.go:5: starting\n"}
{"Action":"output","Package":"m/a","Test":"TestRedis","Output":"    a_test.go:6: no redis-server\n"}
{"Action":"output","Package":"m/a","Test":"TestRedis","Output":"--- SKIP: TestRedis (0.00s)\n"}
{"Action":"skip","Package":"m/a","Test":"TestRedis"}
{"Action":"output","Package":"m/a","Test":"TestLong/1","Output":"    a_test.go:8: only make test-all runs this test: it waits\n"}
{"Action":"skip","Package":"m/a","Test":"TestLong/1"}
{"Action":"output","Package":"m/a","Test":"TestLong/2","Output":"    a_test.go:9: only make test-all runs this test: it kills\n"}
{"Action":"skip","Package":"m/a","Test":"TestLong/2"}
{"Action":"output","Package":"m/a","Output":"PASS\n"}
{"Action":"output","Package":"m/a","Output":"ok m/a\n"}
{"Action":"pass","Package":"m/a"}
{"Action":"output","Package":"m/b","Test":"TestFails","Output":"=== RUN   TestFails\n"}
{"Action":"output","Package":"m/b","Test":"TestFails","Output":"    b_test.go:3: got 1, want 2\n"}
{"Action":"fail","Package":"m/b","Test":"TestFails","Elapsed":9}
{"Action":"output","Package":"m/b","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"output","Package":"m/b","Output":"FAIL m/b\n"}
{"Action":"fail","Package":"m/b"}
{"Action":"build-output","ImportPath":"m/c","Output":"c.go:1: syntax error\n"}
not an event
`

func TestFailuresAndSkipsAreReported(t *testing.T) {
	var out strings.Builder
	results, err := record(strings.NewReader(events), &out)
	if err != nil {
		t.Fatal(err)
	}
	summarize(&out, results)
	const want = `ok m/a
    b_test.go:3: got 1, want 2
panic: test timed out
FAIL m/b
c.go:1: syntax error
not an event
tests and subtests: 1 passed, 1 failed, 3 skipped
     2 skipped, such as a.TestLong/1: only make test-all runs this test
     1 skipped, such as a.TestRedis: no redis-server
slowest: b.TestFails 9 s, a.TestPasses 7 s, a.TestRedis 0 s
`
	if got := out.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestCPUTimesAreReported(t *testing.T) {
	var measured strings.Builder
	if err := measure([]string{"sh", "-c", "echo FAIL; exit 1"}, &measured); err == nil {
		t.Error("measure hides the failure of its command")
	}
	output, line, _ := strings.Cut(measured.String(), "\n")
	if _, ok := parseCPULine(line); !ok || output != "FAIL" {
		t.Errorf("got %q, want the command's output and a CPU time", measured.String())
	}

	var in, out strings.Builder
	for _, e := range []event{
		{Action: "output", Package: module + "/a", Output: "testreport: 1.200000 CPU seconds\n"},
		{Action: "output", Package: module + "/b/c", Output: "testreport: 30.400000 CPU seconds\n"},
		{Action: "pass", Package: module + "/a", Test: "TestWaits", Elapsed: 60},
	} {
		if err := json.NewEncoder(&in).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	results, err := record(strings.NewReader(in.String()), &out)
	if err != nil {
		t.Fatal(err)
	}
	summarize(&out, results)
	const want = "tests and subtests: 1 passed, 0 failed, 0 skipped\nCPU time of the tests: 32 s; most in b/c 30 s, a 1 s\n"
	if got := out.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
