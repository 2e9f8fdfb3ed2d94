package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// popWithTicket applies a pop that keeps its elements, and returns its reply.
func (s *shard) popWithTicket(db int, line string) string {
	s.t.Helper()
	args := byteArgs(strings.Fields(line)...)
	_, args = command.WithTicket(command.Lookup(args[0]), args, keyspace.Ticket{Node: 1, Number: s.index + 1})
	return s.at(s.clock, db, args)
}

// resolveAll applies the command that resolve returns for each unconfirmed note, newest first.
func (s *shard) resolveAll(resolve func(string, []keyspace.Receipt) [][]byte) {
	s.t.Helper()
	for _, u := range slices.Backward(s.Keys().ListUnconfirmed()) {
		s.at(s.clock, u.DB, resolve(u.Key, []keyspace.Receipt{u.Receipt}))
	}
	if n := s.Keys().Stats().Notes + s.Keys().UnconfirmedCount(); n != 0 {
		s.t.Errorf("%d notes and index entries remain", n)
	}
}

func (s *shard) run(db int, line string) string {
	s.t.Helper()
	return strings.ReplaceAll(s.at(s.clock, db, byteArgs(strings.Fields(line)...)), "\n", " ")
}

func (s *shard) wantReply(db int, line, want string) {
	s.t.Helper()
	if got := s.run(db, line); got != want {
		s.t.Errorf("%s: got %q, want %q", line, got, want)
	}
}

func (s *shard) fillQueues() {
	s.run(0, "RPUSH list a b c d")
	s.run(0, "ZADD zset -inf a 0.1 b 3 c 1e300 d")
	s.run(0, "RPUSH timed a")
	s.run(0, "PEXPIRE timed 5000")
	s.run(0, "RPUSH large"+strings.Repeat(" "+strings.Repeat("v", 3000)+" small", 100))
	s.run(0, "SET string v")
}

func wantDigest(t *testing.T, what string, got, want *shard) {
	t.Helper()
	a, err := got.Digest()
	if err != nil {
		t.Fatal(err)
	}
	if b, _ := want.Digest(); a != b {
		t.Errorf("%s: the data differs", what)
	}
}

// A pop with a ticket replies like the plain one. Its confirmation leaves the same data, and its redelivery the data from before.
func TestTicketedPops(t *testing.T) {
	for _, pops := range []string{
		"LPOP list", "RPOP list", "LPOP list 3", "RPOP list 9", "LPOP list,RPOP list 2,LPOP list", "LPOP list 0",
		"LMPOP 2 none list LEFT", "LMPOP 2 list timed right COUNT 3", "RPOP timed", "LPOP large 150", "RPOP large 200",
		"ZPOPMIN zset", "ZPOPMAX zset 9", "ZMPOP 2 none zset MIN COUNT 2,ZPOPMAX zset",
		"LPOP none", "ZPOPMIN none", "LPOP string", "LPOP list x", "LPOP list 1 2", "LMPOP 2 list LEFT", "LMPOP 1 list UP",
	} {
		untouched, plain, confirmed, returned := newShard(t, "untouched"), newShard(t, "plain"), newShard(t, "confirmed"), newShard(t, "returned")
		all := []*shard{untouched, plain, confirmed, returned}
		for _, s := range all {
			s.fillQueues()
		}
		for line := range strings.SplitSeq(pops, ",") {
			want := plain.at(plain.clock, 0, byteArgs(strings.Fields(line)...))
			if got := confirmed.popWithTicket(0, line); got != want {
				t.Errorf("%s: got %.100q, want %.100q", line, got, want)
			}
			returned.popWithTicket(0, line)
		}
		confirmed.resolveAll(command.ConfirmArgs)
		wantDigest(t, pops+", confirmed", confirmed, plain)
		returned.resolveAll(command.RedeliverArgs)
		wantDigest(t, pops+", returned", returned, untouched)
		for _, s := range all {
			s.close()
		}
	}
}

