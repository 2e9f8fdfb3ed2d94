package paths

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// outcome is everything that a run can affect.
type outcome struct {
	reply         string
	digest        uint64
	notifications string
	lookups       string
	hits, misses  int
	accessed      string // the keys whose recency has changed; loading a cold key changes it too
	steps         int    // the effort that a script has been charged
	countsEffort  bool   // outside Apply, the steps may be too few
	coldReads     keyspace.ColdReadStats
}

// seedsForChance is the number of seeds with which a call runs if its result depends on them. Runs that are discarded get other
// seeds. So if the result is the same on all paths, the choices have the same distribution too.
const seedsForChance = 8

// neverSucceeding lists the commands that have only errors in this test, with the reasons.
var neverSucceeding = map[string]string{
	"EVALSHA": "a session replaces the hash", "EVALSHA_RO": "a session replaces the hash",
	"IMPORT.GET": "needs an import", "IMPORT.SET": "needs an import", "HIMPORT SET": "a session expands its fieldset",
	"FUNCTION RESTORE": "needs a dump",
	"BF.LOADCHUNK":     "needs a dump", "CF.LOADCHUNK": "needs a dump",
}

// TestEnginePaths runs every call in every combination. It compares each outcome with that of an entry on resident data, and those
// outcomes between forms, and between a split value and the same value in one piece.
func TestEnginePaths(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	calls := allCalls(t)
	gcPercent := debug.SetGCPercent(1000) // the heap is small, and each reset allocates
	t.Cleanup(func() { debug.SetGCPercent(gcPercent) })
	for i, r := range representations {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			m := matrix{shard: openShard(t, r), representation: r}
			if r.unsplit != nil {
				m.unsplit = openShard(t, r.unsplit)
			}
			for j, c := range calls {
				isSampled := (i+j)%long.Shrink(long.Or(1, 7), 11) == 0
				if c.suits(r.kind) && (isSampled || m.hasEssentials(c)) {
					m.checkCall(c)
				}
			}
		})
	}
}

// TestEveryCommandSucceeds checks that the calls get past the parsing of their arguments.
func TestEveryCommandSucceeds(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	calls, succeeded := allCalls(t), map[*command.Command]bool{}
	for _, r := range representations {
		s := openShard(t, r)
		for _, c := range calls {
			if c.suits(r.kind) && !succeeded[c.desc] {
				succeeded[c.desc] = s.newRun(baseOf(c)).execute().succeeded()
			}
		}
	}
	eachRow(nil, command.Table(), func(name []string, desc *command.Command) {
		if want := neverSucceeding[strings.Join(name, " ")] == ""; succeeded[desc] != want {
			t.Errorf("%s has succeeded: %t, want %t; correct listedCalls or neverSucceeding", name, succeeded[desc], want)
		}
	})
}

func (o outcome) succeeded() bool { return !strings.HasPrefix(o.reply, "-") }

// baseOf returns the combination with which all others of a call are compared.
func baseOf(c call) combination {
	return combination{call: c, form: alone, residency: resident, path: inEntry, seed: 1}
}

// sampleShare is a prime, so that the sample moves through the combinations from call to call.
const sampleShare = 97

// matrix checks the calls on one representation.
type matrix struct {
	*shard
	representation *representation
	unsplit        *shard // may be nil
	share          int    // one in so many combinations of the current call runs
	combinations   int    // so far, including those that the sample has left out
}

// checkCall runs a call in its combinations.
func (m *matrix) checkCall(c call) {
	base := baseOf(c)
	first := m.newRun(base).execute()
	seeds := uint64(1)
	m.share = long.Shrink(1, sampleShare)
	if !first.succeeded() && m.representation.fill != nil { // most errors precede any use of the value
		m.share = long.Or(1, sampleShare)
	}
	if m.dependsOnChance(base, first) {
		seeds = seedsForChance
	}
	for _, base.form = range forms {
		if !base.form.suits(c) || base.form.needsChance && seeds == 1 {
			continue
		}
		for base.seed = 1; base.seed <= seeds; base.seed++ {
			sample := m.sample(base)
			if len(sample) == 0 {
				continue
			}
			want := m.newRun(base).execute()
			for _, other := range sample {
				m.comparePaths(other, m.newRun(other).execute(), want)
			}
			if seeds == 1 && base.form.unwrap != nil {
				m.compareForms(base, want, first)
			}
			if m.unsplit != nil && base.form == inScript {
				m.compareWithUnsplit(base, want, m.unsplit.newRun(base).execute())
			}
		}
	}
}

func mayDraw(c call) bool {
	isTopKWrite := c.desc.Group == "topk" && c.desc.Flags&command.Write != 0
	return isTopKWrite || c.desc.Flags&command.RunsScript != 0 || slices.Contains(c.desc.Tips, "nondeterministic_output")
}

// dependsOnChance reports whether other seeds change the outcome of a call that may draw numbers.
func (m *matrix) dependsOnChance(c combination, first outcome) bool {
	for c.seed = 2; mayDraw(c.call) && c.seed <= seedsForChance; c.seed++ {
		if o := m.newRun(c).execute(); o.reply != first.reply || o.digest != first.digest {
			return true
		}
	}
	return false
}

