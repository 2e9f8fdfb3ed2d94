package status

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/condition"
)

// RecoverRequest is a request to recover shards that have lost their quorum.
type RecoverRequest struct {
	Shards         []uint32 `json:"shards,omitempty" doc:"The shards, unless all is set"`
	All            bool     `json:"all,omitempty" doc:"Recover every shard that has lost its quorum"`
	FromBackup     bool     `json:"from_backup,omitempty" doc:"Restore the shards from backup-to; with all, only those without a survivor that is as recent"`
	Empty          bool     `json:"empty,omitempty" doc:"Start the shards without keys; with all, only those without a survivor or a backup"`
	AcceptDataLoss bool     `json:"accept_data_loss,omitempty" doc:"Begin the recovery; otherwise only the plan is returned"`
}

// Check returns a refusal if the request contradicts itself or the metadata.
func (q *RecoverRequest) Check(d *metadata.Cluster) error {
	switch {
	case q.All == (len(q.Shards) > 0):
		return metadata.Refuse("name the shards to recover, or use --all, but not both")
	case q.FromBackup && q.Empty && !q.All:
		return metadata.Refuse("--from-backup and --empty can be combined only with --all")
	case (q.FromBackup || q.Empty) && d.Source != "":
		return metadata.Refuse("a standby can recover a shard only from a surviving replica: create the standby again")
	}
	for _, id := range q.Shards {
		if d.Shard(id) == nil {
			return metadata.Refuse("there is no shard %d", id)
		}
	}
	return nil
}

// RecoveryPlan describes a recovery of shards.
type RecoveryPlan struct {
	Lost    []metadata.Node   `json:"lost" doc:"The nodes that are given up"`
	Shards  []PlannedRecovery `json:"shards"`
	Version uint64            `json:"version,omitempty" doc:"Version of the cluster metadata in which the recovery has begun; absent for a plan alone"`
}

// PlannedRecovery is one shard's part of a RecoveryPlan.
type PlannedRecovery struct {
	Shard   uint32                  `json:"shard"`
	Source  metadata.RecoverySource `json:"source,omitempty" enum:"survivor,backup,empty" doc:"Absent if the request allows no source that exists"`
	Node    metadata.NodeID         `json:"node,omitempty" doc:"The node that has the shard's only replica at first"`
	Client  string                  `json:"client,omitempty" doc:"Its client address"`
	State   ShardState              `json:"state" doc:"The last entry of the source"`
	Archive *ArchivedState          `json:"archive,omitempty" doc:"What backup-to has of the shard, whether or not it is the source"`
	Notes   []string                `json:"notes,omitempty" doc:"For operators: better sources, or why there is none"`
}

// RecoveryReport is the status of a recovery in progress.
type RecoveryReport struct {
	metadata.Recovery
	Node    metadata.NodeID `json:"node" doc:"The node that prepares the shard"`
	Trouble string          `json:"trouble,omitempty" doc:"Why its last attempt has failed"`
}

// RecoveryPlanner chooses the shards of a recovery and their sources. It does no I/O.
type RecoveryPlanner struct {
	Request  *RecoverRequest
	Metadata *metadata.Cluster
	Report   *Report
	Remains  map[metadata.NodeID]NodeRemains // of the nodes that answer
	Archives map[uint32]ArchiveResult
	founded  map[metadata.NodeID]int // the shards that the plan has put on each node
}

// ArchiveResult is the result of Recoveries.FindBackup.
type ArchiveResult struct {
	State ArchivedState
	Err   error
}

// Candidates returns the shards that the request covers, and that may have lost their quorum.
func (p *RecoveryPlanner) Candidates() (groups []GroupReport) {
	for _, g := range p.Report.Groups[1:] {
		if slices.Contains(p.Request.Shards, g.Group) || p.Request.All && (!p.Report.isLed(&g) || g.Recovery != nil) {
			groups = append(groups, g)
		}
	}
	return groups
}

