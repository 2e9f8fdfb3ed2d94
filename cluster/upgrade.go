package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/arch"
)

// Every new format depends on the cluster's feature level. An upgraded node announces its release, but keeps the cluster's level,
// so the previous release can read all data, and may rejoin. The finalization raises the levels of all nodes in one step.

const (
	// MinLevel is the feature level of the previous release, and the lowest at which a cluster serves. It stays there until its upgrade
	// is finalized. Outside the state machine, no code checks for a level up to it.
	MinLevel = engine.FeatureLevel - 1
	// PreviousRelease is the only other release with which nodes mix, and to which they can return.
	PreviousRelease = "0.14.0"
)

// releaseLevels has the first release of each level that a node may support without announcing it, newest first.
var releaseLevels = []struct {
	release [3]int
	level   int
}{{[3]int{0, 15, 0}, 15}, {[3]int{0, 14, 0}, 14}}

// SupportedLevel returns the highest feature level of the node's release, which exceeds FeatureLevel until an upgrade is
// finalized. Until then it is only a hint, because the node may have returned to the previous release.
func (n Node) SupportedLevel() int {
	level, _ := levelOfRelease(n.Release)
	return max(n.FeatureLevel, level)
}

// IsTooOld reports whether the node last ran a release before the previous one. It cannot return with that.
func (n Node) IsTooOld() bool {
	level, ok := levelOfRelease(n.Release)
	return ok && level < MinLevel
}

// levelOfRelease returns the level of a version in releaseLevels, or 0 for an earlier one. ok is false if it is malformed.
func levelOfRelease(version string) (level int, ok bool) {
	var release [3]int
	for i := range release {
		var part string
		var err error
		part, version, _ = strings.Cut(version, ".")
		if release[i], err = strconv.Atoi(part); err != nil {
			return 0, false
		}
	}
	for _, r := range releaseLevels {
		if slices.Compare(release[:], r.release[:]) >= 0 {
			return r.level, true
		}
	}
	return 0, true
}

// Level returns the cluster's feature level, or 0 if all nodes are gone.
func (d *Document) Level() int {
	if oldest := d.oldestNode(); oldest != nil {
		return oldest.FeatureLevel
	}
	return 0
}

// RequireLevel returns a refusal if the cluster's feature level is lower than a feature needs. feature is the subject of
// the message.
func (d *Document) RequireLevel(level int, feature string) error {
	if d.Level() >= level {
		return nil
	}
	return refuse("%s needs feature level %d: upgrade all nodes, and then run larder cluster finalize", feature, level)
}

// NodeToUpgrade returns a node that is not upgraded yet and not gone, or nil.
func (d *Document) NodeToUpgrade() *Node {
	return find(d.Nodes, func(n *Node) bool { return n.State != NodeGone && n.SupportedLevel() < engine.FeatureLevel })
}

// finalize raises the cluster's feature level.
type finalize struct {
	Level        int    `json:"level"`
	Architecture string `json:"architecture"`
}

// Apply implements Op.
func (o finalize) Apply(d Document) (Document, error) {
	next := d.Clone()
	for i := range next.Nodes {
		if n := &next.Nodes[i]; n.SupportedLevel() >= o.Level {
			n.FeatureLevel = max(n.FeatureLevel, o.Level)
		} else if n.State != NodeGone {
			return d, refuse("node %s runs release %q: upgrade it first", n.Client, n.Release)
		}
	}
	next.FinalizedOn = cmp.Or(d.FinalizedOn, o.Architecture)
	if d.Level() < DatabaseBalanceLevel {
		next = next.keepEarlierMoves()
	}
	return next, nil
}

// RaiseToMinLevel completes an upgrade with a full stop. This node must lead the meta group, which below MinLevel it can only do with the
// votes of its own release. origin is the CPU architecture on which the cluster has run.
func (m *Meta) RaiseToMinLevel(ctx context.Context, origin string) error {
	_, err := m.Update(ctx, func(d Document) (Document, error) { return d.raisedToMinLevel(origin), nil })
	return err
}

// raisedToMinLevel raises all nodes, including absent and gone ones. Unlike finalize, it waits for none: they keep their Release, by
// which they are refused until they are upgraded.
func (d Document) raisedToMinLevel(origin string) Document {
	if d.Level() >= MinLevel {
		return d
	}
	d = d.Clone()
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = max(d.Nodes[i].FeatureLevel, MinLevel)
	}
	d.FinalizedOn = cmp.Or(d.FinalizedOn, origin)
	return d
}

