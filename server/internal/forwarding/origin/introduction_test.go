package origin

import (
	"strings"
	"testing"
	"time"
)

func TestParseIntroduction(t *testing.T) {
	want := Introduction{Addr: "10.0.0.1:5", Name: "worker", DB: 7, RESP3: true, NoTouch: true}
	for _, line := range []string{
		"LARDER.CLIENT,10.0.0.1:5,worker,7,1,1", // the short form of 0.14.0
		"LARDER.CLIENT,addr,10.0.0.1:5,name,worker,db,7,resp3,1,no-touch,1",
		"LARDER.CLIENT,of-a-later-release,x,no-touch,1,resp3,1,db,7,name,worker,addr,10.0.0.1:5",
		strings.Join(text(want.Encode()), ","),
	} {
		if got, ok := ParseIntroduction(words(strings.Split(line, ",")...)); !ok || got != want {
			t.Errorf("%s: got %+v, %t, want %+v", line, got, ok, want)
		}
	}
	if got, ok := ParseIntroduction(words("LARDER.CLIENT")); !ok || got != (Introduction{}) {
		t.Errorf("no arguments: got %+v, %t, want an empty introduction", got, ok)
	}
	for _, line := range []string{
		"LARDER.CLIENT,addr", "LARDER.CLIENT,addr,x,db", "LARDER.CLIENT,db,-1", "LARDER.CLIENT,db,x", "LARDER.CLIENT,db,1000000",
		"LARDER.CLIENT,10.0.0.1:5,worker,-7,1,1",
	} {
		if got, ok := ParseIntroduction(words(strings.Split(line, ",")...)); ok {
			t.Errorf("%s was parsed as %+v, want an error", line, got)
		}
	}
}

func text(args [][]byte) (list []string) {
	for _, a := range args {
		list = append(list, string(a))
	}
	return list
}

func words(list ...string) (args [][]byte) {
	for _, word := range list {
		args = append(args, []byte(word))
	}
	return args
}

// Nodes of the previous release send and expect these names.
func TestIntroductionKeepsItsFormat(t *testing.T) {
	x := Introduction{
		Addr: "a", Name: "n", DB: 1, User: "u", Limits: "l", Importer: true, Worker: true, Shard: 2,
		LocalAddr: "b", Age: time.Second, Role: Subscriber,
	}
	const want = "LARDER.CLIENT addr a name n db 1 resp3 0 no-touch 0 worker 1 shard 2 laddr b age 1000 role P user u limits l importer 1"
	if got := strings.Join(text(x.Encode()), " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, ok := ParseIntroduction(x.Encode()); !ok || got != x {
		t.Errorf("parsed as %+v, %t, want %+v", got, ok, x)
	}
}
