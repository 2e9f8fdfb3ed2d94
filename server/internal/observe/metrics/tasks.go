package metrics

import "github.com/prometheus/client_golang/prometheus"

// taskMetrics maps the parts of a line of INFO taskstats to metrics.
var taskMetrics = []partMetric{
	{"cpu_usec", "larder_task_cpu_seconds_total", "Estimated CPU time of background work, by task.", prometheus.CounterValue, micros},
	{"rest_usec", "larder_task_rest_seconds_total", "Time for which background work has slept to leave the CPUs to clients, by task.", prometheus.CounterValue, micros},
	{"bytes", "larder_task_bytes_total", "Bytes that background work has read or written, by task.", prometheus.CounterValue, 1},
	{"slices", "larder_task_slices_total", "Number of slices of background work, by task.", prometheus.CounterValue, 1},
	{"urgent_slices", "larder_task_urgent_slices_total", "Number of slices after which background work was too urgent to sleep, by task.", prometheus.CounterValue, 1},
}
