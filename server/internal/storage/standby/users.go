package standby

import (
	"context"
	"errors"
	"regexp"
	"slices"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A standby cluster copies the source's ACL users from each restore point before its shards advance to it. If that
// fails, the data is still replicated, and larder cluster status and promote print a warning.

var errNoUsers = errors.New("the source has an earlier release, which does not store them: upgrade it")

// usersOpForRestorePoint is usersOp for the users that a restore point holds. It fails with errNoUsers if the source
// did not store any.
func (s *Service) usersOpForRestorePoint(follower *backup.Follower, point *backup.RestorePoint) (*metadata.FollowUsers, error) {
	if !point.HasUsers() {
		return nil, errNoUsers
	}
	lines, err := follower.Location.UsersOf(point)
	if err != nil {
		return nil, err
	}
	return s.usersOp(lines)
}

// usersOp returns the operation that gives the standby the source's users, in the form of metadata.Users.Lines, or nil
// if it already has them. It tries the operation on the local metadata, and fails if it would be refused.
func (s *Service) usersOp(lines [][]byte) (*metadata.FollowUsers, error) {
	d := s.node.View().Metadata
	o := &metadata.FollowUsers{Users: UsersToFollow(lines, s.config.Load(), d.Users)}
	next, err := o.Apply(*d)
	if err != nil || next.Users == d.Users {
		return nil, err
	}
	return o, nil
}

// UsersToFollow returns the source's users that a standby copies. That is all, except that a standby with a password of its own keeps
// it if the source's default user has only passwords, as from requirepass. own has the standby's users, and may be nil.
func UsersToFollow(lines [][]byte, v *config.Values, own *metadata.Users) [][]byte {
	ownsDefault := slices.ContainsFunc(own.Lines(), hasOnlyPasswords) && !slices.Contains(own.Followed, "default")
	if v.RequirePass == "" && !ownsDefault {
		return lines
	}
	return slices.DeleteFunc(slices.Clone(lines), hasOnlyPasswords)
}

// passwordsOnly matches the line of a default user with all permissions and at least one password.
var passwordsOnly = regexp.MustCompile(`^default on( sanitize-payload)?( #\w+)+ ~\* &\* \+@all( #\w+)?$`)

func hasOnlyPasswords(line []byte) bool { return passwordsOnly.Match(line) }

// applyUsers takes both results of usersOp or usersOpForRestorePoint. It records problem for the status report (nil
// clears it), and commits o to the cluster metadata unless o is nil. It returns only the error of that commit, never
// problem.
func (s *Service) applyUsers(ctx context.Context, o *metadata.FollowUsers, problem error) error {
	s.setUsersProblem(problem)
	if o == nil {
		return nil
	}
	_, err := s.node.Meta().Do(ctx, o)
	return err
}

// setUsersProblem records why the source's users cannot be copied. nil clears the problem.
func (s *Service) setUsersProblem(problem error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.usersProblem = ""
	if problem != nil {
		s.mu.usersProblem = "ACL users do not follow the source: " + background.OneLine(problem.Error())
	}
}
