package node

import (
	"context"
	"errors"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/server/internal/storage/scrub"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package scrub.

// openScrubber loads the saved progress of the node's scrubbing.
func (n *Node) openScrubber() {
	n.services.scrubber = scrub.Open(scrubHost{n}, scrub.Options{
		Config: n.config, Log: n.log, Release: Version, Simulated: n.options.Files != nil,
	})
}

// StartScrub starts a scrub of the node's files, and of the shards that it leads. One in progress starts over.
func (n *Node) StartScrub() { n.services.scrubber.Start() }

// ScrubStatus returns the status of the node's scrubbing.
func (n *Node) ScrubStatus() status.ScrubStatus { return n.services.scrubber.Status() }

// scrubHost implements scrub.Node, which documents its methods.
type scrubHost struct{ node *Node }

func (h scrubHost) ID() string                     { return h.node.Member.ID.Node }
func (h scrubHost) Shards() []*scrub.Shard         { return scrubShards(h.node.Local()) }
func (h scrubHost) Groups() []*scrub.Shard         { return scrubShards(h.node.All()) }
func (h scrubHost) DiskUsage() int64               { return h.node.DiskUsage() }
func (h scrubHost) NewTask(k work.Kind) *work.Task { return h.node.newTask(k) }

func (h scrubHost) Shard(id uint32) *scrub.Shard {
	if sh := h.node.Shard(id); sh != nil {
		return &sh.scrub
	}
	return nil
}

func (h scrubHost) ScrubNodeFiles() (damage, err error) {
	identityDamage, identityErr := h.node.Member.ID.Scrub(h.node.config.Load().Dir)
	stableDamage, stableErr := h.node.data.stable.Scrub()
	return errors.Join(identityDamage, stableDamage), errors.Join(identityErr, stableErr)
}

func (h scrubHost) ScrubLog(at *uncached.Cursor, pace uncached.Pace) (more bool, damage, err error) {
	return h.node.AOF.ScrubNext(at, pace)
}

func (h scrubHost) ReplaceLog(ctx context.Context) error {
	return h.node.space.ReplaceLog(ctx)
}

func (h scrubHost) RemoteDigest(ctx context.Context, id metadata.NodeID, q control.DigestRequest) (control.DigestResponse, error) {
	m := h.node.Member
	if v := m.View(); v != nil && v.Metadata.Node(id) != nil {
		return control.DigestRoute.Call(ctx, m.Client, v.Metadata.Node(id).Peer, q)
	}
	return control.DigestResponse{}, errors.New("unknown node")
}

func scrubShards(shards []*Shard) (list []*scrub.Shard) {
	for _, sh := range shards {
		list = append(list, &sh.scrub)
	}
	return list
}
