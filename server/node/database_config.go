package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

// The size limits and eviction policies of databases are part of the cluster metadata. A node's db-config directives
// are offered to the cluster at startup, and apply locally until then, so that no key is evicted against them.

// databasePolicy is the effective configuration of a database.
type databasePolicy struct {
	maxBytes int64 // in all shards together; 0 for no limit
	evicts   bool
	rule     keyspace.EvictionRule
}

// database returns the effective configuration of a database. An unknown policy evicts nothing.
func (p *evictionPolicy) database(db int) databasePolicy {
	c, _ := cluster.FindDatabase(p.databases, db)
	if c.Policy == "" {
		return databasePolicy{c.MaxBytes, p.evictsByDefault && p.evicts, p.rule}
	}
	policy, known := config.ParsePolicy(c.Policy)
	rule, evicts := evictionRules[policy]
	rule.Samples = p.rule.Samples
	return databasePolicy{c.MaxBytes, known && evicts && p.evicts, rule}
}

// countsUses reports whether the policy of the node or of a database needs LFU access counters.
func (p *evictionPolicy) countsUses() bool {
	return p.rule.Prefer == keyspace.LeastFrequent || slices.ContainsFunc(p.databases, func(c cluster.DatabaseConfig) bool {
		return p.database(c.DB).rule.Prefer == keyspace.LeastFrequent
	})
}

// hasOwnEvictingPolicy reports whether a database has a policy of its own that evicts.
func hasOwnEvictingPolicy(c cluster.DatabaseConfig) bool {
	return c.Policy != "" && c.Policy != config.NoEviction.String()
}

// neverEvicts reports whether all databases have the policy noeviction.
func (n *Node) neverEvicts(v *config.Values) bool {
	p := n.policy.Load()
	return v.MaxMemoryPolicy == config.NoEviction && (p == nil || !slices.ContainsFunc(p.databases, hasOwnEvictingPolicy))
}

// Databases returns the databases that have a limit or a policy, as far as this node knows. The result is read-only.
func (n *Node) Databases() []cluster.DatabaseConfig {
	if n.Member == nil {
		return nil
	}
	v := n.Member.View()
	switch {
	case v == nil:
		return nil
	case n.databasesSeeded.Load():
		return v.Document.Databases
	}
	return n.seedDatabasesOp().Result(v.Document)
}

func (n *Node) seedDatabasesOp() cluster.SeedDatabases {
	o := cluster.SeedDatabases{Node: cluster.NodeID(n.Member.ID.Node)}
	for _, d := range n.config.Load().DatabaseConfigs {
		o.Databases = append(o.Databases, cluster.DatabaseConfig(d))
	}
	return o
}

// isOutdated reports whether p must no longer be used to evict keys.
func (n *Node) isOutdated(p *evictionPolicy) bool {
	return n.policy.Load() != p || !slices.Equal(p.databases, n.Databases())
}

// refreshDatabasePolicies applies changes in the cluster metadata to the node's eviction policy.
func (n *Node) refreshDatabasePolicies() {
	if !slices.Equal(n.policy.Load().databases, n.Databases()) {
		n.config.Alone(func(func([]config.Pair, bool) error) { n.SetEviction(n.config.Load()) })
	}
}

const (
	seedDatabasesInterval    = time.Second
	configureDatabaseTimeout = 10 * time.Second
)

// seedDatabases offers the db-config directives to the cluster until it has accepted them, or ctx ends.
func (n *Node) seedDatabases(ctx context.Context) {
	for warned := false; n.offerDatabases(ctx, &warned) != nil; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(seedDatabasesInterval):
		}
	}
}

// offerDatabases is one attempt of seedDatabases. It logs a refusal unless warned is set.
func (n *Node) offerDatabases(ctx context.Context, warned *bool) error {
	if o := n.seedDatabasesOp(); len(o.Databases) > 0 && !n.databasesSeeded.Load() {
		ctx, cancel := context.WithTimeout(ctx, configureDatabaseTimeout)
		defer cancel()
		if _, err := n.Member.Meta.Load().Do(ctx, o); err != nil {
			if errors.Is(err, cluster.ErrRefused) && !*warned {
				*warned = true
				n.log.Warn("db-config applies only to this node for now", "reason", err)
			}
			return err
		}
	}
	n.databasesSeeded.Store(true)
	return nil
}

// ConfigureDatabase changes the settings of a database for the whole cluster. When it returns, they apply on this node.
func (n *Node) ConfigureDatabase(ctx context.Context, db int, s config.DatabaseSettings) error {
	ctx, cancel := context.WithTimeout(ctx, configureDatabaseTimeout)
	defer cancel()
	err := n.offerDatabases(ctx, new(bool)) // or the directives would later undo the change
	if err == nil {
		_, err = n.Member.Meta.Load().Do(ctx, cluster.ConfigureDatabase{DB: db, MaxBytes: s.MaxBytes, Policy: s.Policy})
	}
	switch {
	case errors.Is(err, cluster.ErrRefused):
		return err
	case err != nil:
		return fmt.Errorf("the change may not have been applied, so repeat it when a majority of the nodes is reachable: %w", err)
	}
	done := make(chan struct{})
	select {
	case n.databaseChanges <- done:
		<-done
	case <-ctx.Done():
	}
	return nil
}
