package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/integration/nodes"
)

// The server increases the timer slack of some threads, but not of its main thread. It keeps its PID, name and arguments.
func TestMonitorThreadHasHigherTimerSlack(t *testing.T) {
	t.Parallel()
	const relaxed = 1_000_000
	s, inherited := newLarder(t, t.TempDir()), 0
	s.Within = func(start func() error) (err error) {
		if inherited, err = unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil {
			return err
		}
		return start()
	}
	s.Start()
	first, others := timerSlacks(t, s)
	if others[relaxed] == 0 || others[inherited] <= others[relaxed] || first != inherited {
		t.Errorf("the main thread's slack is %d ns, and the other threads' counts by slack are %v; want only a minority relaxed", first, others)
	}
	readProc := func(file string) string {
		out, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.Cmd.Process.Pid, file))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(out))
	}
	if got, want := readProc("comm"), filepath.Base(s.Program); got != want {
		t.Errorf("the process name is %s, want %s", got, want)
	}
	if got, want := readProc("cmdline"), strings.Join(s.Cmd.Args, "\x00")+"\x00"; got != want {
		t.Errorf("the arguments are %q, want %q", got, want)
	}
	s.Kill()
	s.Start()
	if _, others = timerSlacks(t, s); others[relaxed] == 0 {
		t.Errorf("after a restart, the threads' counts by slack are %v, want a relaxed thread", others)
	}
}

// A server that is started with a high timer slack keeps it on all threads.
func TestInheritedTimerSlackIsKept(t *testing.T) {
	t.Parallel()
	const initial = 3_000_000
	s := newLarder(t, t.TempDir())
	s.Within = func(start func() error) error {
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, initial, 0, 0, 0); err != nil {
			return err
		}
		return errors.Join(start(), unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0)) // 0 restores the default
	}
	s.Start()
	if first, others := timerSlacks(t, s); first != initial || len(others) != 1 || others[initial] == 0 {
		t.Errorf("the main thread's slack is %d ns, and the other threads' counts by slack are %v; want %d for all", first, others, initial)
	}
}

// timerSlacks returns the timer slack of the server's main thread in nanoseconds, and the number of other threads with each slack.
func timerSlacks(t *testing.T, s *nodes.Server) (first int, others map[int]int) {
	t.Helper()
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", s.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	others = map[int]int{}
	for _, thread := range threads {
		text, err := os.ReadFile("/proc/" + thread.Name() + "/timerslack_ns")
		if os.IsNotExist(err) || errors.Is(err, unix.ESRCH) { // the thread has exited
			continue
		}
		if os.IsPermission(err) {
			t.Skip("reading another process's timer slack needs CAP_SYS_NICE")
		}
		if err != nil {
			t.Fatal(err)
		}
		slack, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			t.Fatal(err)
		}
		if thread.Name() == strconv.Itoa(s.Cmd.Process.Pid) {
			first = slack
		} else {
			others[slack]++
		}
	}
	return first, others
}