// isLed reports whether a group has a leader, and a majority of its voters' nodes answer. A leader that has just lost its
// followers keeps its role for a few seconds.
func (r *Report) isLed(g *GroupReport) bool {
	answering := 0
	for _, v := range g.Replicas {
		if v.Votes() && r.answers(v.Node) {
			answering++
		}
	}
	return g.Leader != "" && 2*answering > g.Voters
}

// answers reports whether a node has answered the survey.
func (r *Report) answers(id metadata.NodeID) bool {
	return slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.ID == id && n.Answers })
}

// MissingNodes returns the nodes of some groups that have not answered the survey.
func (r *Report) MissingNodes(groups []GroupReport) (missing []metadata.NodeID) {
	for _, n := range r.Nodes {
		isMember := func(g GroupReport) bool {
			return slices.ContainsFunc(g.Replicas, func(replica ReplicaReport) bool { return replica.Node == n.ID })
		}
		if !n.Answers && slices.ContainsFunc(groups, isMember) {
			missing = append(missing, n.ID)
		}
	}
	return missing
}

// CheckDead returns a refusal unless a shard needs a recovery.
func (p *RecoveryPlanner) CheckDead(g *GroupReport) error {
	if r := g.Recovery; r != nil {
		if p.Request.All && r.Trouble == "" && p.Report.answers(r.Node) {
			return metadata.Refuse("shard %d is already being recovered", g.Group)
		}
		return nil
	}
	if p.Request.FromBackup && !p.Request.All && g.hasOnlyDamagedData() {
		return nil
	}
	if p.Report.isLed(g) {
		return metadata.Refuse("shard %d has a quorum, and node %s leads it", g.Group, p.Report.NameOf(g.Leader))
	}
	desired, _ := p.Metadata.Desired(g.Group)
	var voters, trusted, willing int
	for _, v := range g.Replicas {
		if !v.Votes() && (g.Voters > 0 || !slices.Contains(desired, v.Node)) { // without a survivor, no configuration is known
			continue
		}
		voters++
		c := condition.Parse(v.Condition)
		remains, isStored := p.Remains[v.Node].Replicas[g.Group]
		if !p.Report.answers(v.Node) || remains.Fenced || c&condition.Abstaining != 0 {
			continue
		}
		// A node that answers without an open replica is about to open it, unless that has moved away while the survivors were down.
		if !v.Answers && !isStored && !v.Wanted {
			continue
		}
		if g.Voters == 0 && v.Answers { // it is empty, so it is not a member yet
			continue
		}
		willing++
		if c.MayVoteInMajority() {
			trusted++
		}
	}
	if 2*trusted > voters || willing == voters {
		return metadata.Refuse("shard %d has no leader, but enough of its voters answer to elect one: if that lasts, check their links and disks, or stop the nodes that are to be given up", g.Group)
	}
	return nil
}

// checkUnreachable returns a refusal if another node reaches one of the nodes that the plan gives up.
func (p *RecoveryPlanner) checkUnreachable(lost []metadata.NodeID) error {
	for _, n := range p.Report.Nodes {
		for _, id := range p.Remains[n.ID].Reached {
			if slices.Contains(lost, id) {
				return metadata.Refuse("node %s still answers node %s: repair its links, or stop it for good", p.Report.NameOf(id), n.Client)
			}
		}
		for _, id := range p.Remains[n.ID].LeftBehind {
			if slices.Contains(lost, id) {
				return metadata.Refuse("node %s still runs in the cluster from before the recovery: stop it, and keep its data with "+
					"the larder cluster recover --join that the recovery has printed", p.Report.NameOf(id))
			}
		}
	}
	return nil
}

// Plan returns the plan, and the Op that begins it. A shard of the plan may lack a source. now is in Unix milliseconds.
func (p *RecoveryPlanner) Plan(now int64) (plan RecoveryPlan, op metadata.RecoverShards, err error) {
	var dead []GroupReport
	for _, g := range p.Candidates() {
		if err := p.CheckDead(&g); err == nil {
			dead = append(dead, g)
		} else if !p.Request.All {
			return plan, op, err
		}
	}
	op.Lost = p.Report.MissingNodes(dead)
	if err := p.checkUnreachable(op.Lost); err != nil {
		return plan, op, err
	}
	plan = RecoveryPlan{Lost: []metadata.Node{}, Shards: []PlannedRecovery{}}
	for _, id := range op.Lost {
		plan.Lost = append(plan.Lost, *p.Metadata.Node(id))
	}
	for _, r := range p.Remains {
		op.KnownFence, op.TokenLead = max(op.KnownFence, r.KnownFence), max(op.TokenLead, r.TokenLead)
	}
	p.founded = map[metadata.NodeID]int{}
	for _, g := range dead {
		one := p.planShard(g.Group)
		plan.Shards = append(plan.Shards, one)
		op.Shards = append(op.Shards, p.operationFor(&one, now))
	}
	return plan, op, nil
}

