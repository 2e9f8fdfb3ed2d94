// Package condition decides when a replica may vote, campaign, lead and count as available.
//
// A replica's condition is a Set of flags, which is empty if nothing is wrong. The table in this file lists what each flag
// forbids; a set forbids whatever any of its flags does. Other packages only raise flags and ask the methods of Set: package
// raftfsm for Raft's messages, and the packages of cluster for transfers, membership changes, probes, the pre-stop hook and the status.
//
// The answers are the methods MayVote, MayCampaign, MayLead with MayServe, MayReadAsFollower, MustHandOver, MayReplace and
// Available. They apply within these rules of the protocol, which no flag changes:
//
//   - Only the voters of a group vote and campaign. Learners and read replicas do neither, but may be available.
//   - A voter campaigns when it has had no leader for the election timeout, which grows after the process has been paused
//     (raftfsm/starvation.go). It wins only if its log is at least as recent as those of a majority. A sole voter does not wait:
//     it elects itself whenever it MayServe, and never hands over or steps aside.
//   - With lease reads, a voter promises its leader not to vote for the length of the lease, and delays its vote until then.
//   - A leader serves once it has applied the entries of earlier terms, and steps down when it loses contact with a
//     majority. While it serves, it passes the readiness probe whatever its flags, until its server stops.
//   - A leader transfers its role, to a voter that is caught up and MayReplace it, if it MustHandOver or is Resigning. If no
//     transfer succeeds it keeps leading, with two exceptions that step down: one that may not serve, and one with BadLinks
//     whose other voters can elect a leader among themselves.
package condition

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
)

// Set is the condition of a replica, or the part of it that all replicas of a node share.
type Set uint32

// Flags that a replica raises for itself.
const (
	Suspect    Set = 1 << iota // it may have lost entries that it acknowledged before they were synced
	Abstaining                 // it has lost durable entries, so its configuration may be outdated too

	// Damage raises Repairing, and further flags by its effect.
	Repairing     // the store or the log has damage, which no command may have needed yet
	Damaged       // records are unreadable, or a damaged entry could not be fetched from another replica
	Halted        // an entry needs damaged data, so none is applied until the repair
	AwaitingEntry // Raft needs a damaged entry to start; that entry may have changed the voters

	Backlogged // it has so many entries to apply that commits are passed to Raft in steps
	Behind     // applying a commit has taken 10 s beside long entries, or the leader was silent; ends when one takes under 1 s
	Copying    // it is receiving a copy of the shard, because it needs entries that the leader's log no longer has
	Leaderless // it knows no leader
	CutOff     // it hears from its leader, but cannot send it requests

	// Flags that describe the node, and so all its replicas. server/internal/clustering/health/DESIGN.md has the thresholds.
	SteppingAside  // the disk is stalled, and those of the other voters are not
	Resigning      // the node is giving its leaderships away: it is Stopping, or its disk or links are worse than its peers'
	Stopping       // the server is shutting down; it is also Resigning
	StalledDisk    // one disk operation has not returned for seconds
	Starting       // the server does not accept clients yet
	BadLinks       // most links to the other voters are bad, and the links between those are not
	Starved        // disk operations seem slow, because the process gets too little CPU time
	SlowDisk       // disk operations complete, but take several times as long as on the other voters
	UncheckedClock // the node has not compared its clock with a peer's since it started
	WrongClock     // the machine's clock disagrees with most peers, so the node uses their time
	Mismatched     // a directive that must be the same on all nodes has another value on most of them
	Indexing       // a search index is being built
	Recovering     // one of the node's other flags has ended only recently

	// Flags that follow from the cluster's metadata, or that another node adds when it asks for the replica's condition.
	// The replica's own readiness probe sees only Joining, and Lagging by MaxLagTime.
	Unresponsive // the node has not answered a request for its status
	Failed       // as a successor, the node is unfit for a reason that has no flag here, such as not answering
	Joining      // the replica is still being added to its group
	Stuck        // according to the leader, it acknowledges no entries
	Lagging      // it lacks more than the limits below allow; before a promotion, unapplied ones count too
)

// The committed entries that a replica may lack without Lagging.
const (
	MaxLag      = 1000
	MaxLagBytes = 16 << 20
	MaxLagTime  = 2 * time.Second // for which it may lack any of them
)

// right is something that a flag can forbid.
type right uint16

const (
	vote           right = 1 << iota // answer a request for a vote
	voteInMajority                   // be a voter or the candidate in an election that is not unanimous
	campaign                         // ask for votes
	takeOver                         // accept a transfer of leadership
	lead                             // send entries and heartbeats, once elected
	serve                            // accept reads and writes, once elected
	keepLeading                      // stay the leader although another voter could take over
	available                        // count as a substitute for a lost replica, and as ready for clients
	readAsFollower                   // answer linearizable reads instead of forwarding them, and hold a lease
)

