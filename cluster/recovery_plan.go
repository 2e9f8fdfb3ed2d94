package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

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

// check returns a refusal if the request contradicts itself or the metadata.
func (q *RecoverRequest) check(d *Document) error {
	switch {
	case q.All == (len(q.Shards) > 0):
		return refuse("name the shards to recover, or use --all, but not both")
	case q.FromBackup && q.Empty && !q.All:
		return refuse("--from-backup and --empty can be combined only with --all")
	case (q.FromBackup || q.Empty) && d.Source != "":
		return refuse("a standby can recover a shard only from a surviving replica: create the standby again")
	}
	for _, id := range q.Shards {
		if d.Shard(id) == nil {
			return refuse("there is no shard %d", id)
		}
	}
	return nil
}

// RecoveryPlan describes a recovery of shards.
type RecoveryPlan struct {
	Lost    []Node            `json:"lost" doc:"The nodes that are given up"`
	Shards  []PlannedRecovery `json:"shards"`
	Version uint64            `json:"version,omitempty" doc:"Version of the cluster metadata in which the recovery has begun; absent for a plan alone"`
}

// PlannedRecovery is one shard's part of a RecoveryPlan.
type PlannedRecovery struct {
	Shard   uint32         `json:"shard"`
	Source  RecoverySource `json:"source,omitempty" enum:"survivor,backup,empty" doc:"Absent if the request allows no source that exists"`
	Node    NodeID         `json:"node,omitempty" doc:"The node that has the shard's only replica at first"`
	Client  string         `json:"client,omitempty" doc:"Its client address"`
	State   ShardState     `json:"state" doc:"The last entry of the source"`
	Archive *ArchivedState `json:"archive,omitempty" doc:"What backup-to has of the shard, whether or not it is the source"`
	Notes   []string       `json:"notes,omitempty" doc:"For operators: better sources, or why there is none"`
}

// RecoveryReport is the status of a recovery in progress.
type RecoveryReport struct {
	Recovery
	Node    NodeID `json:"node" doc:"The node that prepares the shard"`
	Trouble string `json:"trouble,omitempty" doc:"Why its last attempt has failed"`
}

// recoveryPlanner chooses the shards of a recovery and their sources. It does no I/O.
type recoveryPlanner struct {
	request  *RecoverRequest
	md       *Document
	report   *Report
	remains  map[NodeID]NodeRemains // of the nodes that answer
	archives map[uint32]archiveResult
	founded  map[NodeID]int // the shards that the plan has put on each node
}

// archiveResult is the result of Recoveries.FindBackup.
type archiveResult struct {
	state ArchivedState
	err   error
}

