package metadata

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine"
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
	return max(n.FeatureLevel, levelOfRelease(n.Release))
}

// levelOfRelease returns the level of a version in releaseLevels, or 0 for an earlier or a malformed one.
func levelOfRelease(version string) int {
	var release [3]int
	for i := range release {
		var part string
		var err error
		part, version, _ = strings.Cut(version, ".")
		if release[i], err = strconv.Atoi(part); err != nil {
			return 0
		}
	}
	for _, r := range releaseLevels {
		if slices.Compare(release[:], r.release[:]) >= 0 {
			return r.level
		}
	}
	return 0
}

// Level returns the cluster's feature level, or 0 if all nodes are gone.
func (d *Cluster) Level() int {
	if oldest := d.OldestNode(); oldest != nil {
		return oldest.FeatureLevel
	}
	return 0
}

// RequireLevel returns a refusal if the cluster's feature level is lower than a feature needs. feature is the subject of
// the message.
func (d *Cluster) RequireLevel(level int, feature string) error {
	if d.Level() >= level {
		return nil
	}
	return Refuse("%s needs feature level %d: upgrade all nodes, and then run larder cluster finalize", feature, level)
}

// NodeToUpgrade returns a node that is not upgraded yet and not gone, or nil.
func (d *Cluster) NodeToUpgrade() *Node {
	return Find(d.Nodes, func(n *Node) bool { return n.State != NodeGone && n.SupportedLevel() < engine.FeatureLevel })
}

// Finalize raises the cluster's feature level.
type Finalize struct {
	Level        int    `json:"level"`
	Architecture string `json:"architecture"`
}

// Apply implements Op.
func (o Finalize) Apply(d Cluster) (Cluster, error) {
	next := d.Clone()
	for i := range next.Nodes {
		if n := &next.Nodes[i]; n.SupportedLevel() >= o.Level {
			n.FeatureLevel = max(n.FeatureLevel, o.Level)
		} else if n.State != NodeGone {
			return d, Refuse("node %s runs release %q: upgrade it first", n.Client, n.Release)
		}
	}
	next.FinalizedOn = cmp.Or(d.FinalizedOn, o.Architecture)
	return next, nil
}

// RaisedToMinLevel raises all nodes, including absent and gone ones. Unlike finalize, it waits for none: they keep their Release, by
// which they are refused until they are upgraded.
func (d Cluster) RaisedToMinLevel(origin string) Cluster {
	if d.Level() >= MinLevel {
		return d
	}
	d = d.Clone()
	if d.Level() < togetherLevel {
		d = d.keepEarlierMoves()
	}
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = max(d.Nodes[i].FeatureLevel, MinLevel)
	}
	d.FinalizedOn = cmp.Or(d.FinalizedOn, origin)
	return d
}
