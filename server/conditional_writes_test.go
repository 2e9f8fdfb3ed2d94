package server

import (
	"strings"
	"testing"
)

// conditionalWritesScript has commands and their expected replies. "1:" selects a second connection, "=>" starts the reply, and a space
// in it stands for a line break.
const conditionalWritesScript = `
SET k 1 IFEQ 1 => $-1
SET k 1 IFNE 1 => +OK
set k 2 ifeq 1 get => $1 1
MULTI => +OK
SET k 3 IFEQ 2 => +QUEUED
SET k 4 IFEQ 2 => +QUEUED
DELEX k IFEQ 9 => +QUEUED
INCREX k UBOUND 3 => +QUEUED
DIGEST nosuch => +QUEUED
EXEC => *5 +OK $-1 :0 *2 :3 :0 $-1
WATCH k => +OK
1: SET k 4 IFEQ 2 => $-1
1: DELIFEQ k 2 => :0
1: INCREX k UBOUND 3 => *2 :3 :0
MULTI => +OK
PING => +QUEUED
EXEC => *1 +PONG
WATCH k => +OK
1: SET k 3 IFEQ 3 => +OK
MULTI => +OK
PING => +QUEUED
EXEC => *-1
EVAL return{redis.call('SET',KEYS[1],'5','IFEQ','3'),redis.call('INCREX',KEYS[1],'BYFLOAT','0.5')} 1 k => *2 +OK *2 $3 5.5 $3 0.5
EVAL return{redis.call('DELEX',KEYS[1],'IFNE','5.5'),redis.call('DELIFEQ',KEYS[1],'5.5')} 1 k => *2 :0 :1
MSETEX 2 a 1 b 2 EX 100 => :1
COMMAND GETKEYS MSETEX 2 a 1 b 2 EX 100 => *2 $1 a $1 b
COMMAND GETKEYS SET k v IFEQ w => *1 $1 k
HELLO 3 => ...
INCREX a BYFLOAT 0.1 => *2 ,1.1 ,0.1
SET k v IFEQ w => _
`

// TestConditionalWriteCommands checks that SET IFEQ, DELEX, DELIFEQ, INCREX and MSETEX, which Redis 7.0 lacks, work alone, in
// transactions and in scripts. A write whose condition fails does not abort a WATCH.
func TestConditionalWriteCommands(t *testing.T) {
	t.Parallel()
	server := start(t)
	clients := []interface{ Do(args ...string) string }{server.dial(), server.dial()}
	for l := range strings.Lines(strings.TrimSpace(conditionalWritesScript)) {
		request, want, _ := strings.Cut(strings.TrimSpace(l), " => ")
		request, other := strings.CutPrefix(request, "1: ")
		c := clients[0]
		if other {
			c = clients[1]
		}
		want = strings.ReplaceAll(want, " ", "\r\n") + "\r\n"
		if got := c.Do(strings.Fields(request)...); got != want && want != "...\r\n" {
			t.Errorf("%s: %q, want %q", request, got, want)
		}
	}
}