// rule is the meaning of a flag.
type rule struct {
	flag    Set
	name    string // in the APIs; it never changes
	reason  string // the predicate of a sentence about the replica or its node
	forbids right
	// yield is the number of election timeouts for which the replica lets others campaign first, but at most for maxYield,
	// if that is set. It must be electable in the end, because it may have the longest log.
	yield    time.Duration
	maxYield time.Duration
	// unfit is set if the flag makes the node a worse successor; see MayReplace. Flags that forbid takeOver need not set it.
	unfit bool
}

// rules lists the flags, the most serious first.
var rules = [...]rule{
	{flag: Unresponsive, name: "unresponsive", reason: "does not answer", forbids: available},
	{flag: Stopping, name: "stopping", reason: "is stopping", forbids: readAsFollower, unfit: true},
	{flag: SteppingAside, name: "stepping-aside", reason: "is on a stalled disk", forbids: campaign | takeOver | lead | serve | available | readAsFollower},
	{flag: StalledDisk, name: "stalled-disk", reason: "has a stalled disk", forbids: readAsFollower, unfit: true},
	{flag: Leaderless, name: "leaderless", reason: "has no leader", forbids: available},
	{flag: Joining, name: "joining", reason: "is still being copied", forbids: available},
	{flag: Repairing, name: "repairing", reason: "is being repaired", forbids: available},
	{flag: AwaitingEntry, name: "awaiting-entry", reason: "needs a damaged log entry", forbids: campaign | takeOver | serve | keepLeading | available | readAsFollower},
	{flag: Halted, name: "halted", reason: "applies no entries until it is repaired", forbids: takeOver | serve | keepLeading | available | readAsFollower, yield: 6},
	{flag: Damaged, name: "damaged", reason: "is damaged", forbids: takeOver | keepLeading | available | readAsFollower, yield: 3, unfit: true},
	{flag: CutOff, name: "cut-off", reason: "cannot reach its leader", forbids: available},
	{flag: Copying, name: "copying", reason: "is receiving a copy of the shard", forbids: available},
	{flag: Stuck, name: "stuck", reason: "acknowledges no entries of its leader", forbids: available},
	{flag: Behind, name: "behind", reason: "has not applied its log yet", forbids: available},
	{flag: Lagging, name: "lagging", reason: "lacks recent writes", forbids: available},
	{flag: Abstaining, name: "abstaining", reason: "has lost its log, and has not caught up yet", forbids: vote | voteInMajority | campaign | takeOver | available | readAsFollower},
	{flag: Suspect, name: "suspect", reason: "may have lost entries, and has not caught up yet", forbids: voteInMajority | takeOver | available},
	{flag: UncheckedClock, name: "unchecked-clock", reason: "has not compared its clock with another node's yet", forbids: campaign | takeOver | available},
	{flag: Backlogged, name: "backlogged", reason: "has a backlog of entries to apply", forbids: takeOver | readAsFollower, yield: 10, maxYield: 5 * time.Second},
	{flag: Starting, name: "starting", reason: "does not accept clients yet", unfit: true},
	{flag: Failed, name: "failed", reason: "is flagged as failed, or does not answer", unfit: true},
	{flag: BadLinks, name: "bad-links", reason: "has bad links to the other voters", forbids: readAsFollower, yield: 16, unfit: true}, // after a step-down, its delayed messages may arrive for seconds
	{flag: Starved, name: "starved", reason: "lacks CPU time", unfit: true},
	{flag: SlowDisk, name: "slow-disk", reason: "has a slow disk", forbids: readAsFollower, unfit: true},
	{flag: WrongClock, name: "wrong-clock", reason: "has a clock that differs from most nodes", unfit: true},
	{flag: Mismatched, name: "mismatched", reason: "differs from most nodes in a directive that must be the same on all", yield: 2, unfit: true},
	{flag: Resigning, name: "resigning", reason: "is giving up its leaderships", forbids: takeOver},
	{flag: Indexing, name: "indexing", reason: "is building search indexes", unfit: true},
	{flag: Recovering, name: "recovering", reason: "has been fit to lead only briefly", unfit: true},
}

// When returns s if is holds, and otherwise the empty set.
func (s Set) When(is bool) Set {
	if is {
		return s
	}
	return 0
}

// Has reports whether s has any of the given flags.
func (s Set) Has(flags Set) bool { return s&flags != 0 }

