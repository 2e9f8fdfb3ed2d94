package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/observe/metrics"
)

const alertRules = "../deploy/alerts.yml"

// scrape returns a server's /metrics, after applying pairs of replacements to its INFO output.
func scrape(ts *testServer, replacements ...string) string {
	source := ts.metricsSource()
	info := source.Info
	source.Info = func() string { return strings.NewReplacer(replacements...).Replace(info()) }
	w := httptest.NewRecorder()
	metrics.Handler(source).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", http.NoBody))
	return w.Body.String()
}

// scrapeUntil waits until a scrape has all lines.
func scrapeUntil(t *testing.T, ts *testServer, lines ...string) (text string) {
	t.Helper()
	servertest.Eventually(t, strings.Join(lines, ", "), func() bool {
		text = scrape(ts)
		for _, line := range lines {
			if !regexp.MustCompile("(?m)^" + line + "$").MatchString(text) {
				return false
			}
		}
		return true
	})
	return text
}

// alertCase is a set of scraped metrics with the alert that they must trigger.
type alertCase struct {
	alert   string // empty if no alert may fire
	scrapes []string
	// later maps the prefix of a series to its values over time. All other series keep their scraped value.
	later map[string]string
	waits bool // the alert fires only after days, so it must be pending
}

var sample = regexp.MustCompile(`(?m)^((?:larder_|redis_rdb_)\w+)(?:\{(.*)\})? (\S+)$`)

// test writes the case as a promtool unit test, which checks the alert an hour after the scrape.
func (a *alertCase) test(to *strings.Builder) {
	fmt.Fprintf(to, "- name: %q\n  interval: 1m\n  input_series:\n", a.alert)
	for instance, text := range a.scrapes {
		for _, s := range sample.FindAllStringSubmatch(text, -1) {
			line, values := s[0], s[3]+"x120"
			for begins, then := range a.later {
				if strings.HasPrefix(line, begins) {
					values = then
				}
			}
			labels := strings.TrimPrefix(s[2]+fmt.Sprintf(`,job="pods",instance="%d"`, instance), ",")
			fmt.Fprintf(to, "  - {series: '%s{%s}', values: '%s'}\n", s[1], labels, values)
		}
		up := "1x120"
		if then := a.later["up"]; then != "" {
			up = then
		}
		fmt.Fprintf(to, "  - {series: 'up{job=\"pods\",instance=\"%d\"}', values: '%s'}\n", instance, up)
	}
	if a.alert == "" {
		to.WriteString("  promql_expr_test:\n  - {expr: 'ALERTS{alertstate=\"firing\"}', eval_time: 60m, exp_samples: []}\n")
		return
	}
	state := "firing"
	if a.waits {
		state = "pending"
	}
	fmt.Fprintf(to, "  promql_expr_test:\n  - {expr: 'clamp_max(count(ALERTS{alertname=\"%s\",alertstate=\"%s\"}), 1)', eval_time: 60m, exp_samples: [{labels: '{}', value: 1}]}\n", a.alert, state)
}

// TestAlerts checks that each alert in deploy/alerts.yml fires on the metrics of servers in the matching state, and that none fires for
// a healthy server. promtool evaluates the rules.
func TestAlerts(t *testing.T) {
	long.Test(t, "loses nodes, disks and backups, and waits until each alert is raised")
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is missing: it is in Debian's package prometheus")
	}
	rules, err := filepath.Abs(alertRules)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "check", "rules", rules).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	alarms := provokeAlerts(t)
	text, known := &strings.Builder{}, map[string]bool{}
	fmt.Fprintf(text, "rule_files: [%q]\nevaluation_interval: 1m\ntests:\n", rules)
	for _, a := range alarms {
		known[a.alert] = true
		a.test(text)
	}
	file := filepath.Join(t.TempDir(), "alarms.yml")
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	written, err := os.ReadFile(rules)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(written), -1) {
		if !known[name[1]] {
			t.Errorf("no case triggers %s", name[1])
		}
	}
}

