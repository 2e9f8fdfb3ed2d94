package metrics

import "github.com/prometheus/client_golang/prometheus"

// feed sends the metrics of a feed's line in INFO. They cover the shards that this node leads.
func (s *scrape) feed(value string) {
	values := parts(value)
	labels := []label{{"cluster", s.fields["larder_cluster"]}, {"db", "db" + values["db"]}, {"feed", values["name"]}}
	for _, p := range []struct {
		part, name, help string
		scale            float64
	}{
		{"records", "larder_feed_records", "Number of records in the feed's streams.", 1},
		{"bytes", "larder_feed_bytes", "Approximate size of the feed's streams, in bytes.", 1},
		{"lag", "larder_feed_lag_records", "Number of records from the oldest one that a consumer group has not acknowledged.", 1},
		{"lag_msec", "larder_feed_lag_seconds", "Age in seconds of the oldest record that a consumer group has not acknowledged.", millis},
		{"full", "larder_feed_full", "Whether the feed rejects writes.", 1},
	} {
		if n, ok := number(values[p.part]); ok {
			s.send(p.name, p.help, prometheus.GaugeValue, n*p.scale, labels)
		}
	}
}