// sample returns the combinations that are compared with base. It has the essential ones, and a share of the others.
func (m *matrix) sample(base combination) (list []combination) {
	r, c := m.newRun(base), base
	for _, c.residency = range residencies {
		for _, c.path = range enginePaths {
			isBase := c.residency == resident && c.path == inEntry
			if isBase || !c.path.suits(r) || !c.residency.suits(m.representation) {
				continue
			}
			if m.combinations++; m.combinations%m.share == 0 || m.isEssential(c) {
				list = append(list, c)
			}
		}
	}
	return list
}

// hasEssentials reports whether a call has essential combinations, which every sample includes. They cover the values that are
// stored in two ways, and chance.
func (m *matrix) hasEssentials(c call) bool {
	if m.unsplit != nil {
		return c.desc.Group == m.representation.kind || c.desc.Flags&command.LongRead != 0
	}
	return m.representation.String() == "set-small" && mayDraw(c) && c.desc.Group != "generic"
}

func (m *matrix) isEssential(c combination) bool {
	switch {
	case c.path.evicts && m.representation.large && c.form == alone && c.residency == cold:
		return true
	case !m.hasEssentials(c.call):
		return false
	case m.unsplit == nil:
		return c.residency == resident && (c.form.needsChance || c.form == alone)
	}
	return c.residency == cold && (c.form == inScript && c.path == inEntry || c.form == inStoringScript && c.path.hasNoClient)
}

// compare reports a difference in one property of an outcome.
func (m *matrix) compare(c combination, property string, got, want any) {
	m.t.Helper()
	if got != want {
		m.t.Errorf("%v: %s: got %.200q, want %.200q", c, property, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func (m *matrix) comparePaths(c combination, got, want outcome) {
	m.compare(c, "digest", got.digest, want.digest)
	m.compare(c, "notifications", got.notifications, want.notifications)
	m.checkColdReads(c, got)
	if c.path.hasNoClient {
		return
	}
	if !describesReplica(c.call) || c.staysResident() {
		m.compare(c, "reply", got.reply, want.reply)
	}
	m.compare(c, "lookups", got.lookups, want.lookups)
	if c.staysResident() {
		m.compare(c, "accessed keys", got.accessed, want.accessed)
	}
	if got.countsEffort || got.steps > want.steps {
		m.compare(c, "steps", got.steps, want.steps)
	}
}

// describesReplica reports whether the reply of a call depends on when its key was last loaded.
func describesReplica(c call) bool { return c.desc.Name == "IDLETIME" }

func readsOnlyItsKeys(c call) bool { return c.desc.IsRead() && c.desc.NamesAll(argsOf(c.words)) }

// checkColdReads checks that the counters have the reads of cold keys, and no others.
func (m *matrix) checkColdReads(c combination, o outcome) {
	const maxKeys = 5                                                                    // the stored keys, the new one, a script's result and the marker
	findsAllKeys := c.form == inTransaction && readsOnlyItsKeys(c.call) && o.misses == 0 // a view asks the store for missing ones
	switch {
	case c.path.evicts:
	case c.residency == resident && findsAllKeys && m.representation.String() == "cuckoo-long":
		// It has holes. Beyond the first few, a read lists those instead of looking each up, so the front does not learn of them.
		m.compare(c, "cold reads", o.coldReads.Keys, int64(0))
	case c.residency == resident && findsAllKeys:
		m.compare(c, "cold reads", o.coldReads.Keys+o.coldReads.Blocking, int64(0))
	case c.residency == cold && o.hits > 0 && o.coldReads.Keys == 0:
		m.t.Errorf("%v has found a key without counting a cold read", c)
	case o.coldReads.Keys > 2*maxKeys && !c.call.desc.HasKeyPatterns(): // a head and a value of each
		m.t.Errorf("%v has counted %d cold reads of keys, want at most %d", c, o.coldReads.Keys, 2*maxKeys)
	}
}

// compareForms compares the outcome of a call in a transaction or script with that of the call alone.
func (m *matrix) compareForms(c combination, got, alone outcome) {
	if c.form.script && isRefusedInScript(got.reply) {
		return
	}
	if c.form.script {
		alone.reply = asFromScript(alone.reply)
	}
	m.compare(c, "reply, compared with the call alone", got.reply, alone.reply)
	m.compare(c, "digest, compared with the call alone", got.digest, alone.digest)
	m.compare(c, "notifications, compared with the call alone", got.notifications, alone.notifications)
	m.compare(c, "lookups, compared with the call alone", got.lookups, alone.lookups)
	m.compare(c, "accessed keys, compared with the call alone", got.accessed, alone.accessed)
}

// compareWithUnsplit checks that a client does not notice that a value has been split.
func (m *matrix) compareWithUnsplit(c combination, split, whole outcome) {
	if c.call.desc.Name != "USAGE" {
		m.compare(c, "reply, compared with the whole value", split.reply, whole.reply)
	}
	m.compare(c, "digest, compared with the whole value", split.digest, whole.digest)
	m.compare(c, "notifications, compared with the whole value", split.notifications, whole.notifications)
	m.compare(c, "lookups, compared with the whole value", split.lookups, whole.lookups)
	m.compare(c, "accessed keys, compared with the whole value", split.accessed, whole.accessed)
	if split.steps > whole.steps {
		m.t.Errorf("%v costs %d steps, and %d on the whole value", c, split.steps, whole.steps)
	}
}
