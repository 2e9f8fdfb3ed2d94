package simulation

import (
	"testing"
	"time"
)

func TestPopBehindTheWaiterOfAFrozenNode(t *testing.T) {
	for _, jobs := range [][]string{{"a"}, {"a", "b", "c"}} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1, "--replace-after", "0")
			leader, follower, _ := r.startSettled()
			conn, err := r.Dial(follower.index)
			check(t, err)
			defer conn.Close()
			_, _ = conn.Do(200*time.Millisecond, []string{"BLPOP", "jobs", "0"}) // it keeps waiting
			defer r.setLinks(LinkState{Cut: true}, r.links(follower.index, r.others(follower), true, true)...)()
			time.Sleep(50 * time.Millisecond)
			_, err = leader.Command(append([]string{"RPUSH", "jobs"}, jobs...)...)
			check(t, err)
			reply, err := leader.Command("BLPOP", "jobs", "0.01")
			if err != nil || len(reply.Elements) != 2 || reply.Elements[1].Text != "a" {
				t.Errorf("with the jobs %q, got %+v and the error %v, want the first job", jobs, reply, err)
			}
		})
	}
}
