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
	// RollbackLevel is the feature level of the previous release. A cluster stays at or below it until its upgrade is finalized.
	RollbackLevel = 12
	// LastAutomaticLevel is the highest feature level that a cluster reaches by the upgrade of its nodes alone, that of 0.8.0.
	// Each later level needs a finalization.
	LastAutomaticLevel = 8
)

// rollbackReleases maps the level of a cluster that is not finalized to the releases to which its nodes can return.
var rollbackReleases = map[int]string{
	8:  "0.8.0, 0.9.0, 0.10.0, 0.11.0 or 0.12.0",
	9:  "0.9.0, 0.10.0, 0.11.0 or 0.12.0",
	10: "0.10.0, 0.11.0 or 0.12.0",
	11: "0.11.0 or 0.12.0",
	12: "0.12.0",
}

// releaseLevels has the first release of each level that a node may support without announcing it, newest first.
var releaseLevels = []struct {
	release [3]int
	level   int
}{{[3]int{0, 13, 0}, 13}, {[3]int{0, 12, 0}, 12}, {[3]int{0, 11, 0}, 11}, {[3]int{0, 10, 0}, 10}, {[3]int{0, 9, 0}, 9}}

// SupportedLevel returns the highest feature level of the node's release, which exceeds FeatureLevel until an upgrade is
// finalized. Until then it is only a hint, because the node may have returned to the previous release.
func (n Node) SupportedLevel() int {
	var release [3]int
	rest := n.Release
	for i := range release {
		var part string
		var err error
		part, rest, _ = strings.Cut(rest, ".")
		if release[i], err = strconv.Atoi(part); err != nil {
			return n.FeatureLevel
		}
	}
	for _, r := range releaseLevels {
		if slices.Compare(release[:], r.release[:]) >= 0 {
			return max(n.FeatureLevel, r.level)
		}
	}
	return n.FeatureLevel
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
	switch {
	case d.Level() >= level:
		return nil
	case level <= LastAutomaticLevel:
		return refuse("%s needs feature level %d: upgrade all nodes first", feature, level)
	}
	return refuse("%s needs feature level %d: upgrade all nodes, and then run larder cluster finalize", feature, level)
}

// NodeToUpgrade returns a node that runs an earlier release and is not gone, or nil.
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
	return next, nil
}

// UpgradeWindow is a node's position on the finalization.
type UpgradeWindow struct {
	Level int `json:"level"` // the highest that the process supports
	// Remaining is the part of the node's finalize-after that has not passed yet. It is negative for "never".
	Remaining time.Duration `json:"remaining"`
	// Elapsed is how long all nodes have had the node's release, by its count. It is zero in 0.9.0.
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
	nodes := slices.DeleteFunc(slices.Clone(v.Document.Nodes), func(n Node) bool { return n.State == NodeGone })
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
	r := &UpgradeReport{Level: level, Summary: "The upgrade is not finalized"}
	if releases, ok := rollbackReleases[level]; ok {
		r.Summary += ", so nodes can return to " + releases
	}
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
	if v == nil || own.Remaining != 0 || v.Document.NodeToUpgrade() != nil {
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
			own := a.UpgradeWindow()
			switch r := a.Meta.surveyUpgrade(ctx, v, own); {
			case r == nil:
				return &body[Accepted]{Accepted{Version: v.Document.Version}}, nil
			case r.Obstacle != "":
				return nil, adminError(refuse("the upgrade cannot be finalized while %s: start that node with this release, or remove it", r.Obstacle))
			}
			return a.apply(ctx, finalize{own.Level, arch.Native})
		})
}
