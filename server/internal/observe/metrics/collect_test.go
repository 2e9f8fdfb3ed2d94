package metrics

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/internal/observe/stats"
)

// TestLabelsThatOthersChoose: whatever clients and other nodes put into INFO, all series are there, and each once.
func TestLabelsThatOthersChoose(t *testing.T) {
	odd := stats.CommandStat{Calls: 1}
	odd.Histogram[0] = 1
	h := Handler(Source{
		Info: func() string {
			return "# Errorstats\r\nerrorstat_\xfeCODE:count=1\r\nerrorstat_\xffCODE:count=2\r\nerrorstat_\\xffCODE:count=3\r\nerrorstat_A_B:count=4\r\nerrorstat_A_B:count=5\r\n" +
				"# Commandstats\r\ncmdstat_\xff:calls=6,usec=1\r\n" +
				"# Replication\r\nrole:master\r\nslave0:ip=10.0.0.1,port=6379,state=online,offset=70,lag=1\r\n" +
				"slave1:ip=10.0.0.1,port=6379,state=online,offset=50,lag=3\r\nslave2:ip=10.0.0.2,port=6379,state=online,offset=60,lag=0\r\n" +
				"master_host:\xff\r\nmaster_link_status:up\r\n# Clients\r\nconnected_clients:8\r\n"
		},
		Commands: func() []Command { return []Command{{Name: "\xfe", CommandStat: odd}, {Name: "\xff", CommandStat: odd}} },
		SlowLog:  func() int { return 9 },
		Stuck:    func() string { return "" },
		Ready:    func() []Check { return nil },
	})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", http.NoBody))
	if w.Code != http.StatusOK {
		t.Fatalf("%d: %s", w.Code, w.Body)
	}
	for _, line := range []string{
		`redis_errors_total{err="\\xfeCODE"} 1`, `redis_errors_total{err="\\xffCODE"} 2`, `redis_errors_total{err="\\\\xffCODE"} 3`, `redis_errors_total{err="A_B"} 9`,
		`redis_commands_total{cmd="\\xff"} 6`, `redis_commands_latencies_usec_count{cmd="\\xfe"} 1`, `redis_commands_latencies_usec_count{cmd="\\xff"} 1`,
		`redis_connected_slave_offset_bytes{slave_ip="10.0.0.1",slave_port="6379",slave_state="online"} 50`,
		`redis_connected_slave_lag_seconds{slave_ip="10.0.0.1",slave_port="6379",slave_state="online"} 3`,
		`redis_connected_slave_offset_bytes{slave_ip="10.0.0.2",slave_port="6379",slave_state="online"} 60`,
		`redis_master_link_up{master_host="\\xff",master_port=""} 1`, `redis_connected_clients 8`, `redis_slowlog_length 9`,
		`promhttp_metric_handler_errors_total{cause="gathering"} 0`,
	} {
		if strings.Count(w.Body.String(), "\n"+line+"\n") != 1 {
			t.Errorf("not once: %s", line)
		}
	}
}

func TestReadsByPath(t *testing.T) {
	w := httptest.NewRecorder()
	Handler(Source{
		Info: func() string {
			return "# Server\r\nlarder_cluster:c\r\n# Stats\r\nlarder_reads_lease:3\r\nlarder_reads_index:2\r\nlarder_reads_forwarded:0\r\n"
		},
		Commands: func() []Command { return nil },
		SlowLog:  func() int { return 0 },
		Stuck:    func() string { return "" },
		Ready:    func() []Check { return nil },
	}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", http.NoBody))
	const want = `# TYPE larder_reads_total counter
larder_reads_total{cluster="c",path="forwarded"} 0
larder_reads_total{cluster="c",path="index"} 2
larder_reads_total{cluster="c",path="lease"} 3
`
	if !strings.Contains(w.Body.String(), want) {
		t.Errorf("got\n%s\nwant it to contain\n%s", w.Body, want)
	}
}
