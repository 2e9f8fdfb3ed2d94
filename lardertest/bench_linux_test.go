package lardertest_test

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/lardertest"
)

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkStart measures the time from the start to the first write, without the stop.
func BenchmarkStart(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			var cpu time.Duration
			for b.Loop() {
				before := cpuTime()
				c, err := lardertest.NewCluster(nodes)
				if err != nil {
					b.Fatal(err)
				}
				c.Do("SET", "k", "v")
				cpu += cpuTime() - before
				b.StopTimer()
				if err := c.Close(); err != nil {
					b.Fatal(err)
				}
				b.StartTimer()
			}
			b.ReportMetric(cpu.Seconds()*1000/float64(b.N), "cpu-ms/op")
		})
	}
}

// BenchmarkIdle measures the resources of each of 100 idle servers. An operation is one second.
func BenchmarkIdle(b *testing.B) {
	const servers = 100
	usage := func() map[string]float64 {
		debug.FreeOSMemory()
		var mapped, resident int
		statm, _ := os.ReadFile("/proc/self/statm")
		_, _ = fmt.Sscan(string(statm), &mapped, &resident)
		descriptors, _ := os.ReadDir("/proc/self/fd")
		mb := float64(os.Getpagesize()) / 1e6
		return map[string]float64{"address-MB": float64(mapped) * mb, "rss-MB": float64(resident) * mb,
			"descriptors": float64(len(descriptors)), "goroutines": float64(runtime.NumGoroutine())}
	}
	before := usage()
	for range servers {
		lardertest.Start(b)
	}
	after, cpu := usage(), cpuTime()
	for b.Loop() {
		time.Sleep(time.Second)
	}
	b.ReportMetric(100*(cpuTime()-cpu).Seconds()/b.Elapsed().Seconds()/servers, "cpu-%")
	for unit := range after {
		b.ReportMetric((after[unit]-before[unit])/servers, unit)
	}
}