// candidates returns the shards that the request covers, and that may have lost their quorum.
func (p *recoveryPlanner) candidates() (groups []GroupReport) {
	for _, g := range p.report.Groups[1:] {
		if slices.Contains(p.request.Shards, g.Group) || p.request.All && (!p.report.isLed(&g) || g.Recovery != nil) {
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
func (r *Report) answers(id NodeID) bool {
	return slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.ID == id && n.Answers })
}

// missingNodes returns the nodes of some groups that have not answered the survey.
func (r *Report) missingNodes(groups []GroupReport) (missing []NodeID) {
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

// checkDead returns a refusal unless a shard needs a recovery.
func (p *recoveryPlanner) checkDead(g *GroupReport) error {
	if r := g.Recovery; r != nil {
		if p.request.All && r.Trouble == "" && p.report.answers(r.Node) {
			return refuse("shard %d is already being recovered", g.Group)
		}
		return nil
	}
	if p.request.FromBackup && !p.request.All && g.hasOnlyDamagedData() {
		return nil
	}
	if p.report.isLed(g) {
		return refuse("shard %d has a quorum, and node %s leads it", g.Group, p.report.nameOf(g.Leader))
	}
	desired, _ := p.md.Desired(g.Group)
	var voters, trusted, willing int
	for _, v := range g.Replicas {
		if !v.Votes() && (g.Voters > 0 || !slices.Contains(desired, v.Node)) { // without a survivor, no configuration is known
			continue
		}
		voters++
		c := condition.Parse(v.Condition)
		remains, isStored := p.remains[v.Node].Replicas[g.Group]
		if !p.report.answers(v.Node) || remains.Fenced || c&condition.Abstaining != 0 {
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
		return refuse("shard %d has no leader, but enough of its voters answer to elect one: if that lasts, check their links and disks, or stop the nodes that are to be given up", g.Group)
	}
	return nil
}

// checkUnreachable returns a refusal if another node reaches one of the nodes that the plan gives up.
func (p *recoveryPlanner) checkUnreachable(lost []NodeID) error {
	for _, n := range p.report.Nodes {
		for _, id := range p.remains[n.ID].Reached {
			if slices.Contains(lost, id) {
				return refuse("node %s still answers node %s: repair its links, or stop it for good", p.report.nameOf(id), n.Client)
			}
		}
		for _, id := range p.remains[n.ID].LeftBehind {
			if slices.Contains(lost, id) {
				return refuse("node %s still runs in the cluster from before the recovery: stop it, and keep its data with "+
					"the larder cluster recover --join that the recovery has printed", p.report.nameOf(id))
			}
		}
	}
	return nil
}

// plan returns the plan, and the Op that begins it. A shard of the plan may lack a source. now is in Unix milliseconds.
func (p *recoveryPlanner) plan(now int64) (plan RecoveryPlan, op recoverShards, err error) {
	var dead []GroupReport
	for _, g := range p.candidates() {
		if err := p.checkDead(&g); err == nil {
			dead = append(dead, g)
		} else if !p.request.All {
			return plan, op, err
		}
	}
	op.Lost = p.report.missingNodes(dead)
	if err := p.checkUnreachable(op.Lost); err != nil {
		return plan, op, err
	}
	plan = RecoveryPlan{Lost: []Node{}, Shards: []PlannedRecovery{}}
	for _, id := range op.Lost {
		plan.Lost = append(plan.Lost, *p.md.Node(id))
	}
	for _, r := range p.remains {
		op.KnownFence, op.TokenLead = max(op.KnownFence, r.KnownFence), max(op.TokenLead, r.TokenLead)
	}
	p.founded = map[NodeID]int{}
	for _, g := range dead {
		one := p.planShard(g.Group)
		plan.Shards = append(plan.Shards, one)
		op.Shards = append(op.Shards, p.operationFor(&one, now))
	}
	return plan, op, nil
}

// operationFor returns the part of the Op that begins one shard's recovery.
func (p *recoveryPlanner) operationFor(one *PlannedRecovery, now int64) shardRecovery {
	s, r := p.md.Shard(one.Shard), Recovery{Source: one.Source, Begun: now}
	if one.Source == FromBackup {
		r.Cluster = one.Archive.Cluster
	}
	r.Term = p.archives[s.ID].state.Term
	for _, remains := range p.remains {
		r.Term = max(r.Term, remains.Replicas[s.ID].Term)
	}
	return shardRecovery{Shard: s.ID, Founder: one.Node, Fence: s.Fence, Term: s.Term, Recovery: r}
}

// planShard chooses the source of a dead shard, and its founder.
func (p *recoveryPlanner) planShard(shard uint32) PlannedRecovery {
	q, one := p.request, PlannedRecovery{Shard: shard}
	note := func(format string, args ...any) { one.Notes = append(one.Notes, fmt.Sprintf(format, args...)) }
	survivor, best := p.bestSurvivor(shard)
	archive := p.archives[shard]
	if archive.err == nil {
		one.Archive = &archive.state
	}
	archiveHasKeys := !p.md.Shard(shard).OmitsKeys
	archiveIsBetter := one.Archive != nil && (survivor == "" || archiveHasKeys && (best.Damaged || archive.state.isAfter(best.ShardState)))
	hasNoBackup := errors.Is(archive.err, ErrRefused)
	switch {
	case q.FromBackup && one.Archive != nil && (!q.All || archiveIsBetter && archive.state.Shortfall == ""):
		one.Source, one.Node, one.State = FromBackup, p.chooseFounder(FromBackup), archive.state.ShardState
	case q.FromBackup && !q.All:
	case q.Empty && (!q.All || survivor == "" && hasNoBackup):
		one.Source, one.Node = FromNothing, p.chooseFounder(FromNothing)
	case survivor != "":
		one.Source, one.Node, one.State = FromSurvivor, survivor, best.ShardState
	}
	if one.Source != "" {
		one.Client = p.report.nameOf(one.Node)
		p.founded[one.Node]++
	}

	switch {
	case survivor == "" && one.Source == "" && q.Empty && !hasNoBackup:
		note("no replica has survived, but backup-to may have the shard: restore it with --from-backup, or name the shard to empty it nevertheless")
	case survivor == "" && one.Source == "":
		note("no replica has survived: use --from-backup, or --empty")
	case survivor == "":
	case one.Source == FromSurvivor && best.Damaged:
		note("every surviving replica is damaged, so some keys may be unreadable")
	case one.Source != FromSurvivor && best.isAfter(one.State):
		note("node %s has a more recent replica, which is set aside", p.report.nameOf(survivor))
	}
	switch {
	case one.Source != FromNothing:
	case p.md.Level() < DefinitionsLevel && (len(p.md.Placements) > 0 || !p.report.hasLiveReplica(one.Node)):
		note("the upgrade is not finalized, so search indexes and feeds that no other shard has must be created again")
	case p.md.DefinitionsOf(keyspace.IndexedDB).TooLarge:
		note("the definitions of the search indexes exceed %d KB, so those that no other shard has must be created again", maxIndexCopyBytes>>10)
	}
	if one.Source == FromBackup && !archiveHasKeys {
		note("its databases have BACKUP no, so it is restored without keys")
	}
	if one.Source == FromNothing && !p.report.hasLiveReplica(one.Node) {
		note("no other shard has a leader, so functions may have to be loaded again")
	}
	switch {
	case one.Archive != nil && one.Archive.Shortfall != "" && one.Source == FromBackup:
		note("the backup lacks archived writes: %s", one.Archive.Shortfall)
	case one.Archive != nil && one.Archive.Shortfall != "" && archiveIsBetter:
		note("name the shard with --from-backup to accept a backup that lacks archived writes: %s", one.Archive.Shortfall)
	case archiveIsBetter && one.Source != FromBackup:
		note("backup-to has a more recent or intact state, which --from-backup restores")
	case archive.err != nil && (q.FromBackup || q.Empty && !hasNoBackup):
		note("no backup can be used: %v", archive.err)
	}
	return one
}

// bestSurvivor returns the most recent replica of a shard that is intact, or else the most recent damaged one. Nothing could
// repair that. The node is "" if all replicas are lost or empty.
func (p *recoveryPlanner) bestSurvivor(shard uint32) (node NodeID, best ReplicaRemains) {
	for _, n := range p.report.Nodes {
		r := p.remains[n.ID].Replicas[shard]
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
func (p *recoveryPlanner) chooseFounder(source RecoverySource) NodeID {
	unsuited := func(n NodeReport) int {
		switch {
		case source == FromNothing && !p.report.hasLiveReplica(n.ID): // it copies the definitions from such a replica
			return 2
		case n.ReadsOnly || n.State == NodeDraining:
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
	nodes := slices.DeleteFunc(slices.Clone(p.report.Nodes), func(n NodeReport) bool { return !n.Answers })
	return slices.MinFunc(nodes, func(a, b NodeReport) int {
		return cmp.Or(unsuited(a)-unsuited(b), p.founded[a.ID]-p.founded[b.ID], cmp.Compare(room(b), room(a)))
	}).ID
}

// hasLiveReplica reports whether a node has an available replica of a shard with a leader.
func (r *Report) hasLiveReplica(id NodeID) bool {
	return slices.ContainsFunc(r.Groups[1:], func(g GroupReport) bool {
		return r.isLed(&g) && slices.ContainsFunc(g.Replicas, func(v ReplicaReport) bool { return v.Node == id && v.Available() })
	})
}

// checkSources returns a refusal if a shard of the plan has no source.
func (plan *RecoveryPlan) checkSources() error {
	for _, one := range plan.Shards {
		if one.Source == "" {
			return refuse("shard %d: %s", one.Shard, strings.Join(one.Notes, "; "))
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
			sentences = append(sentences, fmt.Sprintf("The recovery of shard %d waits for node %s: start it, or run larder cluster recover-shard %[1]d again.", g.Group, r.nameOf(one.Node)))
		case one.Trouble != "":
			sentences = append(sentences, fmt.Sprintf("The recovery of shard %d has failed, and is being retried: %s.", g.Group, one.Trouble))
		default:
			running = append(running, GroupName(g.Group))
		}
	}
	if sentences = sentences[:min(len(sentences), maxListed)]; len(running) > 0 {
		sentences = append(sentences, sentenceFor(running, "is being recovered.", "are being recovered."))
	}
	return strings.Join(sentences, " ")
}
