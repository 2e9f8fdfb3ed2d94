// Package settings keeps a node's shared directives (config.IsShared) equal to those in the cluster metadata.
//
// They follow the same rule as users and passwords (package accounts):
//
//   - CONFIG SET on any node changes a directive for all.
//   - A starting node applies each directive that has changed in its files since it last applied them. A node that joins, or has
//     no record, only records its files, which may be older than the cluster's values. So does one whose edit another node has
//     applied (metadata.FileHistory), because CONFIG SET may have followed.
//   - A starting node also applies its appendfsync if that is safer than the cluster's.
//   - A directive that disappears from a node's files returns to its default only if the node is alone. Otherwise a mistake on one
//     node would affect all.
//
// A directive enters the metadata with its first change, or once all nodes have the same value. Until then each node keeps its own,
// because no node's files are a better source than another's, and a wrong maxmemory-policy would delete data.
package settings

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// changeTimeout limits the wait for a quorum.
	changeTimeout = 10 * time.Second
	// startTimeout limits how long a change delays the start of a node. Run continues after that.
	startTimeout = 3 * time.Second
	// retryInterval is the time between attempts to store changed files, and agreementInterval that between comparisons of the nodes.
	retryInterval     = time.Second
	agreementInterval = 10 * time.Second
)

// Cluster is the node's access to the cluster.
type Cluster interface {
	View() *metadata.View
	CatchUp(ctx context.Context) bool
	LeadsMeta() bool
	ChangeSettings(ctx context.Context, o metadata.ChangeSettings) error
	SpreadSettings(ctx context.Context, passwords [][]byte)
	RecordFileEdits(ctx context.Context, edits map[string]metadata.FileEdit) error
	Directives() []metadata.Directive
	OthersDirectives(ctx context.Context) ([][]metadata.Directive, error)
}

// Manager manages the shared directives of one node. Its methods may block, so no event loop may call them.
type Manager struct {
	config  *config.Config
	cluster Cluster
	applied *datadir.Applied
	log     *slog.Logger

	turn chan struct{} // held during a change; guards the fields below
	// pending has the changes of the files that the cluster has yet to store. They are in force on this node.
	pending map[string]string
	// taken has the values of the metadata that were last put in force.
	taken map[string]string
	// outdated is set while the metadata may be that of the last checkpoint, and so older than the values from Preload.
	outdated bool
}

// New returns the Manager of a starting node.
func New(c *config.Config, member Cluster, applied *datadir.Applied, log *slog.Logger) *Manager {
	return &Manager{config: c, cluster: member, applied: applied, log: log, turn: make(chan struct{}, 1)}
}

// Preload sets the values that were in force when the node stopped, except those that its files have changed. It runs before the
// node opens its data, so that no eviction or write follows an outdated file.
func Preload(c *config.Config, record datadir.AppliedFiles, hasPeers bool) error {
	return c.SetShared(without(record.InForce, changesToApply(record, c.Declared(), hasPeers)))
}

// without returns a copy of values that lacks the names of others.
func without(values, others map[string]string) map[string]string {
	values = maps.Clone(values)
	maps.DeleteFunc(values, func(name, _ string) bool {
		_, found := others[name]
		return found
	})
	return values
}

// Start applies the node's changed files, and puts the cluster's values in force. joined is set if the node has just joined, and
// current if it has the latest metadata.
func (m *Manager) Start(ctx context.Context, joined, current bool) {
	hasPeers := !current || len(m.cluster.View().Metadata.Nodes) > 1
	if !joined {
		m.pending = changesToApply(m.latestRecord(current), m.config.Declared(), hasPeers)
	}
	if len(m.pending) > 0 { // Preload knew neither the latest metadata nor, after a recovery, the number of nodes
		if err := m.config.SetShared(m.pending); err != nil {
			m.log.Warn("cannot apply this node's changed directives", "error", err)
		}
	}
	m.outdated = !current && !joined && len(m.applied.Load().InForce) > 0
	isNew := joined || m.applied.Load().Directives == nil
	if current {
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		// Run repeats what fails here.
		if m.storePending(ctx) == nil && len(m.cluster.View().Metadata.Nodes) == 1 {
			_ = m.storeAgreed(ctx)
		}
	}
	m.Take()
	if isNew {
		m.warnOfIgnored()
	}
	if kept := m.kept(m.applied.Load()); len(kept) > 0 {
		m.log.Warn("keeping the cluster's values of shared directives that have disappeared from this node's configuration; "+
			"to reset one, use CONFIG SET, or write its default or empty value in the file", "directives", slices.Sorted(maps.Keys(kept)))
	}
}