// provokeAlerts puts servers into the states that the alerts detect, and returns their metrics.
func provokeAlerts(t *testing.T) []alertCase {
	t.Helper()
	alone := start(t)
	healthy := scrapeUntil(t, alone, "larder_disk_size_bytes [1-9].*")
	room := map[string]string{"larder_disk_left_bytes": "1e18x120"} // independent of this machine's disk
	full := scrapeUntil(t, start(t, "maxdisk 1"), "larder_disk_full 1", "larder_disk_left_bytes 0", "larder_disk_size_bytes 1")
	archives := start(t, "backup-to /proc/no-such-folder", "backup-interval 1")
	archives.dial().Must("SET a 1", "+OK\r\n")
	unsaved := scrapeUntil(t, archives, "larder_backup_late 1", "larder_backup_failed 1", "larder_backup_log_behind_seconds [1-9].*")
	feeding := start(t)
	runExchanges(feeding.dial(), `
		FEED.CREATE f MAXLEN 1 ONFULL REJECT -> +OK
		XGROUP CREATE f g 0 -> +OK
		SET a 1 -> +OK`)
	stuck := scrapeUntil(t, feeding, `larder_feed_full{.*,feed="f"} 1`, `larder_feed_lag_records{.*} 1`)

	three := startThree(t)
	if _, err := three[0].host.Node.Member.Meta.Load().Do(t.Context(), metadata.SetReadReplicas{Replicas: 1}); err != nil { // no node is available for the read replica
		t.Fatal(err)
	}
	unread := scrapeUntil(t, three[0], `larder_shard_read_replicas_wanted{.*,shard="1"} 1`, `larder_shard_read_replicas{.*,shard="1"} 0`)
	three[2].end(false)
	away := scrapeUntil(t, three[0], `larder_shard_silent_replicas{.*,shard="1"} 1`)
	three[1].end(false)
	leaderless := scrapeUntil(t, three[0], `larder_shard_leader{.*,shard="1"} 0`)
	return []alertCase{
		{scrapes: []string{healthy}, later: room},
		{scrapes: []string{healthy}, later: map[string]string{"larder_disk_left_bytes": "1e18x120", `larder_response_seconds_bucket{kind="bulk",le="+Inf"}`: "100+600x120"}},
		{alert: "LarderIsDown", scrapes: []string{healthy}, later: map[string]string{"up": "1x5 0x120", "larder_": "1x5 _x120", "redis_": "1x5 _x120"}},
		{alert: "LarderShardHasNoLeader", scrapes: []string{leaderless, healthy}},
		{alert: "LarderElectionsAreFrequent", scrapes: []string{healthy}, later: map[string]string{"larder_raft_term": "2+2x120"}},
		{alert: "LarderHandshakesAreDelayed", scrapes: []string{healthy}, later: map[string]string{"larder_handshake_delay_seconds_total": "0+600x120", "larder_handshakes_total": "0+600x120"}},
		{alert: "LarderHandshakesFail", scrapes: []string{healthy}, later: map[string]string{"larder_handshakes_refused_total": "0+600x120"}},
		{alert: "LarderReplicaIsAway", scrapes: []string{away, healthy}},
		{alert: "LarderReplicasDiffer", scrapes: []string{scrape(alone, "larder_scrub_mismatches:0", "larder_scrub_mismatches:1")}},
		{alert: "LarderScrubFoundDamage", scrapes: []string{scrape(alone, "larder_scrub_damaged_files:0", "larder_scrub_damaged_files:1")}},
		{alert: "LarderScrubSkippedFiles", scrapes: []string{scrape(alone, "larder_scrub_unverified_files:0", "larder_scrub_unverified_files:1")}},
		{alert: "LarderScrubIsLate", scrapes: []string{scrape(alone, "larder_scrub_late:0", "larder_scrub_late:1")}},
		{alert: "LarderReadReplicaIsMissing", scrapes: []string{unread, healthy}},
		{alert: "LarderReadReplicaIsBehind", scrapes: []string{scrape(alone, "read_replica_lag=0", "read_replica_lag=20000")}},
		{alert: "LarderDatabaseIsFull", scrapes: []string{scrape(alone, "# Dbstats\r\n", "# Dbstats\r\ndbstat_9:full=1\r\n")}},
		{alert: "LarderRefusesRequestsAcrossShards", scrapes: []string{healthy}, later: map[string]string{"larder_placement_refusals_total": "0+1x120"}},
		{alert: "LarderScriptBlocksWrites", scrapes: []string{scrape(alone, "busy_script_seconds:0", "busy_script_seconds:60")}},
		{alert: "LarderReplicasAreUneven", scrapes: []string{scrape(alone, "replica_imbalance:1.00", "replica_imbalance:2.00")}},
		{alert: "LarderReplicaHasNoRoom", scrapes: []string{scrape(alone, "unplaced_replicas:0", "unplaced_replicas:1")}},
		{alert: "LarderNeedsAnotherNode", scrapes: []string{scrape(alone, "needs_node:0", "needs_node:1")}},
		{alert: "LarderSlotsAreUneven", scrapes: []string{scrape(alone, "slot_imbalance:1.00", "slot_imbalance:2.00")}},
		{alert: "LarderDocumentIsLarge", scrapes: []string{scrape(alone, "document_bytes:", "document_bytes:7000")}},
		{alert: "LarderDiskIsFull", scrapes: []string{full}},
		{alert: "LarderDiskIsNearlyFull", scrapes: []string{full}},
		{alert: "LarderRefusesWrites", scrapes: []string{scrape(alone, "larder_writes_refused_cause:none", "larder_writes_refused_cause:maxmemory")}},
		{alert: "LarderACLFileIsUnusable", scrapes: []string{scrape(alone, "aclfile_unusable:0", "aclfile_unusable:1")}},
		{alert: "LarderACLFileDiffers", scrapes: []string{scrape(alone, "aclfile_differs:0", "aclfile_differs:1")}},
		{alert: "LarderLinkIsBad", scrapes: []string{scrape(alone, "larder_bad_links:0", "larder_bad_links:1")}},
		{alert: "LarderReplicaIsStuck", scrapes: []string{scrape(alone, "larder_stuck_replicas:0", "larder_stuck_replicas:1")}},
		{alert: "LarderNodeIsUnreachable", scrapes: []string{scrape(alone, "larder_failed_nodes:0", "larder_failed_nodes:1")}},
		{alert: "LarderRequestsAreSlow", scrapes: []string{healthy}, later: map[string]string{`larder_response_seconds_bucket{kind="write",le="+Inf"}`: "100+600x120"}},
		{alert: "LarderLacksCPU", scrapes: []string{scrape(alone, "larder_cpu_starved:0", "larder_cpu_starved:1")}},
		{alert: "LarderShardClockIsOff", scrapes: []string{scrape(alone, "larder_shard_clock_offset_ms:0", "larder_shard_clock_offset_ms:-7200000")}},
		{alert: "LarderNodeClockIsOff", scrapes: []string{scrape(alone, "larder_node_clock_disagrees:0", "larder_node_clock_disagrees:1")}},
		{alert: "LarderDiskIsSlow", scrapes: []string{scrape(alone, "larder_disk_slow:0", "larder_disk_slow:1")}},
		{alert: "LarderDiskIsStalled", scrapes: []string{scrape(alone, "larder_disk_stalled:0", "larder_disk_stalled:1")}},
		{alert: "LarderWritesAreHeld", scrapes: []string{scrape(alone, "larder_writes_held:0", "larder_writes_held:1")}},
		{alert: "LarderReplicaIsDamaged", scrapes: []string{scrape(alone, "larder_damaged_replicas:0", "larder_damaged_replicas:1")}},
		{alert: "LarderCheckpointFailed", scrapes: []string{scrape(alone, "rdb_last_bgsave_status:ok", "rdb_last_bgsave_status:err")}},
		{alert: "LarderUpgradeIsPending", scrapes: []string{scrape(alone, "upgrade_pending:0", "upgrade_pending:1")}, waits: true},
		{alert: "LarderBackupIsOld", scrapes: []string{unsaved}},
		{alert: "LarderBackupFails", scrapes: []string{unsaved}},
		{alert: "LarderLogIsNotArchived", scrapes: []string{unsaved}, later: map[string]string{"larder_backup_log_behind_seconds": "1+60x120"}},
		{alert: "LarderStandbyIsLate", scrapes: []string{scrape(alone, "standby_late_seconds:-1", "standby_late_seconds:400")}},
		{alert: "LarderFeedLags", scrapes: []string{stuck}, later: map[string]string{"larder_feed_lag_seconds": "1+60x120"}},
		{alert: "LarderInvalidationLags", scrapes: []string{"larder_invalidate_lag_seconds{slot=\"larder\"} 90\n"}},
		{alert: "LarderInvalidationHasStopped", scrapes: []string{"larder_invalidate_active{slot=\"larder\"} 1\n"}, later: map[string]string{"larder_invalidate_active": "1x10 stale"}},
		{alert: "LarderInvalidationIsDegraded", scrapes: []string{"larder_invalidate_degraded{slot=\"larder\",rule=\"a=b\",remedy=\"c\"} 1\n"}},
		{alert: "LarderInvalidationRetainsWAL", scrapes: []string{"larder_invalidate_retained_wal_bytes{slot=\"larder\"} 2e10\n"}},
		{alert: "LarderFeedIsFull", scrapes: []string{stuck}},
		{alert: "LarderCertificateEnds", scrapes: []string{scrape(alone, "tls_certificate_expires:0", "tls_certificate_expires:86400")}},
		{alert: "LarderCertificateIsUnusable", scrapes: []string{scrape(alone, "tls_files_unusable:0", "tls_files_unusable:1")}},
		{alert: "LarderTokenKeysAreStale", scrapes: []string{scrape(alone, "jwt_keys_age_seconds:0", "jwt_keys_age_seconds:3600")}},
		{alert: "LarderServesStaleValues", scrapes: []string{healthy}, later: map[string]string{"larder_cache_fetch_total": "0+60x120"}},
	}
}
