//go:build replay

package replay

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Available reports whether this binary can replay.
const Available = true

const maxTracedTurns = 4 << 20

// Active reports whether this process replays.
func Active() bool { return runtime.Replay.On }

// Start hides the machine from the process, and applies the options. Call it before the bubble starts.
func Start(o Options) error {
	workDir, err := os.Readlink(WorkDir)
	if err != nil {
		return err
	}
	useHugePages()
	runtime.Replay.Shuffle = uint64(o.ShuffleOneIn)
	if o.Trace {
		runtime.Replay.Trace = make([]runtime.ReplayTurn, maxTracedTurns)
	}
	if o.YieldOneIn > 0 {
		sync.BeforeLock = func() {
			if rand.IntN(o.YieldOneIn) == 0 {
				runtime.Gosched()
			}
		}
	}
	for _, call := range []int{syscall.SYS_GETRUSAGE, syscall.SYS_CLOCK_GETTIME, syscall.SYS_UNAME, syscall.SYS_SYSINFO,
		syscall.SYS_PRLIMIT64, syscall.SYS_GETRLIMIT, syscall.SYS_STATFS, syscall.SYS_FSTATFS, syscall.SYS_ADJTIMEX} {
		syscall.Replay.Disabled[call] = true
	}
	syscall.Replay.BeforeOpen = func(name string, _ int) error {
		if (strings.HasPrefix(name, "/proc/") || strings.HasPrefix(name, "/sys/")) && !strings.HasPrefix(name, WorkDir) && !strings.HasPrefix(WorkDir, name) {
			return syscall.ENOENT
		}
		return nil
	}
	syscall.Replay.Sync = func(fd int) error {
		name, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
		if rest, ok := strings.CutPrefix(name, workDir+"/"); ok {
			return o.Sync(WorkDir + "/" + rest)
		}
		return err
	}
	return nil
}

// useHugePages asks for huge pages in the part of the heap that is allocated next. That saves page faults and TLB misses.
func useHugePages() {
	_ = syscall.Madvise(make([]byte, 512<<20), syscall.MADV_HUGEPAGE) // the kernel may lack them
	runtime.GC()
}

// ScheduleHash returns a hash of all turns: their goroutines, their times, and the random numbers drawn.
func ScheduleHash() uint64 { return runtime.Replay.Hash }

// WriteTrace writes a line for each recorded turn, with the calls in which its goroutine resumed.
func WriteTrace(to io.Writer) error {
	w, calls := bufio.NewWriter(to), map[uintptr]string{}
	for _, t := range runtime.Replay.Trace[:min(int(runtime.Replay.Turns), len(runtime.Replay.Trace))] {
		fmt.Fprintf(w, "%s g%d %04x", time.Unix(0, t.Time).Format("15:04:05.000000"), t.Goroutine, uint16(t.Rand))
		for _, pc := range t.Stack {
			call, known := calls[pc]
			if !known {
				if f := runtime.FuncForPC(pc - 1); f != nil && !strings.HasPrefix(f.Name(), "runtime.") {
					file, line := f.FileLine(pc - 1)
					call = fmt.Sprintf(" %s:%d", path.Base(file), line)
				}
				calls[pc] = call
			}
			_, _ = w.WriteString(call) // Flush returns the error
		}
		fmt.Fprintln(w)
	}
	return w.Flush()
}
