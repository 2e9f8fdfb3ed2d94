// Package startup decides how a node starts: whether it continues, joins a cluster, creates one, imports Redis's files, or exits.
//
// Decide is a pure function. Facts that cost time to establish begin as unknown, and Decide asks for them only if its result
// depends on them. The caller performs each step, updates the facts, and calls Decide again, until a step is final.
//
// Invariants, which TestEveryStart checks for all inputs:
//
//   - A node creates a cluster only if no peer, caller, backup or directive shows that one exists.
//   - A node on its own does not serve while another cluster claims it, or is listed in cluster-join.
//   - Redis's files are imported into an unused database, or the node exits. They are never imported into other data.
//   - A node on its own does not serve beside files of Redis that may be newer, nor in place of one node of a Redis Cluster.
//   - Only a directory that holds no data, or an unfinished import, is discarded.
package startup

import "errors"

// Directory is the state of the data directory.
type Directory uint8

const (
	// Empty has no identity.
	Empty Directory = iota
	// Joining has the identity of a node that has begun to join a cluster.
	Joining
	// Provisional has a cluster whose data no client has seen: an import or a reset was interrupted.
	Provisional
	// Alone has a cluster that this node has created without others, and that no other node has ever joined.
	Alone
	// Member belongs to any other cluster, including one that was restored or recovered.
	Member
	// Restoring has an unfinished restore.
	Restoring
	// Recovering has an unfinished recovery.
	Recovering
)

// Contents describes the data of an Alone or Provisional directory.
type Contents uint8

const (
	ContentsUnknown Contents = iota
	// Unused has no data, and too short a log to have served an application.
	Unused
	// Emptied has no keys, functions, indexes or feeds, but may have had some.
	Emptied
	// HasData also stands for a directory that cannot be inspected.
	HasData
)

// Files describes the files of redis-server in the data directory.
type Files uint8

const (
	NoFiles Files = iota
	// Loadable means that it is clear which file has Redis's data.
	Loadable
	// Ambiguous means that appendonly does not tell whether the AOF is current.
	Ambiguous
	// InUse means that a redis-server is running in the directory.
	InUse
	// Inaccessible means that it cannot be determined whether there are such files.
	Inaccessible
)

// Age compares the files of redis-server with the node's own database.
type Age uint8

const (
	// MayBeNewer means that the files may have data that the node has never seen.
	MayBeNewer Age = iota
	// MayBeOwn means that the files are an export that names no cluster, and that the database has been able to write such exports.
	// If it is Unused, they may be meant for an import, or have the jobs of a queue that has been drained since.
	MayBeOwn
	// OlderIfUsed means that the files precede the database. They are outdated unless that is Unused.
	OlderIfUsed
	// Older means that the node has imported these very files, or that its own cluster has exported them.
	Older
)

// Peers summarizes the answers of the other nodes in cluster-join.
type Peers uint8

const (
	PeersUnknown Peers = iota
	// Silent means that none has answered.
	Silent
	// SomeNew means that some of the expected nodes have answered, and that none has another cluster.
	SomeNew
	// AllNew is like SomeNew, for all of them.
	AllNew
	// OtherCluster means that one belongs to another cluster.
	OtherCluster
)

// Backups describes the backups of other clusters at backup-to.
type Backups uint8

const (
	BackupsUnknown Backups = iota
	NoBackups
	HasBackups
	Unreadable
)

// Answer is a fact that is true, false, or not established yet.
type Answer uint8

const (
	Unknown Answer = iota
	No
	Yes
)

// Facts are the inputs of Decide.
type Facts struct {
	Directory Directory
	Contents  Contents
	Files     Files
	FilesAge  Age
	// InRedisCluster means that the directory was that of one of several nodes of a Redis Cluster.
	InRedisCluster bool
	// WasCalled means that a cluster has dialed this address during an earlier run.
	WasCalled bool

	// NamesItself means that cluster-join has only this node's address, and that cluster-expect is 0. Its cluster then exists
	// already, and only a call leads to it.
	NamesItself bool

	Joins          bool // cluster-join is set, and NamesItself is not
	Expect         int  // cluster-expect
	HasClusterPort bool
	Restores       bool // restore-from or follow-from is set
	BacksUp        bool // backup-to is set
	// ShardsNeedClusterMode means that shards exceeds 1 without cluster-enabled.
	ShardsNeedClusterMode bool

	// Called is whether a member of another cluster dials this address with the same secret.
	Called Answer
	// Elected is whether the nodes of cluster-expect have chosen this one as their founder. No means that they have a cluster.
	Elected Answer
	Peers   Peers
	Backups Backups
}

// AfterFounding returns the facts after the step Found.
func (f Facts) AfterFounding() Facts {
	f.Directory, f.Contents, f.WasCalled = Alone, Unused, false
	f.FilesAge = MayBeNewer // the new database has nothing newer
	if f.Elected == Yes {
		f.Directory = Member
	}
	return f
}