// first returns the most serious rule of s that matches, or nil.
func (s Set) first(matches func(*rule) bool) *rule {
	for i := 0; s != 0 && i < len(rules); i++ {
		if r := &rules[i]; s.Has(r.flag) && matches(r) {
			return r
		}
	}
	return nil
}

func (s Set) obstacle(to right) *rule {
	return s.first(func(r *rule) bool { return r.forbids&to != 0 })
}

func (s Set) allows(to right) bool { return s == 0 || s.obstacle(to) == nil }

// MayVote reports whether the replica answers requests for its vote.
func (s Set) MayVote() bool { return s.allows(vote) }

// MayVoteInMajority reports whether the replica takes part in elections as usual. If not, its vote, and any vote for it,
// counts only in a unanimous election.
func (s Set) MayVoteInMajority() bool { return s.allows(voteInMajority) }

// MayCampaign reports whether the replica may ask for votes, after it has been without a leader for the given time.
func (s Set) MayCampaign(leaderless, electionTimeout time.Duration) bool {
	return s.allows(campaign) && s.first(func(r *rule) bool {
		return r.yield > 0 && leaderless < r.yield*electionTimeout && (r.maxYield == 0 || leaderless < r.maxYield)
	}) == nil
}

// CheckTakeOver returns an error if the replica must reject a transfer of leadership.
func (s Set) CheckTakeOver() error {
	if r := s.obstacle(takeOver); r != nil {
		return errors.New("the replica " + r.reason)
	}
	return nil
}

// MayLead reports whether a replica that was elected sends entries and heartbeats. If not, it is soon deposed.
func (s Set) MayLead() bool { return s.allows(lead) }

// MayServe reports whether a replica that was elected accepts reads and writes.
func (s Set) MayServe() bool { return s.allows(serve) }

// MayReadAsFollower reports whether a follower answers linearizable reads itself. If not, it forwards them.
func (s Set) MayReadAsFollower() bool { return s.allows(readAsFollower) }

// MustHandOver reports whether the replica transfers its leadership as soon as another voter can take over.
func (s Set) MustHandOver() bool { return !s.allows(keepLeading) }

// Available reports whether the replica can stand in for a lost one, and serve clients through its leader. Only such replicas
// pass the readiness probe as followers, are promoted to voters, let other nodes stop, and count towards the failures that a
// shard tolerates.
func (s Set) Available() bool { return s.allows(available) }

// Reason returns why the replica is not Available, as the predicate of a sentence, or "".
func (s Set) Reason() string {
	if r := s.obstacle(available); r != nil {
		return r.reason
	}
	return ""
}

// Describe returns the predicate of a sentence about the most serious flag.
func (s Set) Describe() string {
	if r := s.first(func(*rule) bool { return true }); r != nil {
		return r.reason
	}
	return "is fit to lead"
}

// Fitness returns the most serious of the flags that count when a leader chooses its successor, or the empty set.
func (s Set) Fitness() Set {
	if r := s.first(func(r *rule) bool { return r.unfit }); r != nil {
		return r.flag
	}
	return 0
}

// CompareFitness returns a negative number if s is fitter to lead than other, and a positive one if it is less fit.
func (s Set) CompareFitness(other Set) int {
	position := func(flag Set) uint { // the empty set comes last
		return uint(slices.IndexFunc(rules[:], func(r rule) bool { return r.flag == flag }))
	}
	return cmp.Compare(position(other.Fitness()), position(s.Fitness()))
}

// MayReplace is the rule for every leadership transfer. It reports whether a node in condition s may take over from a leader.
// optional is true for a transfer that only serves balance, which needs a node that has been fit for some time.
//
// Any other transfer may also go to an unfit node, if the leader is worse: a stopping leader does better to hand over to a slow
// disk than to leave an election. Worse means earlier in rules. A node that is only Recovering takes over from any leader. All
// replicas build a new index at the same time, so that prevents no such transfer.
func (s Set) MayReplace(leader Set, optional bool) bool {
	switch {
	case optional:
		return s.Fitness() == 0
	case s.CompareFitness(StalledDisk) >= 0:
		return false
	}
	return s.CompareFitness(Recovering) <= 0 || s.CompareFitness(leader) < 0 || s.Fitness() == Indexing && leader.Fitness() == Indexing
}

// String returns the names of the flags, separated by commas, the most serious first.
func (s Set) String() string {
	var names []string
	for i := range rules {
		if s.Has(rules[i].flag) {
			names = append(names, rules[i].name)
		}
	}
	return strings.Join(names, ",")
}

// Parse is the inverse of String. It ignores the flags of later releases.
func Parse(text string) (s Set) {
	for name := range strings.SplitSeq(text, ",") {
		for i := range rules {
			s |= rules[i].flag.When(rules[i].name == name)
		}
	}
	return s
}
