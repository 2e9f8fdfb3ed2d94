package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

func TestParseIntroduction(t *testing.T) {
	want := introduction{addr: "10.0.0.1:5", name: "worker", db: 7, resp3: true, noTouch: true}
	for _, line := range []string{
		"LARDER.CLIENT,10.0.0.1:5,worker,7,1,1", // the format of the first release
		"LARDER.CLIENT,addr,10.0.0.1:5,name,worker,db,7,resp3,1,no-touch,1",
		"LARDER.CLIENT,of-a-later-release,x,no-touch,1,resp3,1,db,7,name,worker,addr,10.0.0.1:5",
		strings.Join(text(want.encode()), ","),
	} {
		if got, ok := parseIntroduction(servertest.Args(strings.Split(line, ",")...)); !ok || got != want {
			t.Errorf("%s: got %+v, %t, want %+v", line, got, ok, want)
		}
	}
	if got, ok := parseIntroduction(servertest.Args("LARDER.CLIENT")); !ok || got != (introduction{}) {
		t.Errorf("no arguments: got %+v, %t, want an empty introduction", got, ok)
	}
	for _, line := range []string{
		"LARDER.CLIENT,addr", "LARDER.CLIENT,addr,x,db", "LARDER.CLIENT,db,-1", "LARDER.CLIENT,db,x", "LARDER.CLIENT,db,1000000",
		"LARDER.CLIENT,10.0.0.1:5,worker,-7,1,1",
	} {
		if got, ok := parseIntroduction(servertest.Args(strings.Split(line, ",")...)); ok {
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
