package server

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// dashboardNames are the metrics, with their labels, that the dashboards and alerts of redis_exporter use.
var dashboardNames = strings.Fields(`redis_up redis_uptime_in_seconds redis_connected_clients redis_blocked_clients redis_connected_slaves
	redis_memory_used_bytes redis_memory_max_bytes redis_memory_used_rss_bytes redis_memory_fragmentation_ratio redis_mem_fragmentation_ratio
	redis_commands_total{cmd redis_commands_duration_seconds_total{cmd redis_keyspace_hits_total redis_keyspace_misses_total
	redis_expired_keys_total redis_evicted_keys_total redis_net_input_bytes_total redis_net_output_bytes_total redis_db_keys{db
	redis_db_keys_expiring{db redis_total_system_memory_bytes redis_instance_info{ redis_commands_latencies_usec_bucket{cmd
	redis_slowlog_length redis_rejected_connections_total redis_errors_total{err redis_config_maxclients`)

func get(t *testing.T, port int, path string) (status int, body string) {
	t.Helper()
	r, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d%s", port, path))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	http.DefaultClient.CloseIdleConnections()
	return r.StatusCode, string(b)
}

// TestMetrics checks that /metrics has every metric that redis_exporter's dashboards and those in deploy use, and reveals
// no key or password.
func TestMetrics(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("metrics-port ", port), "requirepass secret")
	c := ts.dial()
	c.Must("AUTH secret", "+OK\r\n")
	c.Must("SET somebody:42 v EX 100", "+OK\r\n")
	c.Do("CACHE.FETCH", "somebody:43")
	c.Must("GET somebody:42", "$1\r\nv\r\n")
	c.Do("HGET", "somebody:42", "f")
	status, text := get(t, port, "/metrics")
	if status != http.StatusOK {
		t.Fatalf("%d: %s", status, text)
	}
	for _, name := range append(slices.Clone(dashboardNames), `larder_cache_fetch_total{cluster="`+ts.host.Node.Member.ClusterID()+`",state="missing"} 1`, `larder_shard_leader{cluster="`+ts.host.Node.Member.ClusterID()+`",shard="1"} 1`, "larder_log_syncs_total", "go_goroutines") {
		if !strings.Contains(text, "\n"+name) {
			t.Errorf("the metric %s is missing", name)
		}
	}
	if strings.Contains(text, "somebody") || strings.Contains(text, "secret") {
		t.Error("the metrics reveal a key or a password")
	}
	if n := regexp.MustCompile(`(?m)^redis_db_keys\{db="db0"\} 1$`).FindString(text); n == "" {
		t.Error("redis_db_keys is not 1")
	}
	deployed := regexp.MustCompile(`\b(redis|larder)_[a-z0-9_]+`)
	for _, file := range []string{"grafana.json", "alerts.yml"} {
		content, err := os.ReadFile("../deploy/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range deployed.FindAllString(string(content), -1) {
			if !strings.Contains(text, "\n"+name) && !strings.HasPrefix(name, "larder_invalidate_") && !strings.HasPrefix(name, "larder_backup_") && !strings.HasPrefix(name, "larder_feed_") && name != "larder_tls_certificate_expires_timestamp_seconds" { // not exported by this server
				t.Errorf("deploy/%s uses the metric %s, which is missing", file, name)
			}
		}
	}
	if status, text := get(t, port, "/"); status != http.StatusNotFound {
		t.Errorf("%d: %s", status, text)
	}
}

// TestHealth checks that /livez and /readyz pass on a healthy server and list their checks, and that /livez fails and names the
// component when the watchdog finds a stall.
func TestHealth(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("metrics-port ", port))
	for path, want := range map[string]string{
		"/livez":                          "ok",
		"/readyz":                         "ok",
		"/livez?verbose":                  "[+]moves ok\nlivez check passed\n",
		"/readyz?verbose":                 "[+]started ok\n[+]cluster ok\n[+]shards ok\n[+]keys ok\nreadyz check passed\n",
		"/readyz?verbose&exclude=cluster": "[+]started ok\n[+]cluster excluded: ok\n[+]shards ok\n[+]keys ok\nreadyz check passed\n",
	} {
		if status, text := get(t, port, path); status != http.StatusOK || text != want {
			t.Errorf("%s: %d, %q", path, status, text)
		}
	}
	what := "event loop 0"
	servertest.Eventually(t, "/livez reports the stall", func() bool {
		ts.watchdog.stalled.Store(&what) // until the watchdog's next check overwrites it
		status, text := get(t, port, "/livez")
		return status == http.StatusServiceUnavailable && strings.Contains(text, "[-]moves failed: event loop 0 has stopped\n")
	})
}

// TestMetricsOfACluster checks that in cluster mode /metrics reports the cluster's state and each shard's leader. A duplicate series
// would fail the scrape.
func TestMetricsOfACluster(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	start(t, "cluster-enabled yes", "cluster-port -1", "admin-port -1", "shards 2", fmt.Sprint("metrics-port ", port))
	servertest.Eventually(t, "all slots are served", func() bool {
		status, text := get(t, port, "/metrics")
		if status != http.StatusOK {
			t.Fatalf("%d: %s", status, text)
		}
		return strings.Contains(text, "\nredis_cluster_state 1\n") && regexp.MustCompile(`larder_shard_leader{cluster="[0-9a-f]+",shard="2"} 1`).MatchString(text)
	})
	if status, text := get(t, port, "/readyz?verbose"); status != http.StatusOK {
		t.Errorf("%d: %s", status, text)
	}
}
