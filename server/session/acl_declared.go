package session

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/background"
	"github.com/larder-db/larder/server/internal/datadir"
)

// With aclfile-watch, each node applies its aclfile to the cluster when the file differs from the one that the same node
// applied last. Comparing it with the cluster's users instead would let a node whose file is updated late bring back a
// revoked password, at each poll or restart.

const (
	// aclFilePollInterval is how often the aclfile is read. A text counts once two polls in a row have seen it, because the
	// file may be written in place.
	aclFilePollInterval = 500 * time.Millisecond
	// aclFileApplyTimeout limits one attempt to apply the file.
	aclFileApplyTimeout = 15 * time.Second
)

var errNoDeclaredUsers = errors.New("the file has no users; to remove all others, declare only the default user")

// WatchACLFile applies the aclfile whenever it changes, until ctx ends.
func (h *Host) WatchACLFile(ctx context.Context) {
	var seen, applied string
	for range background.Every(ctx, aclFilePollInterval, nil) {
		text, err := config.ReadText(h.aclFile())
		if err == nil && text != seen {
			seen = text
			continue
		}
		if err == nil && (text != applied || text == "") {
			if err = h.applyACLFile(ctx, text); err == nil {
				applied = text
			}
		}
		if ctx.Err() == nil {
			h.reportACLFile(err)
		}
	}
}

// reportACLFile records why the watched aclfile is not in effect, or that it is if err is nil. It logs each new reason.
func (h *Host) reportACLFile(err error) {
	if err == nil {
		h.Accounts.fileProblem.Store(nil)
		return
	}
	reason := err.Error()
	if previous := h.Accounts.fileProblem.Swap(&reason); previous == nil || *previous != reason {
		h.Log.Warn("cannot apply the aclfile; keeping the current users", "file", h.aclFile(), "error", err)
	}
}

// FileUnusable reports whether the watched aclfile could not be applied.
func (a *Accounts) FileUnusable() bool { return a.fileProblem.Load() != nil }

// applyACLFile replaces the cluster's users with those in text, unless they are the ones that this node applied last. A
// standby keeps the users of its source.
func (h *Host) applyACLFile(ctx context.Context, text string) error {
	declared, err := h.Rules().ReadFile(h.aclFile(), text)
	if err != nil {
		return err
	}
	if len(declared) == 0 {
		return errNoDeclaredUsers
	}
	slices.SortFunc(declared, func(a, b *acl.User) int { return strings.Compare(a.Name, b.Name) })
	dir := h.Config.Load().Dir
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(h.Node.Member.ClusterID()+"\n"+acl.WriteFile(declared))))
	if datadir.AppliedUsers(dir) == digest {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, aclFileApplyTimeout)
	defer cancel()
	latest, err := h.Node.Member.LatestUsers(ctx) // outdated users could equal the file by chance
	if err != nil {
		return err
	}
	err = h.changeUsers(ctx, func(current []*acl.User) ([]*acl.User, error) {
		own := slices.DeleteFunc(slices.Clone(declared), func(u *acl.User) bool { return isFollowed(latest, u.Name) })
		return append(own, slices.DeleteFunc(current, func(u *acl.User) bool { return !isFollowed(latest, u.Name) })...), nil
	})
	if err != nil {
		return err
	}
	h.Log.Info("applied the aclfile to the cluster", "file", h.aclFile(), "users", len(declared))
	if err := datadir.SetAppliedUsers(dir, digest); err != nil {
		h.Log.Warn("cannot record that the aclfile was applied, so the next start applies it again", "error", err)
	}
	return nil
}

// isFollowed reports whether a standby has copied the named user from its source. users may be nil.
func isFollowed(users *cluster.Users, name string) bool {
	return users != nil && slices.Contains(users.Followed, name)
}

// maxNamesInWarning limits the user names in the warning of warnOfIgnoredUsers.
const maxNamesInWarning = 20

// warnOfIgnoredUsers warns if the cluster's users differ from those of this node's files, which were therefore ignored.
// hasFiles is false if the node has neither an aclfile nor user directives.
func (h *Host) warnOfIgnoredUsers(configured []*acl.User, hasFiles bool) {
	stored := h.Node.Member.Users()
	if stored == nil || !hasFiles && !stored.FromFiles {
		return
	}
	differing := map[string]bool{}
	for _, line := range stored.Lines() {
		name, _, _ := strings.Cut(string(line), " ")
		differing[name] = true
	}
	for _, u := range configured {
		current := h.Accounts.Find(u.Name)
		differing[u.Name] = current == nil || current.String() != u.String()
	}
	maps.DeleteFunc(differing, func(name string, differs bool) bool { return !differs || isFollowed(stored, name) })
	if names := slices.Sorted(maps.Keys(differing)); len(names) > 0 {
		h.Log.Warn("ignoring this node's user directives or aclfile: the cluster keeps its stored users, which differ. "+
			"Change them with ACL SETUSER, ACL DELUSER or ACL LOAD, or set aclfile-watch yes",
			"users", strings.Join(names[:min(len(names), maxNamesInWarning)], " "), "count", len(names))
	}
}

// warnOfIgnoredPassword warns if the cluster stores a default user whose passwords are not the configured ones, as after a
// rotation by restarts.
func (h *Host) warnOfIgnoredPassword(v *config.Values) {
	stored := h.Accounts.Default()
	configured, err := h.Rules().Apply(stored, passwordsOf(v).rules())
	if v.RequirePass != "" && err == nil && configured.String() != stored.String() {
		h.Log.Warn("ignoring requirepass and requirepass-previous: the cluster stores a default user with other passwords. " +
			"Change them with CONFIG SET requirepass, ACL SETUSER or the aclfile")
	}
}
