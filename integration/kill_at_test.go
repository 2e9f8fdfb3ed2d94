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

	"github.com/larder-db/larder/internal/test/long"
)

// changesFiles says whether a thread is about to do something that may change a file.
func changesFiles(r *syscall.PtraceRegs) bool {
	if int64(r.Rax) != -int64(syscall.ENOSYS) { // it is at the end of the call
		return false
	}
	switch r.Orig_rax {
	case syscall.SYS_OPENAT:
		return r.Rdx&syscall.O_CREAT != 0
	case syscall.SYS_WRITE:
		return r.Rdi > 2
	case syscall.SYS_PWRITE64, syscall.SYS_FSYNC, syscall.SYS_FDATASYNC, syscall.SYS_FTRUNCATE, syscall.SYS_FALLOCATE, syscall.SYS_MKDIRAT,
		syscall.SYS_RENAME, syscall.SYS_RENAMEAT, renameat2, syscall.SYS_UNLINK, syscall.SYS_UNLINKAT, syscall.SYS_LINKAT:
		return true
	}
	return false
}

const (
	renameat2   = 316
	traceThread = syscall.PTRACE_O_TRACECLONE | syscall.PTRACE_O_TRACESYSGOOD | 1<<20 // and the process ends with its tracer
	systemCall  = syscall.SIGTRAP | 0x80                                              // how a thread stops at one
	allThreads  = 1 << 30                                                             // __WALL
)

// killAt runs a command and kills it just before it changes a file for the k-th time; 0: never. It returns how often it was about to, and
// what the command said.
func killAt(t *testing.T, k int, program string, args ...string) (times int, said string) {
	t.Helper()
	runtime.LockOSThread() // one thread traces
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
		t.Skip("no process can be traced here: ", err)
	}
	pid := cmd.Process.Pid
	begun := false
	for {
		var status syscall.WaitStatus
		thread, err := syscall.Wait4(-pid, &status, allThreads, nil) // the group has this process alone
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
		case !begun: // at its first instruction
			begun = true
			if err := syscall.PtraceSetOptions(pid, traceThread); err != nil {
				t.Fatal(err)
			}
		case sig == systemCall:
			var r syscall.PtraceRegs
			if syscall.PtraceGetRegs(thread, &r) == nil && changesFiles(&r) {
				if times++; times == k {
					_ = syscall.Kill(pid, syscall.SIGKILL)
				}
			}
		case sig != syscall.SIGTRAP && sig != syscall.SIGSTOP: // those are of the tracing
			deliver = int(sig)
		}
		_ = syscall.PtraceSyscall(thread, deliver) // it may have been killed
	}
	_ = cmd.Process.Release()
	text, err := os.ReadFile(output.Name())
	if err != nil {
		t.Fatal(err)
	}
	return times, string(text)
}

// TestRestoreKilledAnywhere kills a restore before it changes a file, for some of these moments, or with LARDER_EVERY=1 for each. No server
// starts with a part of the data, and a second restore goes on.
func TestRestoreKilledAnywhere(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	const keys = 300
	place := t.TempDir()
	source := startMembers(t, 1, "--cluster-enabled", "yes", "--shards", "2")[0]
	c := clientOf(t, source)
	for i := range keys {
		if err := c.Set(context.Background(), fmt.Sprint("key:", i), i, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	larderSays(t, "backup", "now", "--addr", source.addr(), "--to", place)
	source.kill()
	whole := func(s *server) {
		t.Helper()
		c := clientOf(t, s)
		for i := range keys {
			if got, err := c.Get(context.Background(), fmt.Sprint("key:", i)).Int(); got != i || err != nil {
				t.Fatalf("key:%d is %d: %v", i, got, err)
			}
		}
		s.kill()
	}
	folder := func() *server { return newMember(t, nil, "--cluster-enabled", "yes") }
	s := folder()
	all, said := killAt(t, 0, larderProgram, "restore", place, "--dir", s.dir)
	if all < 50 || !strings.Contains(said, "Restored in") {
		t.Fatalf("%d changes of files:\n%s", all, said)
	}
	s.start()
	whole(s)
	step := max(fromEnvironment(t, "LARDER_EVERY", all/6), 1)
	for k := 1 + rand.IntN(step); k <= all; k += step {
		s := folder()
		killAt(t, k, larderProgram, "restore", place, "--dir", s.dir)
		t.Log("killed before change ", k, " of ", all)
		identity, err := os.ReadFile(filepath.Join(s.dir, "node.json"))
		ended := err == nil && !strings.Contains(string(identity), "restoring") && !strings.Contains(string(identity), "recovering")
		if err == nil && !ended {
			s.refused()
		}
		if !ended {
			larderSays(t, "restore", place, "--dir", s.dir)
		}
		s.start()
		whole(s)
	}
}