// kept returns the recorded directives that have disappeared from the files, and have not returned to their defaults.
func (m *Manager) kept(record datadir.AppliedFiles) map[string]string {
	declared, inForce, kept := m.config.Declared(), m.config.Load().Shared(), maps.Clone(record.Directives)
	maps.DeleteFunc(kept, func(name, value string) bool { return !declared.Omits(name) || value == "" || inForce[name] == "" })
	return kept
}

// warnOfIgnored names the directives that the files set to another value than the cluster has.
func (m *Manager) warnOfIgnored() {
	inForce, ignored := m.config.Load().Shared(), m.config.Declared().Shared()
	maps.DeleteFunc(ignored, func(name, value string) bool { return value == "" || value == inForce[name] })
	if len(ignored) > 0 {
		m.log.Warn("using the cluster's values of shared directives, which differ from this node's configuration; change them with CONFIG SET",
			"directives", slices.Sorted(maps.Keys(ignored)))
	}
}

// Run completes what Start could not do. It returns once the metadata has all shared directives, or ctx ends.
func (m *Manager) Run(ctx context.Context) {
	for range background.Every(ctx, retryInterval, nil) {
		if !m.catchUp(ctx) || m.storePending(background.Shortly(ctx, changeTimeout)) != nil {
			continue
		}
		if m.storeStatement(background.Shortly(ctx, changeTimeout)) == nil {
			break
		}
	}
	for range background.Every(ctx, agreementInterval, nil) {
		if len(m.absent()) == 0 {
			return
		}
		if m.cluster.LeadsMeta() {
			_ = m.storeAgreed(background.Shortly(ctx, changeTimeout)) // the next round retries
		}
	}
}

// catchUp puts the latest values in force if Start could not, and reports whether they are.
func (m *Manager) catchUp(ctx context.Context) bool {
	m.turn <- struct{}{}
	outdated := m.outdated
	m.release()
	if !outdated {
		return true
	}
	if !m.cluster.CatchUp(ctx) {
		return false
	}
	m.turn <- struct{}{}
	defer m.release()
	m.outdated = false
	m.pending = changesToApply(m.latestRecord(true), m.config.Declared(), true) // Start knew only the metadata of the last run
	m.takeLocked()
	return true
}

// acquire takes the turn, unless ctx ends first.
func (m *Manager) acquire(ctx context.Context) error {
	select {
	case m.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("an earlier change still waits for a quorum: %w", context.Cause(ctx))
	}
}

func (m *Manager) release() { <-m.turn }

// storePending commits the changes of the node's files.
func (m *Manager) storePending(ctx context.Context) error {
	if err := m.acquire(ctx); err != nil {
		return err
	}
	defer m.release()
	if len(m.pending) == 0 {
		return nil
	}
	if m.cluster.View() == nil {
		return control.ErrNoMetadata
	}
	if err := m.cluster.ChangeSettings(ctx, metadata.ChangeSettings{Values: m.pending}); err != nil {
		return err
	}
	if err := m.recordEdits(ctx, m.pending); err != nil {
		return err
	}
	m.log.Info("applied this node's changed directives to the cluster", "directives", slices.Sorted(maps.Keys(m.pending)))
	m.pending = nil
	m.takeLocked()
	return nil
}

// absent returns this node's values of the shared directives that the metadata lacks.
func (m *Manager) absent() map[string]string {
	values := m.config.Load().Shared()
	if v := m.cluster.View(); v != nil {
		return without(values, v.Metadata.Settings)
	}
	return values
}

// storeAgreed adds the directives to the metadata that it lacks, if all nodes have the same value.
func (m *Manager) storeAgreed(ctx context.Context) error {
	agreed, own := m.absent(), m.cluster.Directives()
	if len(agreed) == 0 || m.cluster.View() == nil {
		return nil
	}
	others, err := m.cluster.OthersDirectives(ctx)
	if err != nil {
		return err
	}
	for _, other := range others {
		maps.DeleteFunc(agreed, func(name, _ string) bool { return valueIn(own, name) != valueIn(other, name) })
	}
	if len(agreed) == 0 {
		return nil
	}
	return m.cluster.ChangeSettings(ctx, metadata.ChangeSettings{Values: agreed, IfAbsent: true})
}