// Step is what a starting node does next.
type Step uint8

const (
	// Exit is final, and comes with an error.
	Exit Step = iota
	// Continue is final: the node serves with its directory.
	Continue
	// Import is final: the node loads Redis's files before it serves, and before other nodes can join.
	Import
	// Join is final: the node joins the cluster of cluster-join, or of its caller.
	Join
	// Restore is final: the node restores the backup for all nodes of cluster-expect.
	Restore

	// Found creates a cluster; see AfterFounding.
	Found
	// Discard makes the directory Empty.
	Discard

	// Inspect establishes Contents.
	Inspect
	// ListBackups establishes Backups.
	ListBackups
	// Listen establishes Called. It is repeated while the node has to wait for a call.
	Listen
	// Elect establishes Elected.
	Elect
	// AskPeers establishes Peers. It is repeated while the node has to wait for them.
	AskPeers
)

// NeedsClusterPort reports whether the cluster port must be open for the step. Discard never follows such a step, because
// other nodes may have learned the node's ID.
func (s Step) NeedsClusterPort() bool {
	return s == Join || s == Restore || s == Listen || s == Elect || s == AskPeers
}

// The reasons for Exit. Each names its remedy.
var (
	ErrRecovering = errors.New("the recovery of this node was interrupted: run larder cluster recover again")
	ErrRestoring  = errors.New("a restore was interrupted: run larder restore again, or remove the data directory")
	ErrJoining    = errors.New("this node has not finished joining a cluster: set cluster-join again, or remove the data directory")
	ErrExpect     = errors.New("cluster-expect needs cluster-join: the addresses of the nodes that bootstrap the cluster together")
	ErrShards     = errors.New("more than one shard needs cluster-enabled yes at the first start: " +
		"otherwise begin with one, and add more with larder cluster move-database or spread-database")

	ErrHasBackups = errors.New("the data directory is empty, but backup-to has backups, so the data volume may not be mounted. " +
		"If the data is lost, set restore-from to that location. To start an empty database, choose a new backup-to")
	ErrUnreadable = errors.New("the data directory is empty, and backup-to cannot be checked for backups of earlier data: " +
		"make it readable, or start once without backup-to")

	ErrSeparate = errors.New("this node has a database of its own, but a node in cluster-join belongs to another cluster. " +
		"To join that cluster, move the data directory aside. To keep this database, remove cluster-join")
	ErrCalled = errors.New("this node has a database of its own, but another cluster has a member at its address. " +
		"To join that cluster, move the data directory aside. To keep this database, change its cluster-secret")

	ErrFilesInUse     = errors.New("a redis-server is running in the data directory: stop it, so that its files can be imported, or choose another dir")
	ErrFilesAmbiguous = errors.New("the data directory has an append-only file of Redis, which may be out of date: " +
		"set appendonly yes to import it, or move it away")
	ErrFilesInaccessible = errors.New("the data directory may have files of Redis, which cannot be read: " +
		"give them to the server's user with chown -R, or move them away")
	ErrFilesOfJoiner = errors.New("the data directory has files of Redis, which only the first node of a new cluster imports: " +
		"move them away, and load them with larder import unless the cluster has their data")
	ErrFilesOfCluster = errors.New("the data directory belongs to one of several nodes of a Redis Cluster, which Larder cannot replace one by one: " +
		"start Redis again, start Larder with an empty dir, and copy the whole cluster with larder import")
	ErrFilesBesideData = errors.New("the data directory has a database of Larder, and files of Redis that may be newer. " +
		"To serve Redis's data, stop Redis, move its files to an empty directory, and start with that as dir. " +
		"To serve Larder's data, move them away")
	ErrFilesMayBeOwn = errors.New("the data directory has an empty database of Larder, and an export that may be an earlier state of it. " +
		"To serve the export, move it to an empty directory, and start with that as dir. To keep the database empty, move it away")
)

// Decide returns the next step of a starting node. The error is set if and only if the step is Exit.
func Decide(f Facts) (Step, error) {
	switch f.Directory {
	case Member:
		return Continue, nil
	case Recovering:
		return Exit, ErrRecovering
	case Restoring:
		if f.Restores && f.Joins && f.Expect > 0 {
			return Restore, nil
		}
		return Exit, ErrRestoring
	case Alone, Provisional:
		return decideAlone(f)
	default:
		return decideNew(f)
	}
}

