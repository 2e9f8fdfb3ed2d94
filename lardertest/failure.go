package lardertest

import (
	"bytes"
	"fmt"
	"runtime"

	"github.com/larder-db/larder/internal/lock"
)

// reporter is the part of testing.TB that reports failures.
type reporter interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// panicReporter reports the failures of a cluster that belongs to no test.
type panicReporter struct{}

func (panicReporter) Helper()                             {}
func (r panicReporter) Errorf(format string, args ...any) { r.Fatalf(format, args...) }
func (panicReporter) Fatalf(format string, args ...any)   { panic(fmt.Sprintf(format, args...)) }

// check fails the test if err is not nil.
func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("lardertest: %v", err)
	}
}

// checkReply is check for Do. Only the goroutine of a test may stop it, so a failure in a subtest or another goroutine
// marks the test as failed, and returns.
func (c *Cluster) checkReply(reply any, err error) any {
	c.t.Helper()
	if err != nil && goroutineID() != c.starter {
		c.t.Errorf("lardertest: %v", err)
		return nil
	}
	c.check(err)
	return reply
}

// goroutineID returns the calling goroutine's number, from the first line of its stack trace: "goroutine 7 [running]:".
func goroutineID() string {
	var trace [64]byte
	id, _, _ := bytes.Cut(trace[:runtime.Stack(trace[:], false)], []byte(" ["))
	return string(id)
}

// checkOpen fails the test if a method is called after Close.
func (c *Cluster) checkOpen(method string) {
	c.t.Helper()
	if !c.closed.Load() {
		return
	}
	message := "lardertest: " + method + " was called after the server was closed, by Close or by the cleanup of the test that started it"
	defer func() {
		if recover() != nil { // a test that has completed panics without the message
			panic(message)
		}
	}()
	c.t.Fatalf("%s", message)
}

// maxLogBytes limits the part of a node's log that is kept.
const maxLogBytes = 256 << 10

// logBuffer keeps the end of a node's log.
type logBuffer struct {
	mu   lock.Leaf
	text []byte
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.text = append(b.text, line...); len(b.text) > maxLogBytes {
		_, newer, _ := bytes.Cut(b.text[len(b.text)-maxLogBytes/2:], []byte("\n"))
		b.text = append([]byte("(older lines are omitted)\n"), newer...)
	}
	return len(line), nil
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.text)
}

// lastError returns the last line that reports an error.
func (b *logBuffer) lastError() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	line, _, _ := bytes.Cut(b.text[max(bytes.LastIndex(b.text, []byte("level=ERROR")), 0):], []byte("\n"))
	return string(line)
}
