package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// importIn applies an importer's command at a feature level, and returns its reply.
func (s *shard) importIn(level uint8, db int, args ...string) string {
	s.t.Helper()
	b := Batch{Replies: &s.out}
	b.Add(Call{Descriptor: command.Lookup([]byte(args[0])), DB: db, Importer: true}, byteArgs(args...))
	entry := slices.Clone(b.Seal(Header{Level: level, Clock: 1}))
	s.log = append(s.log, entry)
	s.index = uint64(len(s.log))
	if err := s.Apply(s.index, 1, entry, &b); err != nil {
		s.t.Fatalf("%q: %v", args, err)
	}
	return strings.TrimSuffix(s.out.take(), "\n")
}

func (s *shard) claim(db int, slot uint16, text string) {
	s.t.Helper()
	if got := s.importIn(FeatureLevel, db, "IMPORT.SET", keyspace.ClaimName(slot), text); got != "+OK" {
		s.t.Fatalf("claiming database %d: %s", db, got)
	}
}

// wantClaims checks the claimed databases and the texts of their first slots: as they are, after a replay, and from a checkpoint.
func (s *shard) wantClaims(want string) {
	s.t.Helper()
	r := rand.New(rand.NewPCG(1, 1))
	for i, prepare := range []func(){func() {}, func() { s.crash(r) }, func() { s.commit(); s.crash(r) }} {
		prepare()
		var got []string
		for db := range s.Keys().Claimed().All() {
			text := s.Keys().ShownClaim(db)
			got = append(got, fmt.Sprintf("%d=%s", db, text))
			if stored := s.at(1, db, byteArgs("IMPORT.GET", keyspace.ClaimName(0))); text != "" && stored != "$"+text {
				s.t.Errorf("%s, check %d: database %d stores %s, but shows %s", s.name, i, db, stored, text)
			}
		}
		if strings.Join(got, " ") != want || s.Keys().Importing() {
			s.t.Fatalf("%s, check %d: the claims are %q, want %q and no import into the whole shard", s.name, i, got, want)
		}
	}
}

func TestClaimsStayWithTheirDatabases(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	name := keyspace.ClaimName(0)
	expectReply(t, s.importIn(keyspace.ClaimLevel-1, 2, "IMPORT.SET", name, "a"), "-ERR no import has this name")
	expectReply(t, s.at(1, 2, byteArgs("IMPORT.SET", name, "a")), "-ERR only an importer")
	s.claim(2, 0, "a")
	s.claim(2, 77, "other slot")
	s.claim(3, 0, "b")
	s.wantClaims("2=a 3=b")
	expectReply(t, s.importIn(keyspace.ClaimLevel-1, 3, "IMPORT.SET", name, "c"), "+OK")
	expectReply(t, s.at(1, 2, byteArgs("DBSIZE")), ":0")

	s.importIn(FeatureLevel, 2, "SWAPDB", "2", "3")
	s.importIn(FeatureLevel, 2, "SWAPDB", "2", "4")
	s.wantClaims("2=a 3=c")
	s.importIn(FeatureLevel, 3, "FLUSHDB")
	s.wantClaims("2=a 3=c")
	s.claim(3, 0, "")
	s.wantClaims("2=a")
	s.at(1, 0, byteArgs("FLUSHALL"))
	s.wantClaims("")
}

func TestClaimsMoveWithTheirDatabases(t *testing.T) {
	first, second := newShardPair(t)
	first.claim(1, 0, "a")
	first.claim(2, 0, "b")
	beginDatabaseMove(t, first, second, 1, 1).finish()
	first.wantClaims("2=b")
	second.wantClaims("1=a")
	second.claim(1, 0, "")
	beginDatabaseMove(t, second, first, 2, 1).finish()
	first.wantClaims("2=b")
}

// Expired keys of a claimed database are not found, in memory or in the store, and do not hide those of others.
func TestExpirySkipsClaimedDatabases(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	s.claim(2, 0, "a")
	s.importIn(FeatureLevel, 2, "SET", "theirs", "v", "PXAT", "5")
	s.at(1, 1, byteArgs("SET", "ours", "v", "PXAT", "6"))
	wantDue := func(want ...string) {
		t.Helper()
		var got []string
		for range 4 {
			keys, err := s.dueKeys(100, 100, 1<<16)
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range keys {
				got = append(got, string(k.Key))
			}
		}
		if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
			t.Errorf("found the expired keys %q, want %q", got, want)
		}
	}
	wantDue("ours")
	s.commit()
	s.crash(rand.New(rand.NewPCG(1, 1)))
	wantDue("ours")
	s.commit() // trims the expiry index
	s.claim(2, 0, "")
	wantDue("ours", "theirs")
}