// valueIn returns a node's value of a directive, or "" if it has no effect there.
func valueIn(list []metadata.Directive, name string) string {
	if i := slices.IndexFunc(list, func(d metadata.Directive) bool { return d.Name == name }); i >= 0 {
		return list[i].Value
	}
	return ""
}

// Take puts the values of this node's metadata in force.
func (m *Manager) Take() {
	m.turn <- struct{}{} // its holders have timeouts
	defer m.release()
	m.takeLocked()
}

func (m *Manager) takeLocked() {
	if m.outdated {
		return
	}
	var stored map[string]string
	if v := m.cluster.View(); v != nil {
		stored = without(v.Metadata.Settings, m.pending)
	}
	if len(stored) > 0 && maps.Equal(stored, m.taken) {
		m.recordHistory()
		return
	}
	m.taken = stored
	if len(stored) > 0 {
		if err := m.config.SetShared(stored); err != nil {
			m.log.Warn("cannot apply the cluster's values of shared directives", "error", err)
		}
	}
	m.recordLocked()
	m.recordHistory()
}

// RecordRewrite saves the state of the node's files after the node itself has rewritten them. Other nodes may get the same files.
func (m *Manager) RecordRewrite(ctx context.Context) {
	if err := m.recordEdits(ctx, changedSince(m.applied.Load(), m.config.Declared(), false)); err != nil {
		m.log.Warn("cannot record in the cluster that this node's directives are applied", "error", err)
	}
	m.turn <- struct{}{}
	defer m.release()
	m.recordLocked()
}

// recordLocked saves the values in force, and counts the files as applied, except for their pending changes. A kept
// directive stays in the record, so that its return to the files undoes no later change.
func (m *Manager) recordLocked() {
	declared := m.config.Declared()
	applied := without(declared.Shared(), m.pending)
	maps.DeleteFunc(applied, func(name, _ string) bool { return declared.Omits(name) })
	err := m.applied.Update(func(f *datadir.AppliedFiles) {
		maps.Copy(applied, m.kept(*f))
		for name := range m.pending {
			if recorded, wasSet := f.Directives[name]; wasSet {
				applied[name] = recorded
			}
		}
		f.Directives = applied
		if !m.outdated {
			f.InForce = m.taken
		}
	})
	if err != nil {
		m.log.Warn("cannot record the shared directives in the data directory", "error", err)
	}
}

// Set implements CONFIG SET. It changes the shared directives among the pairs on all nodes, and the others on this one. The
// cluster is updated first, so that nothing takes effect without a quorum. If the local change then fails, it is restored.
func (m *Manager) Set(pairs []config.Pair, local bool) error {
	first := slices.IndexFunc(pairs, func(p config.Pair) bool { return config.IsShared(p.Name) })
	if first < 0 || m.cluster.View() == nil {
		return m.config.Set(pairs, local)
	}
	next, err := m.config.Preview(pairs, local)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), changeTimeout)
	defer cancel()
	if err := m.acquire(ctx); err != nil {
		return &config.SetError{Name: pairs[first].Name, Reason: err}
	}
	err = m.setLocked(ctx, pairs, local, next)
	m.release()
	if _, isLocal := errors.AsType[*config.SetError](err); err != nil && !isLocal {
		return &config.SetError{Name: pairs[first].Name, Reason: fmt.Errorf("all nodes share it, so it needs a quorum: %w", err)}
	}
	m.cluster.SpreadSettings(ctx, nil)
	return err
}

func (m *Manager) setLocked(ctx context.Context, pairs []config.Pair, local bool, next *config.Values) error {
	before, after := valuesNamed(m.config.Load(), pairs), valuesNamed(next, pairs)
	addStatement(after)
	if err := m.cluster.ChangeSettings(ctx, metadata.ChangeSettings{Values: after}); err != nil {
		return err
	}
	m.outdated = false
	defer m.takeLocked()
	err := m.config.Set(pairs, local)
	if err == nil {
		m.pending = without(m.pending, after)
		return nil
	}
	if undo := m.cluster.ChangeSettings(ctx, metadata.ChangeSettings{Values: before}); undo != nil {
		err = errors.Join(err, fmt.Errorf("undoing: %w", undo))
	}
	return err
}

// valuesNamed returns the values of the shared directives among pairs.
func valuesNamed(v *config.Values, pairs []config.Pair) map[string]string {
	values := v.Shared()
	maps.DeleteFunc(values, func(name, _ string) bool {
		return !slices.ContainsFunc(pairs, func(p config.Pair) bool { return config.Lookup(p.Name).Name == name })
	})
	return values
}