func TestUnconfirmedElementsSurviveRestarts(t *testing.T) {
	s, r := newShard(t, "shard"), rand.New(rand.NewPCG(1, 1))
	defer func() { s.close() }()
	s.run(3, "RPUSH {tag}jobs a b c")
	settings := keyspace.DatabaseSettings{List: []keyspace.DatabaseSetting{{DB: 1, Revision: 1}, {DB: 3, Revision: 1, Redeliver: true}}}
	s.at(s.clock, 0, command.DatabaseSettingsArgs(settings))
	s.popWithTicket(3, "LPOP {tag}jobs")
	s.commit()
	s.popWithTicket(3, "LPOP {tag}jobs")
	s.crash(r)
	if got := s.Keys().DatabaseSettings().List; !slices.Equal(got, settings.List) {
		t.Errorf("got the settings %v, want %v", got, settings.List)
	}
	s.wantReply(3, "DBSIZE", ":1")
	s.commit()
	s.chill()
	if err := s.Keys().FetchUnconfirmed(s.Keys().UnconfirmedIndex().All(func(int, uint16) bool { return true })); err != nil {
		t.Error(err)
	}
	s.resolveAll(command.RedeliverArgs)
	s.crash(r)
	s.wantReply(3, "LRANGE {tag}jobs 0 -1", "*3 $a $b $c")
}

func TestUnconfirmedElementsFollowTheirDatabase(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	job := strings.Repeat("j", 1000)
	for db := range 2 {
		s.run(db, fmt.Sprint("RPUSH jobs ", job, db))
		s.popWithTicket(db, "LPOP jobs")
	}
	if size := s.countedSizes()[0]; size < 1000 {
		t.Errorf("the database has %d bytes, which omits the popped element", size)
	}
	s.run(0, "SWAPDB 0 2")
	s.run(1, "FLUSHDB")
	s.resolveAll(command.RedeliverArgs)
	s.wantReply(0, "DBSIZE", ":0")
	s.wantReply(1, "DBSIZE", ":0")
	s.wantReply(2, "LPOP jobs", "$"+job+"0")
}

func TestRedeliveryToAChangedKey(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.fillQueues()
	s.popWithTicket(0, "LPOP list")
	s.popWithTicket(0, "ZPOPMIN zset")
	s.popWithTicket(0, "LPOP timed")
	repeated := s.Keys().ListUnconfirmed()[1]
	s.run(0, "SET list v")
	s.run(0, "ZADD zset 7 a")
	s.run(0, "RPUSH timed b")
	s.resolveAll(command.RedeliverArgs)
	s.at(s.clock, 0, command.RedeliverArgs(repeated.Key, []keyspace.Receipt{repeated.Receipt}))
	s.wantReply(0, "GET list", "$v")
	s.wantReply(0, "ZSCORE zset a", ",7")
	s.wantReply(0, "LRANGE timed 0 -1", "*2 $a $b")
	s.wantReply(0, "PTTL timed", ":-1")
}

func TestUnconfirmedElementsMigrate(t *testing.T) {
	m := newMigrationTest(t, 1)
	defer func() { m.source.close(); m.target.close(); m.model.close() }()
	slot := keyspace.Slot([]byte("jobs"))
	m.ranges = []keyspace.SlotRange{{From: slot, To: slot}}
	source, target := m.source, m.target
	source.run(1, "RPUSH jobs a b")
	source.popWithTicket(1, "LPOP jobs")
	popped := source.Keys().ListUnconfirmed()[0]

	m.must(target.slots(command.SlotsBeginImport, 1, 1, m.ranges))
	m.must(source.slots(command.SlotsFreeze, 1, 1, m.ranges))
	if got := source.at(source.clock, 1, command.RedeliverArgs(popped.Key, []keyspace.Receipt{popped.Receipt})); got != ":0" {
		t.Errorf("redelivery to a frozen slot: got %q", got)
	}
	x := source.SlotExport(m.ranges)
	defer x.Close()
	head := keyspace.ImportHead{Migration: 1, Attempt: 1, Seed: source.Keys().Seed()}
	for more := true; more; {
		var parts [][]byte
		var err error
		if parts, more, err = x.Next(16 << 10); err != nil {
			t.Fatal(err)
		}
		for _, part := range parts {
			head.Entry++
			target.at(target.clock, 0, command.ImportArgs(head, part))
		}
	}
	m.must(target.slots(command.SlotsSeal, 1, 1, m.ranges))
	m.must(target.slots(command.SlotsOwn, 1, 1, m.ranges))
	m.must(source.slots(command.SlotsDisown, 1, 1, m.ranges))
	if n := source.Keys().UnconfirmedCount(); n != 0 {
		t.Errorf("the source still lists %d notes", n)
	}
	target.resolveAll(command.RedeliverArgs)
	target.wantReply(1, "LRANGE jobs 0 -1", "*2 $a $b")
}

