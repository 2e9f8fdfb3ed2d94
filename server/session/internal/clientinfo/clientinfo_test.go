package clientinfo

import (
	"strings"
	"testing"
	"time"
)

func TestLineOfAnIdleClient(t *testing.T) {
	d := Description{ID: 7, Addr: "a:1", LocalAddr: "b:2", FD: 9, User: "default", Age: 2500 * time.Millisecond, Reading: true, Memory: Memory{Session: 100}}
	const want = "id=7 addr=a:1 laddr=b:2 fd=9 name= age=2 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 " +
		"rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=100 events=r cmd=NULL user=default redir=-1 resp=2 lib-name= lib-ver= tot-net-in=0 tot-net-out=0 tot-cmds=0\n"
	if got := string(d.Append(nil)); got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestLineOfABusyClient(t *testing.T) {
	d := Description{
		Flags: Flags{InTransaction: true, Tracking: true, Unix: true, ImportSource: true}, Queued: 2, RESP3: true, Forwarded: true, Writing: true,
		Memory: Memory{1, 2, 4, 8, 16, 32}, LastCommand: "get",
	}
	line := string(d.Append(nil))
	for field := range strings.FieldsSeq("flags=xtUI multi=2 redir=0 resp=3 events=w cmd=get qbuf=2 argv-mem=4 multi-mem=8 omem=32 tot-mem=63") {
		if !strings.Contains(line, " "+field+" ") {
			t.Errorf("%q lacks %s", line, field)
		}
	}
	if !strings.HasSuffix(line, " forwarded=1\n") {
		t.Errorf("%q does not end with forwarded=1", line)
	}
}
