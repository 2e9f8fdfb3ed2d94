package main

import (
	"fmt"
	"math"
	"path"
	"strings"
	"testing"
	"testing/fstest"
)

func TestZipfKeyFollowsDistribution(t *testing.T) {
	const keys, draws = 1000, 100_000
	counts := make([]float64, keys)
	for i := range draws {
		counts[zipfKey(float64(i)/draws, keys)]++
	}
	sum := 0.0
	for rank := range keys {
		sum += math.Pow(float64(rank+1), -0.99)
	}
	for _, rank := range []int{0, 1, 9, 99, 999} {
		got, want := counts[rank*2_147_483_647%keys], draws*math.Pow(float64(rank+1), -0.99)/sum
		if math.Abs(got-want) > 0.1*want {
			t.Errorf("rank %d was drawn %.0f times, want about %.0f", rank, got, want)
		}
	}
}

func TestDiskReportShowsMediansAndRatios(t *testing.T) {
	r := diskReport{Servers: []string{"larder", "kvrocks"}}
	row := &diskRow{Name: "GET", Samples: map[string][]diskSample{}}
	r.Rows = append(r.Rows, row)
	for _, rate := range []float64{30, 90, 40} {
		row.Samples["larder"] = append(row.Samples["larder"], diskSample{Rate: rate, LongestMillis: 2 * rate})
		row.Samples["kvrocks"] = append(row.Samples["kvrocks"], diskSample{Rate: 50})
	}
	var out strings.Builder
	r.print(&out)
	if want := "| GET | larder | 40 (30–90) | 0.80 (0.60–1.80) | 80 (60–180) |"; !strings.Contains(out.String(), want) {
		t.Errorf("the report lacks %q:\n%s", want, out.String())
	}
}

func TestCgroupParentHasMemoryController(t *testing.T) {
	for _, c := range []struct {
		groups, delegating, want string
		v2                       bool
	}{
		{"4:cpu,memory:/a/b\n0::/\n", "", "/sys/fs/cgroup/memory/a/b", false},
		{"0::/a/b\n", "a", "/sys/fs/cgroup/a", true},
		{"0::/\n", "", "/sys/fs/cgroup", true},
		{"0::/a/b\n", "other", "", false},
	} {
		got, v2, err := cgroupParent("memory", "memory", fstest.MapFS{
			"proc/self/cgroup": {Data: []byte(c.groups)},
			path.Join("sys/fs/cgroup", c.delegating, "cgroup.subtree_control"): {Data: []byte("cpu memory\n")},
		})
		if got != c.want || v2 != c.v2 || (err != nil) != (c.want == "") {
			t.Errorf("%q: got %q, %t, %v; want %q, %t", c.groups, got, v2, err, c.want, c.v2)
		}
	}
}

func TestIOPSLimitsOfBothCgroupVersions(t *testing.T) {
	for _, c := range []struct {
		v2    bool
		limit int
		want  string
	}{
		{false, 3, "map[blkio.throttle.read_iops_device:7:1 3 blkio.throttle.write_iops_device:7:1 3]"},
		{true, 3, "map[io.max:7:1 riops=3 wiops=3]"},
		{true, 0, "map[io.max:7:1 riops=max wiops=max]"},
	} {
		if got := fmt.Sprint(iopsLimits(c.v2, "7:1", c.limit)); got != c.want {
			t.Errorf("v2 %t: got %s, want %s", c.v2, got, c.want)
		}
	}
}
