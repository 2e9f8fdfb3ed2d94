package settings

import (
	"context"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

// changesToApply returns the declared values that replace those in force when a node starts.
func changesToApply(record datadir.AppliedFiles, declared *config.Values, hasPeers bool) map[string]string {
	changes := changedSince(record, declared, hasPeers)
	if hasPeers {
		maps.DeleteFunc(changes, func(name, _ string) bool { return record.History.Has(name, editOf(record, declared, name)) })
	}
	// Otherwise a CONFIG SET for one bulk load would leave writes unsynced for good, while the file promises durability.
	own := declared.Shared()[appendFsync]
	if changes != nil && slices.Index(fsyncsBySafety, own) > slices.Index(fsyncsBySafety, record.InForce[appendFsync]) {
		changes[appendFsync] = own
	}
	return changes
}

const appendFsync = "appendfsync"

// fsyncsBySafety has the values of appendfsync, the least safe first. The default is always.
var fsyncsBySafety = []string{"no", "everysec", ""}

// changedSince returns the shared directives whose declared values differ from the recorded ones.
func changedSince(record datadir.AppliedFiles, declared *config.Values, hasPeers bool) map[string]string {
	if record.Directives == nil {
		return nil
	}
	changed := declared.Shared()
	maps.DeleteFunc(changed, func(name, value string) bool {
		recorded, wasSet := record.Directives[name]
		if !declared.Omits(name) {
			return wasSet && recorded == value
		}
		// The default of appendfsync is its safest value. To keep another one would lose writes that the user takes for durable.
		return recorded == "" || hasPeers && name != appendFsync
	})
	return changed
}

// editOf returns the edit that has given a directive its declared value. An absent directive differs from one with its default.
func editOf(record datadir.AppliedFiles, declared *config.Values, name string) metadata.FileEdit {
	var from, to string
	if recorded, wasSet := record.Directives[name]; wasSet {
		from = name + " " + recorded
	}
	if !declared.Omits(name) {
		to = name + " " + declared.Shared()[name]
	}
	return metadata.NewFileEdit(from, to)
}

// recordEdits adds changes of this node's files to the cluster's history.
func (m *Manager) recordEdits(ctx context.Context, changes map[string]string) error {
	edits := map[string]metadata.FileEdit{}
	for name := range changes {
		edits[name] = editOf(m.applied.Load(), m.config.Declared(), name)
	}
	return m.cluster.RecordFileEdits(ctx, edits)
}

// latestRecord returns the node's record. If the metadata is current, it replaces the record's copies.
func (m *Manager) latestRecord(current bool) datadir.AppliedFiles {
	record := m.applied.Load()
	if current {
		d := m.cluster.View().Metadata
		record.InForce, record.History = d.Settings, d.FileHistory
	}
	return record
}

// recordHistory saves the metadata's history of the files, if it has changed.
func (m *Manager) recordHistory() {
	v := m.cluster.View()
	if v == nil || maps.EqualFunc(v.Metadata.FileHistory, m.applied.Load().History, slices.Equal) {
		return
	}
	if err := m.applied.Update(func(f *datadir.AppliedFiles) { f.History = v.Metadata.FileHistory }); err != nil {
		m.log.Warn("cannot record the history of the configuration in the data directory", "error", err)
	}
}
