package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/startup"
)

// This file gathers the facts for startup.Decide, and performs its steps. Prepare takes those that precede the opening of the
// cluster port, and BootstrapOrJoin the rest.

// startState is used only by the goroutine that opens the node, and afterwards by watchForOtherCluster.
type startState struct {
	facts startup.Facts
	files startup.RedisFiles
	// importVersions has the versions of the files at the beginning of their import.
	importVersions []string
	// discarded has the IDs of the clusters that this start has discarded, or the nodes that have elected this one. They had no data,
	// so their backups do not count.
	discarded []string
	// detail says which peer or backup the latest fact stems from.
	detail string
}

// Prepare loads or creates the node's identity, and derives its addresses. alone is false if the log shows that the meta group has
// other members.
func (m *Member) Prepare(ctx context.Context, v *config.Values, alone bool) error {
	if err := MayHavePeers(v); err != nil {
		return err
	}
	m.At = AddressesOf(v, "")
	if err := m.loadDirectory(v, alone); err != nil {
		return err
	}
	if _, err := m.takeSteps(ctx, v, startup.Step.NeedsClusterPort); err != nil {
		return err
	}
	clusterID := m.ID.Cluster
	m.isNew = clusterID == "" || m.ID.Restoring != ""
	if m.isNew {
		clusterID = "" // a cluster that is being restored does not exist yet
		m.At = AddressesOf(v, m.localAddress(append(joinAddresses(v), "")[0]))
		m.bootstrap.expect, m.bootstrap.mu.backs = v.Cluster.Expect, metadata.NodeID(m.ID.Backs)
	}
	m.clusterID.Store(&clusterID)
	m.watchSettings()
	if m.start.facts.Directory == startup.Empty && m.start.facts.Joins { // other nodes rely on the ID from now on
		return m.ID.Save(v.Dir)
	}
	return nil
}

// loadDirectory loads the node's identity and state, or generates an identity, and collects the facts that cost nothing.
func (m *Member) loadDirectory(v *config.Values, alone bool) (err error) {
	if m.ID, m.known, err = datadir.LoadIdentity(v.Dir); err != nil {
		return err
	}
	if !m.known {
		m.ID = datadir.Identity{Node: datadir.RandomHex()}
	} else if damage, err := m.ID.Scrub(v.Dir); err != nil {
		m.log.Warn("the node's identity may exist only once", "error", err)
	} else if damage != nil {
		m.log.Info("renewed the files of the node's identity", "reason", damage)
	}
	if err := m.loadUpgradeState(); err != nil {
		return err
	}
	if err := m.loadState(); err != nil {
		return err
	}
	if !alone && m.node.IsCopy() {
		m.noteRollback()
	}
	m.start.files = startup.FindRedisFiles(v)
	f := startup.Facts{
		Directory:      m.classifyDirectory(v, alone),
		Files:          m.start.files.State,
		FilesAge:       m.start.files.Age(m.describeDatabase(v)),
		InRedisCluster: m.start.files.ClusterPeer != "",
		WasCalled:      m.state.Load().WasCalled,
		Joins:          v.Cluster.Join != "" && !NamesItself(v),
		NamesItself:    NamesItself(v),
		Expect:         v.Cluster.Expect,
		HasClusterPort: len(m.At.PeerBind) > 0,
		Restores:       v.Backup.Founding() != "",
		BacksUp:        v.Backup.To != "",

		ShardsNeedClusterMode: v.Cluster.Shards > 1 && !v.Cluster.Enabled,
	}
	if f.Directory == startup.Joining {
		f.WasCalled = len(m.ID.Members) > 0
	}
	if f.Directory == startup.Member && f.Joins {
		m.log.Info("this node is already a cluster member, and uses cluster-join only to find the other members", "cluster", m.ID.Cluster)
	}
	m.start.facts = f
	return nil
}

// describeDatabase returns the argument of startup.RedisFiles.Age. The identity is saved when a cluster is created, and after its
// import. In a copy of the directory, the times of the files mean nothing.
func (m *Member) describeDatabase(v *config.Values) startup.Database {
	state := m.state.Load()
	db := startup.Database{Cluster: m.ID.Cluster, Imported: state.ImportedFiles, NamesExports: state.NamesExports}
	if info, err := os.Stat(filepath.Join(v.Dir, datadir.IdentityFile)); err == nil && !m.node.IsCopy() {
		db.Created = info.ModTime()
	}
	return db
}

