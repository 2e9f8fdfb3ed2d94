package session

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/internal/test/servertest"
)

func sourceNumber(i int) (hash, source string) {
	source = fmt.Sprintf("return redis.call('GET', 'user:%d')", i)
	return script.Hash([]byte(source)), source
}

func TestFlushFreesCompiledScripts(t *testing.T) {
	script.FlushCompiled()
	compile := func() {
		for i := range 2000 {
			script.KeptProgram(sourceNumber(i))
		}
	}
	size := func() int64 { return script.CacheTables()[0].Bytes }
	heapsize.Check(t, size, compile, script.FlushCompiled, compile, script.FlushCompiled)
	if size() != 0 {
		t.Errorf("%d bytes of compiled scripts remain", size())
	}
}

func TestEndedTransactionsLeaveTheAccount(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	queued := nodeSessions(ts.host.loops).queuedBytes
	for _, test := range []struct{ before, queue, end string }{
		{"PING", "SET k v", "EXEC"},
		{"WATCH k", "SET k v", "EXEC"},
		{"PING", "GET k", "EXEC"},
		{"PING", "UNWATCH", "EXEC"},
		{"PING", "SET k v", "DISCARD"},
		{"PING", "SET k v", ""}, // the client disconnects
	} {
		c := ts.dial()
		for _, line := range []string{test.before, "MULTI", test.queue} {
			c.Do(strings.Fields(line)...)
		}
		if queued() == 0 {
			t.Errorf("%+v: the queued command is not counted", test)
		}
		if test.end == "" {
			c.Close()
		} else {
			c.Do(test.end)
		}
		servertest.Eventually(t, fmt.Sprintf("%+v: the account is empty", test), func() bool { return queued() == 0 })
	}
}
