package node

import (
	"context"
	"errors"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
)

// A standby cluster takes the users of its source from each mark, before its shards advance to that mark. If that is not possible, the data follows
// all the same, and larder cluster status and promote print a warning.

var errNoUsers = errors.New("the source has an earlier release, which does not store them: upgrade it")

// usersChange returns the Op that gives the standby the users of a mark, or nil if it has them.
func (n *Node) usersChange(follower *backup.Follower, mark *backup.Mark) (*cluster.FollowUsers, error) {
	if !mark.HasUsers() {
		return nil, errNoUsers
	}
	lines, err := follower.Place.UsersOf(mark)
	if err != nil {
		return nil, err
	}
	return n.changeToUsers(lines)
}

// changeToUsers returns the Op that gives the standby these users of its source, or nil if it has them.
func (n *Node) changeToUsers(lines [][]byte) (*cluster.FollowUsers, error) {
	d, o := n.Member.View().Document, &cluster.FollowUsers{Users: lines}
	next, err := o.Apply(*d)
	if err != nil || next.Users == d.Users {
		return nil, err
	}
	return o, nil
}

// applyUsers applies a result of usersChange or changeToUsers. It fails only if another attempt may succeed.
func (n *Node) applyUsers(ctx context.Context, o *cluster.FollowUsers, problem error) error {
	n.standby.noteUsers(problem)
	if o == nil {
		return nil
	}
	_, err := n.Member.Meta.Load().Do(ctx, o)
	return err
}

// noteUsers records why the users do not follow the source; nil means that they do.
func (s *standby) noteUsers(problem error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.usersProblem = ""
	if problem != nil {
		s.mu.usersProblem = "ACL users do not follow the source: " + oneLine(problem.Error())
	}
}