// operationFor returns the part of the Op that begins one shard's recovery.
func (p *RecoveryPlanner) operationFor(one *PlannedRecovery, now int64) metadata.ShardRecovery {
	s, r := p.Metadata.Shard(one.Shard), metadata.Recovery{Source: one.Source, Begun: now}
	if one.Source == metadata.FromBackup {
		r.Cluster = one.Archive.Cluster
	}
	r.Term = p.Archives[s.ID].State.Term
	for _, remains := range p.Remains {
		r.Term = max(r.Term, remains.Replicas[s.ID].Term)
	}
	return metadata.ShardRecovery{Shard: s.ID, Founder: one.Node, Fence: s.Fence, Term: s.Term, Recovery: r}
}

// planShard chooses the source of a dead shard, and its founder.
func (p *RecoveryPlanner) planShard(shard uint32) PlannedRecovery {
	q, one := p.Request, PlannedRecovery{Shard: shard}
	note := func(format string, args ...any) { one.Notes = append(one.Notes, fmt.Sprintf(format, args...)) }
	survivor, best := p.bestSurvivor(shard)
	archive := p.Archives[shard]
	if archive.Err == nil {
		one.Archive = &archive.State
	}
	archiveHasKeys := !p.Metadata.Shard(shard).OmitsKeys
	archiveIsBetter := one.Archive != nil && (survivor == "" || archiveHasKeys && (best.Damaged || archive.State.isAfter(best.ShardState)))
	hasNoBackup := errors.Is(archive.Err, metadata.ErrRefused)
	switch {
	case q.FromBackup && one.Archive != nil && (!q.All || archiveIsBetter && archive.State.Shortfall == ""):
		one.Source, one.Node, one.State = metadata.FromBackup, p.chooseFounder(metadata.FromBackup), archive.State.ShardState
	case q.FromBackup && !q.All:
	case q.Empty && (!q.All || survivor == "" && hasNoBackup):
		one.Source, one.Node = metadata.FromNothing, p.chooseFounder(metadata.FromNothing)
	case survivor != "":
		one.Source, one.Node, one.State = metadata.FromSurvivor, survivor, best.ShardState
	}
	if one.Source != "" {
		one.Client = p.Report.NameOf(one.Node)
		p.founded[one.Node]++
	}

	switch {
	case survivor == "" && one.Source == "" && q.Empty && !hasNoBackup:
		note("no replica has survived, but backup-to may have the shard: restore it with --from-backup, or name the shard to empty it nevertheless")
	case survivor == "" && one.Source == "":
		note("no replica has survived: use --from-backup, or --empty")
	case survivor == "":
	case one.Source == metadata.FromSurvivor && best.Damaged:
		note("every surviving replica is damaged, so some keys may be unreadable")
	case one.Source != metadata.FromSurvivor && best.isAfter(one.State):
		note("node %s has a more recent replica, which is set aside", p.Report.NameOf(survivor))
	}
	if one.Source == metadata.FromNothing && p.Metadata.DefinitionsOf(keyspace.IndexedDB).TooLarge {
		note("the definitions of the search indexes exceed %d KB, so those that no other shard has must be created again", metadata.MaxIndexCopyBytes>>10)
	}
	if one.Source == metadata.FromBackup && !archiveHasKeys {
		note("its databases have BACKUP no, so it is restored without keys")
	}
	if one.Source == metadata.FromNothing && !p.Report.hasLiveReplica(one.Node) {
		note("no other shard has a leader, so functions may have to be loaded again")
	}
	switch {
	case one.Archive != nil && one.Archive.Shortfall != "" && one.Source == metadata.FromBackup:
		note("the backup lacks archived writes: %s", one.Archive.Shortfall)
	case one.Archive != nil && one.Archive.Shortfall != "" && archiveIsBetter:
		note("name the shard with --from-backup to accept a backup that lacks archived writes: %s", one.Archive.Shortfall)
	case archiveIsBetter && one.Source != metadata.FromBackup:
		note("backup-to has a more recent or intact state, which --from-backup restores")
	case archive.Err != nil && (q.FromBackup || q.Empty && !hasNoBackup):
		note("no backup can be used: %v", archive.Err)
	}
	return one
}

