package nodes

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/spawn"
)

// Timeout ends every wait for a process. It is long because test machines can be slow; no test depends on how long a wait takes.
const Timeout = 60 * time.Second

// Process is one run of a program. Its methods are safe for concurrent use.
type Process struct {
	Cmd *exec.Cmd

	logPath  string
	logStart int64 // the offset of the process's output in the log, which the runs of a server share
	exited   chan struct{}

	// Valid once exited is closed.
	logEnd int64
	err    error
}

// StartProcess starts a command, and kills it when the test ends. If the test has failed, it logs the command's output.
func StartProcess(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := startProcess(cmd, filepath.Join(t.TempDir(), "output.log"), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cleanUp(t, []*Process{p}) })
	return p
}

// startProcess starts a command that appends its output to a file. See spawn.StartWithin for within.
func startProcess(cmd *exec.Cmd, logPath string, within func(start func() error) error) (*Process, error) {
	log, err := os.OpenFile(logPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p := &Process{Cmd: cmd, logPath: logPath, logStart: fileSize(logPath), exited: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = log, log
	if err := spawn.StartWithin(cmd, within); err != nil {
		return nil, err
	}
	go func() {
		p.err = cmd.Wait()
		p.logEnd = fileSize(logPath)
		close(p.exited)
	}()
	return p, nil
}

// fileSize returns 0 for a file that does not exist.
func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// readRange returns a part of a log. If that fails, the result is the error's text.
func readRange(path string, start, end int64) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	var text strings.Builder
	if _, err := io.Copy(&text, io.NewSectionReader(f, start, end-start)); err != nil {
		return err.Error()
	}
	return text.String()
}

// readTail returns the last maxBytes of a log.
func readTail(path string, maxBytes int64) string {
	size := fileSize(path)
	return readRange(path, max(0, size-maxBytes), size)
}

// Output returns the standard output and standard error that the process has written so far.
func (p *Process) Output() string {
	if p.HasExited() {
		return readRange(p.logPath, p.logStart, p.logEnd)
	}
	return readRange(p.logPath, p.logStart, fileSize(p.logPath))
}

// AwaitOutput waits until the process has printed text.
func (p *Process) AwaitOutput(t testing.TB, text string) {
	t.Helper()
	p.AwaitOutputWhile(t, text, func() { time.Sleep(pollInterval) })
}

// AwaitOutputWhile is like AwaitOutput, but calls work between two checks instead of sleeping.
func (p *Process) AwaitOutputWhile(t testing.TB, text string, work func()) {
	t.Helper()
	for deadline := time.Now().Add(Timeout); ; work() {
		exited, out := p.HasExited(), p.Output()
		switch {
		case strings.Contains(out, text):
			return
		case exited:
			t.Fatalf("the process exited with %v before printing %q:\n%s", p.err, text, out)
		case time.Now().After(deadline):
			t.Fatalf("timed out waiting for the process to print %q:\n%s", text, out)
		}
	}
}

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// HasExited reports whether the process has exited.
func (p *Process) HasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Err returns the result of exec.Cmd.Wait, or nil while the process is running.
func (p *Process) Err() error {
	if !p.HasExited() {
		return nil
	}
	return p.err
}

// exitsWithin waits for the process to exit, and reports whether it did before the timeout.
func (p *Process) exitsWithin(timeout time.Duration) bool {
	select {
	case <-p.exited:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Wait waits for the process to exit, and returns Err. It fails the test on a timeout.
func (p *Process) Wait(t testing.TB) error {
	t.Helper()
	if !p.exitsWithin(Timeout) {
		t.Fatalf("%s did not exit within %v", p.Cmd, Timeout)
	}
	return p.err
}

// Signal sends a signal. It fails the test if the process has exited.
func (p *Process) Signal(t testing.TB, signal syscall.Signal) {
	t.Helper()
	if err := p.Cmd.Process.Signal(signal); err != nil {
		t.Fatalf("sending %q to %s: %v", signal, p.Cmd, err)
	}
}

// Interrupt sends SIGINT, and returns the exit code.
func (p *Process) Interrupt(t testing.TB) int {
	t.Helper()
	p.Signal(t, syscall.SIGINT)
	_ = p.Wait(t) // the exit code has the result
	return p.Cmd.ProcessState.ExitCode()
}

// Kill sends SIGKILL, and waits for the process to exit.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // it may already have exited
	<-p.exited
}

// stop resumes the process if it is paused, sends a signal, and returns Err. It kills a process that has not exited after the timeout.
func (p *Process) stop(signal syscall.Signal, timeout time.Duration) error {
	_ = p.Cmd.Process.Signal(syscall.SIGCONT) // it may already have exited
	_ = p.Cmd.Process.Signal(signal)
	if !p.exitsWithin(timeout) {
		p.Kill()
		return fmt.Errorf("no exit within %v after the signal %q", timeout, signal)
	}
	return p.err
}

// failureLogBytes is how much of a process's log a failed test prints.
const failureLogBytes = 32 << 10

// cleanUp kills the runs of one program, which share a log, and fails the test if one of them has violated the lock order. If the test
// has failed, it prints the end of the log, and saves the whole log as an artifact, with the goroutine stacks of a running process.
func cleanUp(t testing.TB, runs []*Process) {
	if len(runs) == 0 {
		return
	}
	if last := runs[len(runs)-1]; t.Failed() {
		t.Logf("the output of %s:\n%s", last.Cmd, readTail(last.logPath, failureLogBytes))
		_ = last.stop(syscall.SIGQUIT, Timeout/10) // a Go program prints its stacks, and fails
		artifact := filepath.Join(t.ArtifactDir(), fmt.Sprint(last.Cmd.Process.Pid, ".txt"))
		if err := os.WriteFile(artifact, []byte(readRange(last.logPath, 0, fileSize(last.logPath))), 0o644); err != nil {
			t.Log(err)
		} else {
			t.Logf("the whole output is in %s", artifact)
		}
	}
	for _, p := range runs {
		p.Kill()
		switch p.Cmd.ProcessState.ExitCode() { // checked here, because the test may have expected an exit
		case lock.ExitStatus:
			t.Errorf("%s violated the lock order:\n%s", p.Cmd, p.Output())
		case invariants.ExitStatus:
			t.Errorf("%s violated an invariant:\n%s", p.Cmd, p.Output())
		}
	}
}

// Run runs a command to completion, and returns its combined output. It kills the command after the timeout. It also returns an error
// if the command leaves a child behind that keeps its output open.
func Run(cmd *exec.Cmd, timeout time.Duration) (string, error) {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, timeout
	if err := spawn.Start(cmd); err != nil {
		return "", err
	}
	timer := time.AfterFunc(timeout, func() { _ = cmd.Process.Kill() })
	defer timer.Stop()
	err := cmd.Wait()
	return out.String(), err
}