// decideNew is Decide for a node without a cluster.
func decideNew(f Facts) (Step, error) {
	onlyJoins := f.Joins && f.Expect == 0
	imports := f.Files != NoFiles && (!f.Restores || onlyJoins)
	switch {
	case f.Directory == Joining && !f.Joins && f.WasCalled:
		return Join, nil
	case f.Directory == Joining && !f.Joins:
		return Exit, ErrJoining
	case f.Expect > 0 && !f.Joins:
		return Exit, ErrExpect
	case f.ShardsNeedClusterMode && !onlyJoins:
		return Exit, ErrShards
	case f.InRedisCluster && !f.Joins && !f.NamesItself && !f.Restores: // even without data, each node would grant the same locks
		return Exit, ErrFilesOfCluster
	}
	if imports {
		if err := checkImport(f); err != nil {
			return Exit, err
		}
	}
	switch {
	case onlyJoins:
		return Join, nil
	case !f.Joins && f.HasClusterPort:
		return decideByCaller(f, imports)
	case f.Joins && !imports: // an importer needs no election, because its cluster exists before it meets the others
		return decideByElection(f)
	}
	return decideFounding(f)
}

// decideByCaller handles a node that may be the first one of a cluster, and have lost its disk. That cluster keeps dialing it.
func decideByCaller(f Facts, imports bool) (Step, error) {
	switch {
	case f.Called == Unknown, f.Called == No && f.NamesItself:
		return Listen, nil
	case f.Called == No:
		return decideFounding(f)
	case imports:
		return Exit, ErrFilesOfJoiner
	}
	return Join, nil
}

// decideByElection handles a node with cluster-expect.
func decideByElection(f Facts) (Step, error) {
	switch {
	case f.Elected == Unknown:
		return Elect, nil
	case f.Elected == No:
		return Join, nil
	case f.Restores:
		return Restore, nil
	}
	return decideFounding(f)
}

// decideFounding handles a node that has found no cluster. It does not restore backups by itself, because a volume that is merely
// not mounted has newer data.
func decideFounding(f Facts) (Step, error) {
	switch {
	case !f.BacksUp || f.Backups == NoBackups:
		return Found, nil
	case f.Backups == BackupsUnknown:
		return ListBackups, nil
	case f.Backups == HasBackups:
		return Exit, ErrHasBackups
	}
	return Exit, ErrUnreadable
}

// checkImport returns why a node cannot import the files that it has.
func checkImport(f Facts) error {
	switch {
	case f.InRedisCluster:
		return ErrFilesOfCluster
	case f.Files == InUse:
		return ErrFilesInUse
	case f.Files == Inaccessible:
		return ErrFilesInaccessible
	case f.Joins && f.Expect == 0:
		return ErrFilesOfJoiner
	case f.Files == Ambiguous:
		return ErrFilesAmbiguous
	}
	return nil
}

// decideAlone is Decide for the only node that a cluster has ever had. It may have been started before it was configured, as
// packages do.
func decideAlone(f Facts) (Step, error) {
	belongsElsewhere := f.WasCalled || f.Joins && f.Expect != 1
	needsContents := belongsElsewhere || f.Files != NoFiles || f.Directory == Provisional
	// An empty database may have been drained by a few writes, which its own export would undo.
	isOutdated := f.FilesAge == Older && f.Directory != Provisional
	imports := f.Files != NoFiles && f.Contents == Unused && !isOutdated
	switch {
	case needsContents && f.Contents == ContentsUnknown:
		return Inspect, nil
	case f.Directory == Provisional && f.Contents != Unused:
		return Discard, nil
	case belongsElsewhere && f.Contents != HasData && f.Files == NoFiles:
		return Discard, nil
	case f.Files == Inaccessible:
		return Exit, ErrFilesInaccessible
	case f.Files != NoFiles && !imports && f.FilesAge == MayBeNewer:
		return Exit, ErrFilesBesideData
	case imports && f.FilesAge == MayBeOwn && f.Directory != Provisional:
		return Exit, ErrFilesMayBeOwn
	}
	if imports {
		if err := checkImport(f); err != nil {
			return Exit, err
		}
	}
	switch {
	case f.Called == Yes:
		return Exit, ErrCalled
	case f.Peers == OtherCluster && imports:
		return Exit, ErrFilesOfJoiner
	case f.Peers == OtherCluster:
		return Exit, ErrSeparate
	case f.HasClusterPort && f.WasCalled && f.Called == Unknown:
		return Listen, nil
	case f.HasClusterPort && f.Joins && !hasHeardEnough(f, imports):
		return AskPeers, nil
	case imports:
		return Import, nil
	}
	return Continue, nil
}

// hasHeardEnough reports whether a node on its own may serve, given the answers of the nodes in cluster-join. If it expects
// others, one must be ready to join it. An importer waits for all, since each may have files too.
func hasHeardEnough(f Facts, imports bool) bool {
	switch {
	case f.Expect <= 1:
		return f.Peers != PeersUnknown
	case imports:
		return f.Peers == AllNew
	}
	return f.Peers == AllNew || f.Peers == SomeNew
}