// bestSurvivor returns the most recent replica of a shard that is intact, or else the most recent damaged one. Nothing could
// repair that. The node is "" if all replicas are lost or empty.
func (p *RecoveryPlanner) bestSurvivor(shard uint32) (node metadata.NodeID, best ReplicaRemains) {
	for _, n := range p.Report.Nodes {
		r := p.Remains[n.ID].Replicas[shard]
		switch {
		case r.Index == 0:
		case node == "", best.Damaged && !r.Damaged, best.Damaged == r.Damaged && r.isAfter(best.ShardState):
			node, best = n.ID, r
		}
	}
	return node, best
}

// chooseFounder returns the node on which a shard without a survivor starts: of the suitable ones, that with the fewest shards
// of this plan, and then with the most room.
func (p *RecoveryPlanner) chooseFounder(source metadata.RecoverySource) metadata.NodeID {
	unsuited := func(n NodeReport) int {
		switch {
		case source == metadata.FromNothing && !p.Report.hasLiveReplica(n.ID): // it copies the definitions from such a replica
			return 2
		case n.ReadsOnly || n.State == metadata.NodeDraining:
			return 1
		}
		return 0
	}
	room := func(n NodeReport) int64 {
		if n.Space == nil {
			return 0
		}
		return n.Space.Capacity.Disk - n.Space.Used.Disk
	}
	nodes := slices.DeleteFunc(slices.Clone(p.Report.Nodes), func(n NodeReport) bool { return !n.Answers })
	return slices.MinFunc(nodes, func(a, b NodeReport) int {
		return cmp.Or(unsuited(a)-unsuited(b), p.founded[a.ID]-p.founded[b.ID], cmp.Compare(room(b), room(a)))
	}).ID
}

// hasLiveReplica reports whether a node has an available replica of a shard with a leader.
func (r *Report) hasLiveReplica(id metadata.NodeID) bool {
	return slices.ContainsFunc(r.Groups[1:], func(g GroupReport) bool {
		return r.isLed(&g) && slices.ContainsFunc(g.Replicas, func(v ReplicaReport) bool { return v.Node == id && v.Available() })
	})
}

// CheckSources returns a refusal if a shard of the plan has no source.
func (plan *RecoveryPlan) CheckSources() error {
	for _, one := range plan.Shards {
		if one.Source == "" {
			return metadata.Refuse("shard %d: %s", one.Shard, strings.Join(one.Notes, "; "))
		}
	}
	return nil
}

// recoveryWarning describes the recoveries in progress, or returns "".
func (r *Report) recoveryWarning() string {
	var running, sentences []string
	for _, g := range r.Groups {
		switch one := g.Recovery; {
		case one == nil:
		case !r.answers(one.Node):
			sentences = append(sentences, fmt.Sprintf("The recovery of shard %d waits for node %s: start it, or run larder cluster recover-shard %[1]d again.", g.Group, r.NameOf(one.Node)))
		case one.Trouble != "":
			sentences = append(sentences, fmt.Sprintf("The recovery of shard %d has failed, and is being retried: %s.", g.Group, one.Trouble))
		default:
			running = append(running, GroupName(g.Group))
		}
	}
	if sentences = sentences[:min(len(sentences), maxListed)]; len(running) > 0 {
		sentences = append(sentences, SentenceFor(running, "is being recovered.", "are being recovered."))
	}
	return strings.Join(sentences, " ")
}
