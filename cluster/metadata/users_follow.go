package metadata

import "slices"

// A standby cluster has the users of its source, and may have users of its own with other names. Users.Followed
// distinguishes them.

// Lines returns the line of each user. u may be nil.
func (u *Users) Lines() (lines [][]byte) {
	if u == nil {
		return nil
	}
	for _, user := range u.List {
		lines = append(lines, user.Line)
	}
	return lines
}

// FollowUsers is the Op that gives a standby cluster the current users of its source. They replace the standby's own users of the same names.
type FollowUsers struct {
	Users [][]byte `json:"users"`
}

// Apply implements Op.
func (o FollowUsers) Apply(d Cluster) (Cluster, error) {
	if d.Source == "" || d.Promoted != nil {
		return d, ErrNoStandby
	}
	if d.Users == nil && len(o.Users) == 0 {
		return d, nil
	}
	next := Users{Version: 1}
	for _, line := range o.Users {
		next.Followed = append(next.Followed, followedName(userName(line)))
	}
	slices.Sort(next.Followed)
	if d.Users != nil {
		next.Version, next.FromFiles = d.Users.Version+1, d.Users.FromFiles
		next.List = slices.DeleteFunc(slices.Clone(d.Users.List), func(u User) bool {
			return d.Users.isFollowed(userName(u.Line)) || next.isFollowed(userName(u.Line))
		})
	}
	return d.replaceUsers(next, o.Users)
}

// followedName returns a name in the form of Users.Followed, which survives the encoding as JSON.
func followedName(name string) string { return string([]rune(name)) }

// isFollowed reports whether the named user was copied from the source.
func (u *Users) isFollowed(name string) bool {
	_, found := slices.BinarySearch(u.Followed, followedName(name))
	return found
}

// checkNotFollowed refuses a change to a user that was copied from the source, since the next restore point would undo
// it.
func (o ChangeUsers) checkNotFollowed(u *Users) error {
	names := slices.Clone(o.Remove)
	for _, line := range slices.Concat(o.RemoveBinary, o.Set) {
		names = append(names, userName(line))
	}
	if i := slices.IndexFunc(names, u.isFollowed); i >= 0 {
		return Refuse("user %.100q follows the source of this standby cluster: change it there", names[i])
	}
	return nil
}

// withoutFollowed returns the users with none marked as copied from a source. u may be nil.
func withoutFollowed(u *Users) *Users {
	if u == nil || u.Followed == nil {
		return u
	}
	own := *u
	own.Followed = nil
	return &own
}

// WithUsers returns d with exactly the given users.
func (d Cluster) WithUsers(lines [][]byte) (Cluster, error) {
	next := Users{Version: 1}
	if d.Users != nil {
		next.Version, next.FromFiles = d.Users.Version+1, d.Users.FromFiles
	} else if len(lines) == 0 {
		return d, nil
	}
	return d.replaceUsers(next, lines)
}