// UpgradeWindow is a node's position on the finalization.
type UpgradeWindow struct {
	Level int `json:"level"` // the highest that the process supports
	// Remaining is the part of the node's finalize-after that has not passed yet. It is negative for "never".
	Remaining time.Duration `json:"remaining"`
	// Elapsed is how long all nodes have had the node's release, by its count.
	Elapsed time.Duration `json:"elapsed,omitempty"`
}

// UpgradeReport is the status of an upgrade that has not been finalized.
type UpgradeReport struct {
	Level       int    `json:"level" doc:"The cluster's feature level"`
	Obstacle    string `json:"obstacle,omitempty" doc:"Why the upgrade cannot be finalized now"`
	SecondsLeft *int64 `json:"seconds_left,omitempty" doc:"Until the automatic finalization; absent with an obstacle, or if finalize-after is never"`
	Summary     string `json:"summary" doc:"For operators: the other fields as sentences"`
}

// surveyUpgrade returns the status of the upgrade, or nil if it is finalized. It asks the nodes themselves, because the
// metadata does not show one that is on its way back to the previous release. own is this node's window.
func (m *Meta) surveyUpgrade(ctx context.Context, v *View, own UpgradeWindow) *UpgradeReport {
	if v.Level >= own.Level {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	nodes := slices.DeleteFunc(slices.Clone(v.Metadata.Nodes), func(n Node) bool { return n.State == NodeGone })
	windows := make([]*UpgradeWindow, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		calls.Go(func() {
			if n.ID == m.opts.Self {
				windows[i] = &own
			} else if p, err := m.opts.Client.Ping(ctx, n.Peer); err == nil && p.Node == n.ID {
				windows[i] = &p.Upgrade
			}
		})
	}
	calls.Wait()
	return newUpgradeReport(v.Level, own.Level, nodes, windows)
}

// newUpgradeReport returns the status of an upgrade from level to target. The window of an unresponsive node is nil.
func newUpgradeReport(level, target int, nodes []Node, windows []*UpgradeWindow) *UpgradeReport {
	r := &UpgradeReport{Level: level, Summary: "The upgrade is not finalized, so nodes can return to " + PreviousRelease}
	var remaining time.Duration
	automatic := true
	for i, w := range windows {
		switch {
		case w == nil:
			r.Obstacle = fmt.Sprintf("node %s does not answer", nodes[i].Client)
		case min(w.Level, nodes[i].SupportedLevel()) < target:
			r.Obstacle = fmt.Sprintf("node %s runs an earlier release", nodes[i].Client)
		default:
			remaining, automatic = max(remaining, w.Remaining), automatic && w.Remaining >= 0
		}
	}
	switch {
	case r.Obstacle != "":
		r.Summary += ". It cannot be finalized while " + r.Obstacle + "."
	case automatic:
		remaining = (remaining + time.Second - 1).Truncate(time.Second)
		r.SecondsLeft = new(int64(remaining / time.Second))
		r.Summary += fmt.Sprintf(". It will be finalized in %v, or by larder cluster finalize.", remaining)
	default:
		r.Summary += ". To finalize it, run larder cluster finalize."
	}
	return r
}

// FinalizeIfDue finalizes the upgrade if finalize-after has passed on all nodes. own is this node's window.
func (m *Meta) FinalizeIfDue(ctx context.Context, own UpgradeWindow) error {
	v := m.View()
	if v == nil || own.Remaining != 0 || v.Metadata.NodeToUpgrade() != nil {
		return nil
	}
	if r := m.surveyUpgrade(ctx, v, own); r == nil || r.SecondsLeft == nil || *r.SecondsLeft > 0 {
		return nil
	}
	_, err := m.Do(ctx, finalize{own.Level, arch.Native})
	return err
}

func (a admin) registerFinalize() {
	register(a, http.MethodPost, "/v1/finalize", "finalize", "Finalize an upgrade, after which nodes cannot return to the previous release",
		func(ctx context.Context, _ *noInput) (*body[Accepted], error) {
			ctx, cancel := context.WithTimeout(ctx, changeTimeout)
			defer cancel()
			v, err := a.Meta.Latest(ctx)
			if err != nil {
				return nil, adminError(err)
			}
			own := a.Local.UpgradeWindow()
			switch r := a.Meta.surveyUpgrade(ctx, v, own); {
			case r == nil:
				return &body[Accepted]{Accepted{Version: v.Metadata.Version}}, nil
			case r.Obstacle != "":
				return nil, adminError(refuse("the upgrade cannot be finalized while %s: start that node with this release, or remove it", r.Obstacle))
			}
			return a.apply(ctx, finalize{own.Level, arch.Native})
		})
}
