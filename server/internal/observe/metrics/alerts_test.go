package metrics

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const alertRules = "../../../../deploy/alerts.yml"

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// seriesOf returns the series that are derived from a field of INFO. condition says in which line the field is.
func seriesOf(field, condition string) []*series {
	s := scrape{known: map[string]*series{}}
	switch {
	case strings.Contains(condition, "shard's line"):
		s.field("Larder", "shard1", "state=leader,"+field+"=1")
		return s.list[1:] // without the state
	case strings.Contains(condition, "INFO dbstats"):
		s.field("Dbstats", "dbstat_0", field+"=1")
	case strings.Contains(condition, "INFO feeds"):
		s.field("Feeds", "feed0", field+"=1")
	default:
		s.field("", field, "1")
	}
	return s.list
}

// TestAlertsCoverTheManual checks that a rule uses each field of INFO that the manual's table of alerts names. TestAlerts in
// package server checks that the rules fire.
func TestAlertsCoverTheManual(t *testing.T) {
	// The rules detect these conditions with other metrics.
	equivalents := map[string]string{
		"master_link_status":        "larder_shard_leader",
		"larder_disk_health":        "larder_disk_stalled",
		"larder_handshakes_waiting": "larder_handshake_delay_seconds_total",
	}
	rules := regexp.MustCompile(`(#|annotations:).*`).ReplaceAllString(readText(t, alertRules), "")
	words := regexp.MustCompile(`\w+`).FindAllString(rules, -1)
	_, section, _ := strings.Cut(readText(t, "../../../../docs/metrics.md"), "\n## Alert conditions\n")
	section, _, _ = strings.Cut(section, "\n#")
	conditions := regexp.MustCompile("(?m)^\\| `[^|]+").FindAllString(section, -1)
	if len(conditions) == 0 {
		t.Fatal("the manual has no table of alerts")
	}
	fieldPattern := regexp.MustCompile("`(\\w+_\\w+|full)")
	for _, condition := range conditions {
		for _, match := range fieldPattern.FindAllStringSubmatch(condition, -1) {
			field := match[1]
			isCovered := slices.Contains(words, equivalents[field])
			for _, s := range seriesOf(field, condition) {
				isCovered = isCovered || slices.Contains(words, s.name)
			}
			if !isCovered && !strings.Contains(section, "except `"+field+"`") {
				t.Errorf("no rule uses a metric of %s", field)
			}
		}
	}
}

func TestAlertsKeepClustersApart(t *testing.T) {
	for _, grouping := range regexp.MustCompile(`\bby \(.*?\)`).FindAllString(readText(t, alertRules), -1) {
		want := "namespace, cluster, exported_cluster"
		if strings.Contains(grouping, "slot") { // the invalidator exports no cluster ID
			want = "namespace, cluster"
		}
		if !strings.Contains(grouping, want) && !strings.Contains(grouping, "instance") {
			t.Errorf("a rule aggregates %s, want the labels %s", grouping, want)
		}
	}
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is missing: it is in Debian's package prometheus")
	}
	if out, err := exec.Command(promtool, "test", "rules", "testdata/target_labels.yml").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
