package integration

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// alertRecorder scrapes the nodes of a cluster, and then lets promtool evaluate deploy/alerts.yml on the recording.
type alertRecorder struct {
	t       *testing.T
	cluster *nodes.Cluster
	alert   string

	series   map[string]map[int]string // the values of each series, by scrape number
	scrapes  int                       // scrapes are treated as one second apart
	last     time.Time
	expected strings.Builder // promtool's tests
}

var metricLine = regexp.MustCompile(`(?m)^(larder_\w+)(?:\{(.*)\})? (\S+)$`)

func (r *alertRecorder) scrape() {
	r.t.Helper()
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, n := range r.cluster.Nodes {
		response, err := client.Get("http://" + n.MetricsAddr() + "/metrics")
		if err != nil {
			r.t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		if response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
			r.t.Fatalf("the metrics of %s: %s, %v", n.Name(), response.Status, err)
		}
		for _, m := range metricLine.FindAllStringSubmatch(string(text), -1) {
			name := fmt.Sprintf("%s{instance=%q,%s}", m[1], n.Name(), m[2])
			if r.series[name] == nil {
				r.series[name] = map[int]string{}
			}
			r.series[name][r.scrapes] = m[3]
		}
	}
	r.scrapes, r.last = r.scrapes+1, time.Now()
}

func (r *alertRecorder) scrapeIfDue() {
	if time.Since(r.last) >= time.Second {
		r.scrape()
	}
}

// expect scrapes, and records that after a delay the alert must be firing for exactly the named nodes. Only the last call may
// have a delay, during which the metrics keep their values.
func (r *alertRecorder) expect(delay time.Duration, firing ...string) {
	r.scrape()
	at := r.scrapes - 1 + int(delay.Seconds())
	fmt.Fprintf(&r.expected, "  - expr: 'count by (instance) (ALERTS{alertname=%q,alertstate=\"firing\"})'\n    eval_time: %ds\n    exp_samples: [", r.alert, at)
	for _, name := range firing {
		fmt.Fprintf(&r.expected, "{labels: '{instance=%q}', value: 1}, ", name)
	}
	r.expected.WriteString("]\n")
}

// check fails the test unless the shipped rules meet all expectations.
func (r *alertRecorder) check(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("the alert is not checked, because promtool is missing: it is in Debian's package prometheus")
	}
	path, _ := filepath.Abs("../deploy/alerts.yml") // reading it reports any error
	rules, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var test strings.Builder
	fmt.Fprintf(&test, "rule_files: [%q]\nevaluation_interval: 1s\ntests:\n- interval: 1s\n  input_series:\n", path)
	for name, samples := range r.series {
		if metric, _, _ := strings.Cut(name, "{"); !strings.Contains(string(rules), metric) {
			continue
		}
		values := make([]string, r.scrapes)
		for i := range values {
			if values[i] = samples[i]; values[i] == "" {
				values[i] = "_"
			}
		}
		fmt.Fprintf(&test, "  - {series: '%s', values: '%sx3600'}\n", name, strings.Join(values, " "))
	}
	file := filepath.Join(t.TempDir(), "test.yml")
	if err := os.WriteFile(file, []byte(test.String()+"  promql_expr_test:\n"+r.expected.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
