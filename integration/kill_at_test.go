//go:build linux && amd64

package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// changesFiles reports whether a thread is entering a system call that may modify a file.
func changesFiles(r *syscall.PtraceRegs) bool {
	if int64(r.Rax) != -int64(syscall.ENOSYS) { // the thread is leaving the call
		return false
	}
	switch r.Orig_rax {
	case syscall.SYS_OPENAT:
		return r.Rdx&syscall.O_CREAT != 0
	case syscall.SYS_WRITE:
		return r.Rdi > 2
	case syscall.SYS_PWRITE64, syscall.SYS_FSYNC, syscall.SYS_FDATASYNC, syscall.SYS_FTRUNCATE, syscall.SYS_FALLOCATE, syscall.SYS_MKDIRAT,
		syscall.SYS_RENAME, syscall.SYS_RENAMEAT, renameat2, syscall.SYS_UNLINK, syscall.SYS_UNLINKAT, syscall.SYS_LINKAT,
		syscall.SYS_IO_SUBMIT:
		return true
	}
	return false
}

const (
	renameat2   = 316
	traceThread = syscall.PTRACE_O_TRACECLONE | syscall.PTRACE_O_TRACESYSGOOD | 1<<20 // 1<<20 is PTRACE_O_EXITKILL
	systemCall  = syscall.SIGTRAP | 0x80                                              // the signal of a system call stop
	allThreads  = 1 << 30                                                             // __WALL
)

// killAt runs a command, and kills it just before its k-th file modification, or never if k is 0. It returns the number of attempted
// modifications, and the command's output.
func killAt(t *testing.T, k int, program string, args ...string) (count int, out string) {
	t.Helper()
	runtime.LockOSThread() // ptrace calls must come from one thread
	defer runtime.UnlockOSThread()
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Ptrace: true, Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Skipf("cannot trace processes: %v", err)
	}
	pid := cmd.Process.Pid
	started := false
	for {
		var status syscall.WaitStatus
		thread, err := syscall.Wait4(-pid, &status, allThreads, nil) // the group contains only this process
		if err == syscall.EINTR {
			continue
		}
		if err != nil || thread == pid && (status.Exited() || status.Signaled()) {
			break
		}
		if !status.Stopped() {
			continue
		}
		deliver := 0
		switch sig := status.StopSignal(); {
		case !started: // the stop at the first instruction
			started = true
			if err := syscall.PtraceSetOptions(pid, traceThread); err != nil {
				t.Fatal(err)
			}
		case sig == systemCall:
			var r syscall.PtraceRegs
			if syscall.PtraceGetRegs(thread, &r) == nil && changesFiles(&r) {
				if count++; count == k {
					_ = syscall.Kill(pid, syscall.SIGKILL)
				}
			}
		case sig != syscall.SIGTRAP && sig != syscall.SIGSTOP: // these two signals are caused by tracing
			deliver = int(sig)
		}
		_ = syscall.PtraceSyscall(thread, deliver) // the thread may have been killed
	}
	_ = cmd.Process.Release()
	text, err := os.ReadFile(output.Name())
	if err != nil {
		t.Fatal(err)
	}
	return count, string(text)
}

// Kills a restore before a sample of its file modifications, or before each with LARDER_EVERY=1. A server must not start on partial data,
// and a second restore must succeed.
func TestRestoreKilledAtAnyWrite(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	const keys = 300
	location := t.TempDir()
	source := startMembers(t, 1, "--cluster-enabled", "yes", "--shards", "2")[0]
	c := newClient(t, source)
	for i := range keys {
		if err := c.Set(context.Background(), fmt.Sprint("key:", i), i, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	mustRunLarder(t, "backup", "now", "--addr", source.Addr(), "--to", location)
	source.Kill()
	checkData := func(s *nodes.Server) {
		t.Helper()
		c := newClient(t, s)
		for i := range keys {
			if got, err := c.Get(context.Background(), fmt.Sprint("key:", i)).Int(); got != i || err != nil {
				t.Fatalf("key:%d is %d (%v), want %d", i, got, err, i)
			}
		}
		s.Kill()
	}
	newTarget := func() *nodes.Server { return newMember(t, nil, "--cluster-enabled", "yes") }
	s := newTarget()
	total, out := killAt(t, 0, larderProgram, "restore", location, "--dir", s.Dir)
	if total < 50 || !strings.Contains(out, "Restored in") {
		t.Fatalf("the restore made %d file modifications, want at least 50 and success:\n%s", total, out)
	}
	s.Start()
	checkData(s)
	step := max(envInt(t, "LARDER_EVERY", total/6), 1)
	for k := 1 + rand.IntN(step); k <= total; k += step {
		s := newTarget()
		killAt(t, k, larderProgram, "restore", location, "--dir", s.Dir)
		t.Log("killed before change ", k, " of ", total)
		identity, err := os.ReadFile(filepath.Join(s.Dir, "node.json"))
		finished := err == nil && !strings.Contains(string(identity), "restoring") && !strings.Contains(string(identity), "recovering")
		if err == nil && !finished {
			s.WantRefusal()
		}
		if !finished {
			mustRunLarder(t, "restore", location, "--dir", s.Dir)
		}
		s.Start()
		checkData(s)
	}
}
