package session

import (
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestStepsOfWritersTakeOnePacket sends steps whose first replies are known before the commit.
func TestStepsOfWritersTakeOnePacket(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		commands string
		replies  []string
	}{
		{"MULTI\nINCR n\nEXPIRE n 60\nEXEC", []string{"+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:1\r\n:1\r\n"}},
		{"SADD queues default\nLPUSH queue job", []string{":0\r\n", ":1\r\n"}},
	} {
		ts := start(t, "io-threads 1")
		client, sh := ts.dial(), ts.host.Node.Sole()
		client.Must("SADD queues default", ":1\r\n")
		client.Must("SADD queues default", ":0\r\n")
		sentBytes := func() (n uint64) {
			onLoop(ts, func(s *session) { _, n = s.conn.Traffic() })
			return n
		}
		before := sentBytes()
		holdBatches(sh)
		client.Send(servertest.Pipeline(c.commands))
		servertest.Eventually(t, "the write is in a batch", func() (isInFlight bool) {
			onLoop(ts, func(s *session) { isInFlight = s.unfinished() > 0 })
			return isInFlight
		})
		if sent := sentBytes() - before; sent != 0 {
			t.Errorf("%q: %d bytes were sent before the commit", c.commands, sent)
		}
		releaseBatches(sh)
		ts.onLoop(func() {})
		for _, reply := range c.replies {
			client.Want(reply)
		}
	}
}

func TestQueuedCommandsAreAnsweredWithoutExec(t *testing.T) {
	t.Parallel()
	client := start(t).dial()
	client.Send(servertest.Pipeline("MULTI\nINCR n") + "*1\r\n$4\r\nEX")
	client.Want("+OK\r\n")
	client.Want("+QUEUED\r\n")
	client.Send("EC\r\n" + servertest.Pipeline("MULTI\nDISCARD\nBLPOP missing 0"))
	client.Want("*1\r\n:1\r\n")
	client.Want("+OK\r\n")
	client.Want("+OK\r\n")
}

func TestUnchangedWriteIsAnsweredBeforeABlockedPop(t *testing.T) {
	t.Parallel()
	client := start(t).dial()
	client.Send(servertest.Pipeline("SREM set member\nBLPOP missing 0"))
	client.Want(":0\r\n")
}
