package main

import (
	"bytes"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/workloads"
)

func TestPeerReportSummarizesGroups(t *testing.T) {
	r := peerReport{Servers: []string{"Larder", "Valkey", baselineName}}
	add := func(name string, group workloads.Group, cpuMicros ...float64) {
		result := &peerResult{Name: name, Group: group, Samples: map[string][]peerSample{}}
		for _, cpu := range cpuMicros {
			for server, micros := range map[string]float64{"Larder": cpu, "Valkey": 2, baselineName: 4} {
				result.Samples[server] = append(result.Samples[server], peerSample{Rate: 800 / micros, CPUMicros: micros})
			}
		}
		r.Workloads = append(r.Workloads, result)
	}
	add("get", workloads.Tuned, 1, 8, 2)
	add("queue", workloads.Tuned, 8)
	add("timeline", workloads.Control, 1)
	var out strings.Builder
	r.print(&out)
	for _, want := range []string{
		"| queue | 100 | 400 | 200 |\n",
		"| get | 400 (100–800) | 2.00 (1.00–8.00) | 1.00 (0.25–2.00) | 1.00 (0.50–4.00) | 2.00 (0.50–4.00) | 0.50 (0.25–2.00) |\n",
		"| `GET`, pipeline 16 | 400 (100–800) | 2.00 (1.00–8.00) | 1.00 (0.25–2.00) | 1.00 (0.50–4.00) |\n",
		"| the 2 tuned workloads, geometric mean | | | 0.50 | 2.00 |\n",
		"| their worst in CPU time: queue | 100 | 8.00 | 0.25 | 4.00 |\n",
		"| the 1 control workloads, geometric mean | | | 2.00 | 0.50 | 4.00 | 0.25 |\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, out.String())
		}
	}
}

func TestMedianOfEvenNumberOfRatiosFavorsNeitherServer(t *testing.T) {
	if got, want := formatRatios([]float64{1.4, 0.6, 0.8, 1.2}), "1.00 (0.60–1.40)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeersMatchNamesAndCommands(t *testing.T) {
	o := peerOptions{match: "=set|bitmap|HGET in one large hash|ZPOPMIN"}
	var got []string
	for _, w := range o.workloads() {
		got = append(got, w.Name)
	}
	if want := []string{"set", "hash: field", "scheduler", "bitmap"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPipelineFailsUnlessQuorumHasSynced(t *testing.T) {
	// The replies to WAIT and WAITAOF, and a part of the error.
	for replies, want := range map[string]string{
		":1 *2 :1 :1 ": "",
		":2 *2 :1 :2 ": "",
		":1 *2 :0 :2 ": "no primary has synced",
		":2 *2 :1 :0 ": "no replica has synced",
		":1 *2 :1 +1 ": "WAITAOF: unexpected reply",
		":1 -ERR ":     "WAITAOF: unexpected reply",
		"-ERR ":        "WAIT: unexpected reply",
		":1 *2 :1 ":    "EOF",
	} {
		var requests bytes.Buffer
		conn := struct {
			io.Reader
			io.Writer
		}{strings.NewReader(strings.ReplaceAll("+OK "+replies, " ", "\r\n")), &requests}
		client := workloads.NewClient(conn, workloads.Workload{Depth: 1, Size: 1, Step: "SET k v"}, 1)
		client.EndPipelinesWith(waitForQuorum, checkQuorum)
		err := client.RunPipeline(0, time.Time{})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got the error %v, want %q", replies, err, want)
		}
		sent := slices.Concat(encodeCommand("SET", "k", "v"), encodeCommand("WAIT", "1", "0"), encodeCommand("WAITAOF", "1", "1", "0"))
		if !bytes.Equal(requests.Bytes(), sent) {
			t.Fatalf("got the requests %q, want %q", requests.Bytes(), sent)
		}
	}
}

func TestOnlyReadsOmitQuorum(t *testing.T) {
	for step, want := range map[string]bool{
		"GET k":                 false,
		"HMGET h f; EXISTS k":   false,
		"GET k; SET k v":        true,
		"GETEX k EX 1":          true,
		"EVALSHA {script} 1 k1": true,
	} {
		if got := mayWrite(workloads.Workload{Step: step}); got != want {
			t.Errorf("%q: got %t, want %t", step, got, want)
		}
	}
}

func TestHighlightsNameWorkloads(t *testing.T) {
	for name := range highlightTitles {
		if !slices.ContainsFunc(workloads.All(), func(w workloads.Workload) bool { return w.Name == name }) {
			t.Errorf("no workload is named %q", name)
		}
	}
}

func TestRowShowsRange(t *testing.T) {
	var r report
	r.valueOfRounds("GET", "ms", []float64{30, 90, 40}, []float64{50}, 30)
	if got, want := r.Rows[0].line(), "| GET | 40 (30–90) ms | 50 ms | 0.80 | at most 30 | **missed** |"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeerOptionsRejectBadValues(t *testing.T) {
	for _, o := range []peerOptions{
		{cores: "shared,both"}, {cores: coresShared, keys: -1}, {cores: coresShared, duration: -time.Second}, {cores: coresShared, match: "FLUSHALL"},
		{cores: coresShared, nodes: 2}, {cores: coresPinned, nodes: 3}, {cores: coresShared, syncPolicy: "often"},
	} {
		if err := o.complete(false); err == nil {
			t.Errorf("%+v was accepted", o)
		}
	}
}

func TestTemplateVariesNumbersAndValues(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	n := 40
	got := newTemplate("ZADD z # m:#", 0, random).appendRequest(nil, random, func() int { n++; return n })
	if want := "*4\r\n$4\r\nZADD\r\n$1\r\nz\r\n$12\r\n000000000041\r\n$14\r\nm:000000000042\r\n"; string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
	push := newTemplate("LPUSH l VALUE", 16, random)
	first, second := string(push.appendRequest(nil, random, nil)), string(push.appendRequest(nil, random, nil))
	if head := "*3\r\n$5\r\nLPUSH\r\n$1\r\nl\r\n$16\r\n"; first == second || !strings.HasPrefix(second, head) || len(second) != len(head)+18 {
		t.Errorf("got %q and %q, want different values of 16 bytes after %q", first, second, head)
	}
}
