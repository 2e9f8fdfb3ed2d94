package metrics

import (
	"net/url"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// partMetric describes the metric for one part of a line of INFO.
type partMetric struct {
	part, name, help string
	kind             prometheus.ValueType
	scale            float64
}

// userMetrics maps the parts of a line of INFO userstats to metrics.
var userMetrics = []partMetric{
	{"connections", "larder_user_connections", "Number of connections, by user.", prometheus.GaugeValue, 1},
	{"commands", "larder_user_commands_total", "Number of commands, by user.", prometheus.CounterValue, 1},
	{"rejected_connections", "larder_user_rejected_connections_total", "Number of refusals because of max-connections, by user.", prometheus.CounterValue, 1},
	{"delayed_commands", "larder_user_delayed_commands_total", "Number of commands delayed by max-commands-per-second, by user.", prometheus.CounterValue, 1},
	{"delay_usec", "larder_user_delay_seconds_total", "Total delay of those commands, by user.", prometheus.CounterValue, micros},
	{"max_connections", "larder_user_max_connections", "The user's max-connections; 0 if unlimited.", prometheus.GaugeValue, 1},
	{"max_commands_per_second", "larder_user_max_commands_per_second", "The user's max-commands-per-second; 0 if unlimited.", prometheus.GaugeValue, 1},
}

func (s *scrape) user(field, value string) {
	name, err := url.QueryUnescape(strings.TrimPrefix(field, "userstat_"))
	if err != nil {
		return
	}
	s.sendParts(userMetrics, value, label{"user", name})
}

// sendParts sends the metrics for the parts of a line.
func (s *scrape) sendParts(metrics []partMetric, line string, labels ...label) {
	values := parts(line)
	for _, m := range metrics {
		if n, ok := number(values[m.part]); ok {
			s.send(m.name, m.help, m.kind, n*m.scale, labels)
		}
	}
}
