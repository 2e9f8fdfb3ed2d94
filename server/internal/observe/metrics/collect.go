package metrics

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/larder-db/larder/server/internal/observe/stats"
)

// collector implements prometheus.Collector. It derives its metrics from INFO at each scrape, and keeps no counters of
// its own. The set of metrics depends on the server's commands and databases, so Describe sends none.
type collector struct{ source Source }

func (c collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(to chan<- prometheus.Metric) {
	s := scrape{fields: map[string]string{}, known: map[string]*series{}}
	s.send("redis_up", "Whether the server is up; always 1.", prometheus.GaugeValue, 1, nil)
	section := ""
	for line := range strings.Lines(c.source.Info()) {
		line = strings.TrimRight(line, "\r\n")
		if name, ok := strings.CutPrefix(line, "# "); ok {
			section = name
			continue
		}
		field, value, ok := strings.Cut(line, ":")
		if !ok {
			continue
		}
		s.fields[field] = value
		s.field(section, field, value)
	}
	s.sendDerived()
	s.send("redis_slowlog_length", "Number of entries in the slow log.", prometheus.GaugeValue, float64(c.source.SlowLog()), nil)
	for _, x := range s.list {
		to <- x.metric()
	}
	s.sendWaitHistograms(to)
	for _, stat := range c.source.Commands() {
		if stat.Timed() > 0 {
			to <- histogram(&stat)
		}
	}
}

// scrape holds the state of one call of Collect.
type scrape struct {
	fields map[string]string // INFO's values, by field name
	list   []*series
	known  map[string]*series // by name and labels
}

// series is a metric name with its labels and value. Prometheus rejects duplicate series.
type series struct {
	name, help     string
	kind           prometheus.ValueType
	value          float64
	labels, values []string
}

func (x *series) metric() prometheus.Metric {
	desc := prometheus.NewDesc(x.name, x.help, x.labels, nil)
	m, err := prometheus.NewConstMetric(desc, x.kind, x.value, x.values...)
	if err != nil {
		return prometheus.NewInvalidMetric(desc, err)
	}
	return m
}

// add merges a duplicate value into the series. Duplicates occur because clients and other nodes choose some labels.
// Error counts with the same code are summed; among replicas with the same address, the one that lags most is reported.
func (x *series) add(value float64) {
	switch {
	case x.kind == prometheus.CounterValue:
		x.value += value
	case x.name == replicaOffset:
		x.value = min(x.value, value)
	default:
		x.value = max(x.value, value)
	}
}

// label is a label's name and value.
type label struct{ name, value string }

func (s *scrape) send(name, help string, kind prometheus.ValueType, value float64, labels []label) {
	x, key := &series{name: name, help: help, kind: kind, value: value}, name
	for _, l := range labels {
		text := labelText(l.value)
		x.labels, x.values = append(x.labels, l.name), append(x.values, text)
		key += "\xff" + text // the separator cannot occur in valid UTF-8
	}
	if same := s.known[key]; same != nil {
		same.add(value)
		return
	}
	s.known[key] = x
	s.list = append(s.list, x)
}

// labelText converts arbitrary bytes to valid UTF-8, keeping distinct values distinct: an invalid byte is escaped as in
// \xff, and a backslash is doubled.
func labelText(value string) string {
	if utf8.ValidString(value) && !strings.Contains(value, `\`) {
		return value
	}
	var text strings.Builder
	for len(value) > 0 {
		r, n := utf8.DecodeRuneInString(value)
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&text, `\x%02x`, value[0])
		case r == '\\':
			text.WriteString(`\\`)
		default:
			text.WriteString(value[:n])
		}
		value = value[n:]
	}
	return text.String()
}

// number parses the value of an INFO field.
func number(value string) (n float64, ok bool) {
	switch value {
	case "ok":
		return 1, true
	case "err", "fail":
		return 0, true
	}
	n, err := strconv.ParseFloat(value, 64)
	return n, err == nil
}

func (s *scrape) sendField(prefix string, m metric, field string, n float64) {
	if m.scale != 0 {
		n *= m.scale
	}
	s.send(prefix+m.name, m.helpText(field), m.kind, n, nil)
}

// field sends the metrics for one line of INFO.
func (s *scrape) field(section, field, value string) {
	switch {
	case section == "Commandstats":
		s.command(field, value)
		return
	case section == "Dbstats":
		s.databaseStats(field, value)
		return
	case section == "Userstats":
		s.user(field, value)
		return
	case section == "Waitstats" && strings.HasPrefix(field, "waitstat_"):
		s.sendParts(waitMetrics, value, label{"wait", strings.TrimPrefix(field, "waitstat_")})
		return
	case section == "Taskstats":
		s.sendParts(taskMetrics, value, label{"task", strings.TrimPrefix(field, "taskstat_")})
		return
	case section == "Errorstats":
		if n, ok := number(parts(value)["count"]); ok {
			s.send("redis_errors_total", "Number of error replies, by error code.", prometheus.CounterValue, n, []label{{"err", strings.TrimPrefix(field, "errorstat_")}})
		}
		return
	case section == "Feeds" && field != "feeds":
		s.feed(value)
		return
	case section == "Keyspace":
		s.database(field, value)
		return
	case section == "Replication" && strings.HasPrefix(field, "slave") && strings.Contains(value, "ip="):
		s.replica(value)
		return
	case section == "Larder" && strings.HasPrefix(field, "shard") && strings.Contains(value, "state="):
		s.shard(strings.TrimPrefix(field, "shard"), value)
		return
	case field == "backup_last_error":
		failed := 0.0
		if value != "" {
			failed = 1
		}
		s.send("larder_backup_failed", "Whether the last backup attempt failed.", prometheus.GaugeValue, failed, nil)
		return
	case field == "larder_writes_refused_cause":
		refused := 0.0
		if value != "none" {
			refused = 1
		}
		s.send("larder_writes_refused", "Whether writes that add data are rejected, with the cause.", prometheus.GaugeValue, refused, []label{{"cause", value}})
		return
	case clusterNames[field].name != "":
		if n, ok := number(value); ok {
			m := clusterNames[field]
			s.send(m.name, m.helpText(field), m.kind, n, []label{{"cluster", s.fields["larder_cluster"]}})
		}
		return
	case field == "cold_reads_blocking_by_command":
		for name, n := range parts(value) {
			if n, ok := number(n); ok {
				s.send("larder_command_blocking_reads_total", "Number of cold reads for which all writes of a shard waited, by command.", prometheus.CounterValue, n, []label{{"cmd", name}})
			}
		}
		return
	case field == "larder_client_tables_by_kind":
		for kind, n := range parts(value) {
			if n, ok := number(n); ok {
				s.send("larder_client_table_bytes", "Estimated memory of the tables that clients can grow, by kind.", prometheus.GaugeValue, n, []label{{"kind", kind}})
			}
		}
		return
	case field == "larder_waiting_clients":
		for what, n := range parts(value) {
			if n, ok := number(n); ok {
				s.send("larder_waiting_clients", "Number of waiting clients, by reason.", prometheus.GaugeValue, n, []label{{"for", what}})
			}
		}
		return
	}
	n, ok := number(value)
	if !ok {
		return
	}
	if m, known := redisNames[field]; known {
		s.sendField("redis_", m, field, n)
	} else if m, known := larderNames[field]; known && !isAbsent(field, n) {
		s.sendField("larder_", m, field, n)
	} else if state, ok := strings.CutPrefix(field, "cache_fetched_"); ok {
		s.send("larder_cache_fetch_total", "Number of CACHE.FETCH replies, by state.", prometheus.CounterValue, n, []label{{"cluster", s.fields["larder_cluster"]}, {"state", state}})
	} else if path, ok := strings.CutPrefix(field, "larder_reads_"); ok {
		s.send("larder_reads_total", "Number of linearizable reads, by path: lease, index or forwarded.", prometheus.CounterValue, n, []label{{"cluster", s.fields["larder_cluster"]}, {"path", path}})
	}
}

// isAbsent reports whether a field's value means that there is no backup or no certificate.
func isAbsent(field string, n float64) bool {
	return n < 0 && strings.HasPrefix(field, "backup_") || n == 0 && field == "tls_certificate_expires"
}

// parts parses a list of the form name=value,name=value.
func parts(value string) map[string]string {
	all := map[string]string{}
	for part := range strings.SplitSeq(value, ",") {
		if name, v, ok := strings.Cut(part, "="); ok {
			all[name] = v
		}
	}
	return all
}

func (s *scrape) command(field, value string) {
	cmd, values := []label{{"cmd", strings.TrimPrefix(field, "cmdstat_")}}, parts(value)
	for _, p := range []struct {
		part, name, help string
		scale            float64
	}{
		{"calls", "redis_commands_total", "Number of calls, by command.", 1},
		{"usec", "redis_commands_duration_seconds_total", "Total execution time, by command.", micros},
		{"rejected_calls", "redis_commands_rejected_calls_total", "Number of calls rejected before execution, by command.", 1},
		{"failed_calls", "redis_commands_failed_calls_total", "Number of calls that failed during execution, by command.", 1},
	} {
		if n, ok := number(values[p.part]); ok {
			s.send(p.name, p.help, prometheus.CounterValue, n*p.scale, cmd)
		}
	}
}

func (s *scrape) database(field, value string) {
	db, values := []label{{"db", field}}, parts(value)
	for _, p := range []struct {
		part, name, help string
		scale            float64
	}{
		{"keys", "redis_db_keys", "Number of keys, by database.", 1},
		{"expires", "redis_db_keys_expiring", "Number of keys with a TTL, by database.", 1},
		{"avg_ttl", "redis_db_avg_ttl_seconds", "Average TTL of the keys that have one, by database.", millis},
	} {
		if n, ok := number(values[p.part]); ok {
			s.send(p.name, p.help, prometheus.GaugeValue, n*p.scale, db)
		}
	}
}

const replicaOffset = "redis_connected_slave_offset_bytes"

func (s *scrape) replica(value string) {
	values := parts(value)
	who := []label{{"slave_ip", values["ip"]}, {"slave_port", values["port"]}, {"slave_state", values["state"]}}
	if n, ok := number(values["offset"]); ok {
		s.send(replicaOffset, "Replication offset of each replica.", prometheus.GaugeValue, n, who)
	}
	if n, ok := number(values["lag"]); ok && n >= 0 {
		s.send("redis_connected_slave_lag_seconds", "Seconds since the last contact with each replica.", prometheus.GaugeValue, n, who)
	}
}

func (s *scrape) shard(id, value string) {
	shard, values, leads := []label{{"cluster", s.fields["larder_cluster"]}, {"shard", id}}, parts(value), 0.0
	if values["state"] == "leader" {
		leads = 1
	}
	s.send("larder_shard_leader", "Whether this node leads the shard.", prometheus.GaugeValue, leads, shard)
	for part, m := range shardNames {
		if n, ok := number(values[part]); ok {
			s.send(m.name, m.help, m.kind, n, shard)
		}
	}
}

// sendDerived sends the metrics that are derived from INFO as a whole.
func (s *scrape) sendDerived() {
	info := []label{}
	for _, field := range []string{"role", "redis_version", "redis_build_id", "redis_mode", "os", "maxmemory_policy", "tcp_port", "run_id", "process_id", "master_replid"} {
		info = append(info, label{field, s.fields[field]})
	}
	if s.fields["redis_version"] != "" { // it is missing if a stalled disk has blocked INFO
		s.send("redis_instance_info", "Information about the server, in labels; always 1.", prometheus.GaugeValue, 1, info)
		s.send("larder_info", "Larder's version and the cluster ID, in labels; always 1.", prometheus.GaugeValue, 1, []label{{"version", s.fields["larder_version"]}, {"cluster", s.fields["larder_cluster"]}})
	}
	if n, ok := number(s.fields["mem_fragmentation_ratio"]); ok { // some dashboards use this name
		s.send("redis_memory_fragmentation_ratio", "Value of mem_fragmentation_ratio in INFO.", prometheus.GaugeValue, n, nil)
	}
	if n, ok := number(s.fields["maxmemory"]); ok {
		s.send("redis_config_maxmemory", "Value of the maxmemory directive in bytes.", prometheus.GaugeValue, n, nil)
	}
	if now, ok := number(s.fields["server_time_usec"]); ok {
		up, _ := number(s.fields["uptime_in_seconds"])
		s.send("redis_start_time_seconds", "Start time of the server, in Unix seconds.", prometheus.GaugeValue, now*micros-up, nil)
	}
	if n, ok := number(s.fields["maxclients"]); ok {
		s.send("redis_config_maxclients", "Value of the maxclients directive.", prometheus.GaugeValue, n, nil)
	}
	master := []label{{"master_host", s.fields["master_host"]}, {"master_port", s.fields["master_port"]}}
	if up, ok := s.fields["master_link_status"]; ok {
		linked := 0.0
		if up == "up" {
			linked = 1
		}
		s.send("redis_master_link_up", "Whether this node is in contact with its leader.", prometheus.GaugeValue, linked, master)
	}
	if n, ok := number(s.fields["master_last_io_seconds_ago"]); ok {
		s.send("redis_master_last_io_seconds_ago", "Seconds since this node's last contact with its leader.", prometheus.GaugeValue, n, master)
	}
}

// histogram returns the latency histogram of a command.
func histogram(c *Command) prometheus.Metric {
	buckets, sum := map[float64]uint64{}, uint64(0)
	for class, n := range c.Histogram[:len(c.Histogram)-1] {
		sum += n
		buckets[float64(stats.ClassEnd(class))] = sum
	}
	desc := prometheus.NewDesc("redis_commands_latencies_usec", "Latency of calls in microseconds, by command.", []string{"cmd"}, nil)
	m, err := prometheus.NewConstHistogram(desc, c.Timed(), float64(c.Spent.Nanoseconds())/1000, buckets, labelText(c.Name))
	if err != nil {
		return prometheus.NewInvalidMetric(desc, err)
	}
	return m
}
