package simulation

import (
	"testing"
	"time"
)

func TestUsersAreDeletedThroughAnyNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, _, _ := startReaders(t)
		for _, n := range r.Members {
			admin := n.session(t)
			wantText(t, "a name that is not UTF-8", admin("ACL SETUSER j\xf6rg on", "ACL DELUSER j\xf6rg", "ACL USERS"), "default")
		}
	})
}

func TestLaggingNodeDeletesANewUser(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, follower := startReaders(t)
		onLeader, onFollower := leader.session(t), follower.session(t)
		heal := r.setLinks(LinkState{Cut: true}, r.links(follower.index, r.others(follower), true, true)...)
		time.Sleep(10 * time.Second)
		wantText(t, "SETUSER", onLeader("ACL SETUSER late on"), "OK")
		time.AfterFunc(time.Millisecond, heal)
		wantText(t, "DELUSER", onFollower("ACL DELUSER late"), "1")
		time.Sleep(time.Second)
		wantText(t, "the leader's users", onLeader("ACL USERS"), "default")
	})
}
