package replay

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestExecutionDependsOnlyOnSeed(t *testing.T) {
	if !Available {
		t.Skip("make simulate runs it")
	}
	if Active() {
		printExecution(t)
		return
	}
	run := func(seed, gcPercent string) string {
		cmd := exec.Command("/proc/self/exe", "-test.run", t.Name(), "-test.timeout", "5m")
		cmd.Dir, cmd.Env = t.TempDir(), []string{"GOMAXPROCS=1", "GOGC=" + gcPercent, SeedVariable + "=" + seed}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return string(out)
	}
	first := run("1", "100")
	if again := run("1", "10"); again != first {
		t.Errorf("one seed prints %q and %q", first, again)
	}
	if run("2", "100") == first {
		t.Errorf("two seeds print %q", first)
	}
}

// printExecution prints a hash of all that some goroutines observe.
func printExecution(t *testing.T) {
	h := fnv.New64a()
	failSync := func(path string) error {
		time.Sleep(time.Nanosecond)
		fmt.Fprint(h, path)
		return syscall.EIO
	}
	if err := Start(Options{ShuffleOneIn: 4, YieldOneIn: 4, Trace: true, Sync: failSync}); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(h, time.Now().Unix(), os.Getpid())
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var all sync.WaitGroup
		pool, numbers := sync.Pool{New: func() any { return new(rand.Int()) }}, make(chan int)
		for i := range 20 {
			all.Go(func() {
				ticks := time.Tick(time.Nanosecond)
				for range 50 {
					select {
					case <-ticks:
					case <-time.After(time.Nanosecond):
						fmt.Fprint(h, i)
					}
					ctx, cancel := context.WithTimeout(context.Background(), rand.N(3*time.Nanosecond))
					select {
					case numbers <- i:
					case n := <-numbers:
						fmt.Fprint(h, n)
					case <-ctx.Done():
					}
					cancel()
					byAddress := map[*[1000]byte]int{}
					for k := range 30 {
						byAddress[new([1000]byte)] = k
					}
					next, stop := iter.Pull(maps.Values(byAddress))
					n, _ := next()
					stop()
					pooled := pool.Get().(*int)
					mu.Lock()
					time.Sleep(rand.N(2 * time.Nanosecond))
					fmt.Fprint(h, n, *pooled)
					mu.Unlock()
					pool.Put(pooled)
				}
				runtime.GC()
				fmt.Fprint(h, observeMachine(t))
			})
		}
		all.Wait()
	})
	if err := WriteTrace(h); err != nil {
		t.Fatal(err)
	}
	fmt.Println(h.Sum64(), ScheduleHash())
}

func observeMachine(t *testing.T) string {
	f, err := os.CreateTemp(WorkDir, "")
	if err = errors.Join(err, f.Sync(), f.Close()); !errors.Is(err, syscall.EIO) {
		t.Errorf("a sync returns %v, want the error of Options.Sync", err)
	}
	var usage syscall.Rusage
	usageErr := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	stat, statErr := os.ReadFile("/proc/self/stat")
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/sched/latencies:seconds"}}
	metrics.Read(samples)
	return fmt.Sprint(usage, usageErr, stat, statErr, samples[0].Value.Uint64(), samples[1].Value.Float64Histogram().Counts)
}