// NamesItself returns startup.Facts.NamesItself. All nodes may name the first one, and larder cluster init makes it do so too.
func NamesItself(v *config.Values) bool {
	if v.Cluster.Join == "" || v.Cluster.Expect > 0 {
		return false
	}
	at := AddressesOf(v, "")
	return len(at.PeerBind) > 0 && slices.Equal(joinAddresses(v), []string{at.Client})
}

func (m *Member) classifyDirectory(v *config.Values, alone bool) startup.Directory {
	state := m.state.Load()
	hadPeers := !alone || !m.ID.Founder || state.PeersVersion > 0 || state.WasElected
	switch {
	case !m.known:
		return startup.Empty
	case m.ID.Recovering:
		return startup.Recovering
	case m.ID.Restoring != "":
		return startup.Restoring
	case m.ID.Cluster == "":
		return startup.Joining
	case m.ID.Provisional:
		return startup.Provisional
	case hadPeers || m.mayBeOutdated.Load() || datadir.LoadPredecessor(v.Dir, m.ID.Cluster) != "":
		return startup.Member
	}
	return startup.Alone
}

// BootstrapOrJoin makes a new node a cluster member. For a node with a cluster, it checks that no other cluster claims it.
func (m *Member) BootstrapOrJoin(ctx context.Context, v *config.Values) error {
	step, err := m.takeSteps(ctx, v, func(startup.Step) bool { return false })
	if err != nil {
		return err
	}
	if step == startup.Import {
		return m.beginImport(v)
	}
	if step == startup.Restore {
		restored, err := m.bootstrapFromBackup(ctx, v)
		if err != nil {
			return err
		}
		if err := m.loadUpgradeState(); err != nil { // the restore has replaced it
			return err
		}
		if !restored {
			step = startup.Join
		}
	}
	if step == startup.Join {
		if err := m.join(ctx, v); err != nil {
			return err
		}
	}
	if m.ID.Provisional { // the import had written nothing, and its files are gone
		if err := m.saveProvisional(v, false); err != nil {
			return err
		}
	}
	m.setRedisFilesAside(false)
	return nil
}

// takeSteps follows startup.Decide, and returns the first step that is final or at which stop returns true.
func (m *Member) takeSteps(ctx context.Context, v *config.Values, stop func(startup.Step) bool) (startup.Step, error) {
	f := &m.start.facts
	for {
		step, err := m.decide()
		if err != nil || stop(step) {
			return step, err
		}
		switch step {
		case startup.Inspect:
			f.Contents = m.node.Inspect()
		case startup.ListBackups:
			f.Backups, m.start.detail = m.node.FindBackups(ctx, m.start.discarded)
		case startup.Listen:
			f.Called, err = m.listenForCaller(ctx, v)
		case startup.Elect:
			f.Elected, err = m.elect(ctx, v)
		case startup.AskPeers:
			err = m.askPeersAtStart(ctx, v)
		case startup.Discard:
			err = m.discard(v)
		case startup.Found:
			err = m.found(v)
		default:
			return step, nil
		}
		if err != nil {
			return step, err
		}
	}
}

// decide calls startup.Decide, and adds the evidence to a refusal.
func (m *Member) decide() (startup.Step, error) {
	step, err := startup.Decide(m.start.facts)
	switch {
	case errors.Is(err, startup.ErrRestoring):
		err = fmt.Errorf("backup %s: %w", m.ID.Restoring, err)
	case errors.Is(err, startup.ErrFilesOfCluster):
		err = fmt.Errorf("%w redis://%s --to HOST:PORT (if that cluster is gone, move %s away)",
			err, m.start.files.ClusterPeer, m.config.Load().RedisFiles.ClusterConfig)
	case errors.Is(err, startup.ErrFilesInaccessible):
		err = fmt.Errorf("%w (%w)", err, m.start.files.Err)
	case errors.Is(err, startup.ErrFilesBesideData), errors.Is(err, startup.ErrFilesMayBeOwn):
		err = fmt.Errorf("%w (%s)", err, m.start.files.Names())
	case err != nil && m.start.detail != "":
		err = fmt.Errorf("%w (%s)", err, m.start.detail)
	}
	return step, err
}

func (m *Member) elect(ctx context.Context, v *config.Values) (startup.Answer, error) {
	elected, err := m.electFounder(ctx, v)
	if elected {
		return startup.Yes, err
	}
	return startup.No, err
}