// Redis replicas and feeds see the plain pop, and a push for its redelivery.
func TestRedeliveryIsRecorded(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.run(0, "RPUSH jobs a b c")
	feed := keyspace.FeedDefinition{Name: "changes", Prefixes: []string{""}, Classes: keyspace.ClassList}
	s.at(s.clock, 0, byteArgs(command.CreateFeed, string(feed.Encode())))
	effects := &copying{}
	s.Keys().Observe(command.NewRecording(s.Keys(), effects))
	s.popWithTicket(0, "RPOP jobs 2")
	s.resolveAll(command.RedeliverArgs)
	var names []string
	for _, line := range effects.words {
		if !strings.Contains(line, "XADD") {
			names = append(names, line)
		}
	}
	if want := []string{`0 ["RPOP" "jobs" "2"]`, `0 ["RPUSH" "jobs" "b" "c"]`}; !slices.Equal(names, want) {
		t.Errorf("got the effects %q, want %q", names, want)
	}
	if all := strings.Join(effects.words, "\n"); len(effects.words) != 4 || !strings.Contains(all, `"rpop"`) || !strings.Contains(all, `"rpush"`) {
		t.Errorf("want the records rpop and rpush, got\n%s", all)
	}
}

// A blocking pop confirms all notes of the client's previous one, whichever key that had, and even if it finds nothing itself.
func TestBlockingPopConfirmsThePreviousOne(t *testing.T) {
	for _, atMostOnce := range []bool{false, true} {
		checkPopsConfirmEachOther(t, atMostOnce)
	}
}

func checkPopsConfirmEachOther(t *testing.T, atMostOnce bool) {
	s := newShard(t, "queues")
	s.fillQueues()
	var previous command.KeptPop
	for _, step := range []struct {
		line      string
		wantNotes int64
	}{{"BLPOP list 0", 1}, {"BLMPOP 0 1 large LEFT COUNT 200", 5}, {"BZPOPMIN zset 0", 1}, {"BRPOP none 0", 0}} {
		args := byteArgs(strings.Fields(step.line)...)
		x, _ := command.Lookup(args[0]).Wants(args, reply.Discard)
		x.Ticket, x.Confirms = keyspace.Ticket{Node: 1, Number: s.index + 1, AtMostOnce: atMostOnce}, previous
		x.HasConfirmedPops = true
		b := &Batch{Replies: answerWriter{x.Answer(x.Keys[0], reply.Discard)}}
		desc, pop := x.Pop(x.Keys[0])
		b.AddWrite(desc, 0, pop)
		s.index++
		if err := s.Apply(s.index, 1, b.Seal(Header{Clock: s.clock}), b); err != nil {
			t.Fatal(err)
		}
		if got := s.Keys().Stats().Notes; got != step.wantNotes || s.Keys().UnconfirmedCount() != got {
			t.Errorf("%s leaves %d notes and %d index entries, want %d", step.line, got, s.Keys().UnconfirmedCount(), step.wantNotes)
		}
		previous = x.Kept
	}
}

// answerWriter is the Replies of a batch with one pop.
type answerWriter struct{ answer *command.Answer }

func (w answerWriter) Begin(int) reply.Writer { return w.answer }
func (w answerWriter) End(int)                {}

func TestQueuesAreMarked(t *testing.T) {
	s := newShard(t, "queues")
	for db := range 5 {
		s.run(db, "RPUSH list a b")
	}
	s.run(0, "LPOP list")
	s.popWithTicket(1, "LPOP list")
	s.run(2, "LMOVE list active LEFT RIGHT")
	s.run(3, "XGROUP CREATE stream group 0 MKSTREAM")
	s.run(3, "XADD stream * job a")
	s.run(3, "XREADGROUP GROUP group consumer STREAMS stream >")
	s.saveAll()
	for _, step := range []struct {
		line string
		want []int
	}{{"DEL active", []int{1, 2, 3}}, {"SWAPDB 1 4", []int{2, 3, 4}}, {"FLUSHDB", []int{3, 4}}} {
		s.run(2, step.line)
		for restarts := range 2 {
			if got := s.Keys().Queues(); got != keyspace.DatabasesOf(step.want...) {
				t.Errorf("after %s and %d restarts, the queues are in the databases %v, want %v", step.line, restarts, got, step.want)
			}
			s.crash(rand.New(rand.NewPCG(1, 2)))
		}
	}
}