// For a script that writes elsewhere, the expired keys of a claimed database are absent. They stay for the importer.
func TestScriptsKeepExpiredKeysOfClaimedDatabases(t *testing.T) {
	const script = `
		redis.call('SET', 'ours', 'v')
		redis.call('SELECT', 2)
		local found = redis.call('EXISTS', 'long', 'short', 'hash') + redis.call('STRLEN', 'long') + redis.call('HLEN', 'hash')
		return found + redis.call('HEXISTS', 'partly', 'f') + #redis.call('KEYS', 'short') + (redis.call('GET', 'short') and 1 or 0)`
	for _, isCold := range []bool{false, true} {
		s := newShard(t, "shard")
		s.claim(2, 0, "a")
		s.importIn(FeatureLevel, 2, "SET", "short", "v", "PXAT", "5")
		s.importIn(FeatureLevel, 2, "SET", "long", strings.Repeat("v", 5000), "PXAT", "5")
		s.importIn(FeatureLevel, 2, "HSET", "hash", "f", "v")
		s.importIn(FeatureLevel, 2, "HSET", "partly", "f", "v", "g", "v")
		for _, key := range []string{"hash", "partly"} {
			s.importIn(FeatureLevel, 2, "HPEXPIREAT", key, "5", "FIELDS", "1", "f")
		}
		if isCold {
			s.commit()
			s.crash(rand.New(rand.NewPCG(1, 1)))
		}
		expectReply(t, s.at(100, 1, byteArgs("EVAL", script, "0")), ":0")
		expectReply(t, s.importIn(FeatureLevel, 2, "APPEND", "short", "!"), ":2")
		expectReply(t, s.importIn(FeatureLevel, 2, "APPEND", "long", "!"), ":5001")
		expectReply(t, s.importIn(FeatureLevel, 2, "HDEL", "partly", "f"), ":1")
		expectReply(t, s.importIn(FeatureLevel, 2, "HSTRLEN", "hash", "f"), ":1")

		s.claim(2, 0, "")
		expectReply(t, s.at(100, 1, byteArgs("EVAL", script, "0")), ":0")
		expectReply(t, s.at(100, 2, byteArgs("DBSIZE")), ":1")
		s.close()
	}
}

// At a limit, a script's SET looks its key up in order to recognize the renewal of a lock, before the claim refuses it.
func TestRefusedRenewalKeepsAnExpiredKeyOfAClaimedDatabase(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.claim(2, 0, "a")
	s.importIn(FeatureLevel, 2, "SET", "lock", "v", "PXAT", "5")
	renewal := scriptOf(command.NoRoom|command.MayDrain, "SELECT 2; SET lock v PX 1000")
	expectReply(t, s.at(100, 1, byteArgs(renewal...)), "-OOM")
	expectReply(t, s.importIn(FeatureLevel, 2, "APPEND", "lock", "!"), ":2")
}

func TestOnlyImportersLearnTheSeed(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	expectReply(t, s.at(1, 0, byteArgs("IMPORT.GET", command.SeedName)), "-ERR no import has this name")
	expectReply(t, s.importIn(FeatureLevel, 0, "IMPORT.GET", command.SeedName), fmt.Sprint("$", s.Keys().Seed()))
}

// The sorter's order is that of the stored collection, also if it uses files.
func TestElementSorterMatchesStoredOrder(t *testing.T) {
	s := newShard(t, "shard")
	defer func() { s.close() }()
	sorter := keyspace.NewElementSorter(s.Keys().Seed(), t.TempDir(), 8<<10)
	add := []string{"HSET", "h"}
	for i := range 3000 {
		name, val := fmt.Sprint("field:", i), fmt.Sprint(i)
		add = append(add, name, val)
		sorter.Add([]byte(name), []byte(val))
	}
	expectReply(t, s.at(1, 0, byteArgs(add...)), ":3000")
	var sorted []string
	if err := sorter.Drain(func(name, val []byte) bool {
		sorted = append(sorted, "$"+string(name), "$"+string(val))
		return true
	}); err != nil {
		t.Fatal(err)
	}
	if stored := strings.Fields(s.at(1, 0, byteArgs("HGETALL", "h")))[1:]; !slices.Equal(stored, sorted) {
		t.Errorf("the hash begins with %q, and the sorter with %q", stored[:min(6, len(stored))], sorted[:min(6, len(sorted))])
	}
}