// found generates the ID and hash seed of a new cluster, and persists this node as its founder.
func (m *Member) found(v *config.Values) error {
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs = datadir.RandomHex(), rand.Uint64(), true, ""
	m.updateState(func(s *datadir.MemberState) {
		s.NamesExports = true
		s.WasElected = s.WasElected || m.start.facts.Elected == startup.Yes && v.Cluster.Expect > 1
	})
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	id := m.ID.Cluster
	m.clusterID.Store(&id)
	m.start.facts = m.start.facts.AfterFounding()
	return nil
}

// discard deletes a cluster without data. The node gets a new ID too, because its machine may be a clone.
func (m *Member) discard(v *config.Values) error {
	m.log.Info("discarding this node's own cluster, which has no data or an unfinished import", "cluster", m.ID.Cluster)
	if applied, err := datadir.OpenApplied(v.Dir); err == nil && applied.Load().HasPassword() {
		m.log.Warn("this node's password and users are discarded with its own cluster: " +
			"those of the cluster that it joins apply, which may have no password; set one there with CONFIG SET requirepass")
	}
	if err := m.saveProvisional(v, true); err != nil { // so that the next start completes the deletion
		return err
	}
	if err := m.node.Discard(); err != nil {
		return fmt.Errorf("cannot empty the data directory: %w", err)
	}
	m.start.discarded, m.bootstrap.discarded = append(m.start.discarded, m.ID.Cluster), m.ID.Cluster
	m.ID, m.known = datadir.Identity{Node: datadir.RandomHex()}, false
	m.state.Store(&datadir.MemberState{})
	m.progress.reset(m.state.Load())
	m.start.facts.Directory, m.start.facts.Contents = startup.Empty, startup.ContentsUnknown
	return m.loadUpgradeState()
}

func (m *Member) saveProvisional(v *config.Values, provisional bool) error {
	m.ID.Provisional = provisional
	return m.ID.Save(v.Dir)
}

// beginImport marks the data as provisional until FinishImport.
func (m *Member) beginImport(v *config.Values) error {
	m.start.importVersions = m.start.files.Versions()
	m.importing.Store(true)
	return m.saveProvisional(v, true)
}

// PendingImport returns the path of Redis's data, which must be imported before the node serves clients, or "".
func (m *Member) PendingImport() string {
	if !m.importing.Load() {
		return ""
	}
	return m.start.files.Current
}

// FinishImport makes the imported data permanent, and lets other nodes join.
func (m *Member) FinishImport() error {
	versions := startup.FindRedisFiles(m.config.Load()).Versions()
	if !slices.Equal(versions, m.start.importVersions) {
		return fmt.Errorf("%w (they have changed during the import)", startup.ErrFilesInUse)
	}
	m.updateState(func(s *datadir.MemberState) { s.ImportedFiles = versions }) // for files that cannot be renamed
	if err := m.node.SyncLog(); err != nil {
		return err
	}
	if err := m.saveProvisional(m.config.Load(), false); err != nil {
		return err
	}
	m.setRedisFilesAside(true)
	m.importing.Store(false)
	close(m.imported)
	return nil
}

// AbandonImport leaves the data directory as it was before a pending import, so that the previous release can open it. reset
// deletes all data, with the identity. No shard is open.
func (m *Member) AbandonImport(reset func() error) error {
	f := m.start.facts
	switch {
	case m.known && m.node.Inspect() == startup.Unused:
		return m.saveProvisional(m.config.Load(), false)
	case f.BacksUp && (m.known || len(m.start.discarded) > 0):
		return nil // only with this identity can the next start tell that the backups are of an empty cluster
	}
	return reset()
}

// AwaitImport waits until no import is pending, and reports whether that has happened before ctx ended.
func (m *Member) AwaitImport(ctx context.Context) bool {
	if !m.importing.Load() {
		return true
	}
	select {
	case <-m.imported:
		return true
	case <-ctx.Done():
		return false
	}
}

// metaForPeers is control.Options.Meta. A node that joined during an import would serve a part of the data.
func (m *Member) metaForPeers() *control.Meta {
	if m.importing.Load() {
		return nil
	}
	return m.Meta.Load()
}

// setRedisFilesAside renames Redis's files. A failure is harmless, because they are never imported into other data.
func (m *Member) setRedisFilesAside(imported bool) {
	renamed, err := m.start.files.SetAside(imported)
	switch {
	case err != nil:
		m.log.Warn("cannot rename Redis's files, which Larder does not update: remove them", "error", err)
	case len(renamed) > 0 && !imported:
		m.log.Warn("renamed Redis's files without importing them, because the database is in use: larder import loads them", "names", renamed)
	}
}
