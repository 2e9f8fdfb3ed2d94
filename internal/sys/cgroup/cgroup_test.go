package cgroup

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCPUQuota(t *testing.T) {
	none := math.Inf(1)
	for name, c := range map[string]struct {
		groups string
		files  map[string]string
		want   float64
	}{
		"no groups":             {"", map[string]string{"cpu.max": "50000 100000\n"}, none},
		"v2":                    {"0::/a\n", map[string]string{"a/cpu.max": "50000 100000\n"}, 0.5},
		"v2 without a quota":    {"0::/a\n", map[string]string{"a/cpu.max": "max 100000\n"}, none},
		"v2, a lower ancestor":  {"0::/a/b\n", map[string]string{"a/cpu.max": "100000 100000\n", "a/b/cpu.max": "300000 100000\n"}, 1},
		"v2, a hidden group":    {"0::/pod/container\n", map[string]string{"cpu.max": "150000 100000\n"}, 1.5},
		"v2, malformed":         {"0::/\n", map[string]string{"cpu.max": "100000 0\n"}, none},
		"v1":                    {"3:cpu,cpuacct:/a\n", map[string]string{"cpu/a/cpu.cfs_quota_us": "25000\n", "cpu/a/cpu.cfs_period_us": "100000\n"}, 0.25},
		"v1 without a quota":    {"3:cpu:/\n", map[string]string{"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, none},
		"v1, other controllers": {"3:cpuset:/a\n", map[string]string{"cpu/a/cpu.cfs_quota_us": "25000\n", "cpu/a/cpu.cfs_period_us": "100000\n"}, none},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := CPUQuota(root); got != c.want {
			t.Errorf("%s: got %v CPUs, want %v", name, got, c.want)
		}
	}
}

func TestThrottledTime(t *testing.T) {
	for _, c := range []struct{ groups, file, stat string }{
		{"0::/pod/server\n", "pod/cpu.stat", "usage_usec 9000000\nnr_throttled 7\nthrottled_usec 2000000\n"},
		{"0::/\n", "cpu.stat.local", "throttled_usec 2000000\n"},
		{"3:cpu,cpuacct:/server\n", "cpu/server/cpu.stat", "nr_throttled 7\nthrottled_time 2000000000\n"},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}, "sys/fs/cgroup/" + c.file: {Data: []byte(c.stat)}}
		if got := ThrottledTime(root); got.Seconds() != 2 {
			t.Errorf("%s: got %v, want 2s", c.file, got)
		}
	}
}
