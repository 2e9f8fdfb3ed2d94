package command

import (
	"bytes"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value/rdb"
)

// TestJSONWritesOfRedis8 covers JSON.MSET, NX, large integers, names with $, FORMAT and the depth limit.
func TestJSONWritesOfRedis8(t *testing.T) { testDocumented(t, "json_writes.txt") }

// TestSketchRepliesOfRedis8 covers CMS.INFO, BF.DEBUG, CF.DEBUG and full filters.
func TestSketchRepliesOfRedis8(t *testing.T) { testDocumented(t, "sketch_replies.txt") }

// TestModulesAtLevel3 checks that entries of release 0.3.0 keep their results.
func TestModulesAtLevel3(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.space.level = 3
	o.Lines(`%newer JSON.SET k $ {"a":[9223372036854775807]} => +OK
		%newer JSON.SET k $.a[0] 1 NX => -ERR_array_index_out_of_range
		%newer JSON.SET k $ref 1 => -ERR_path_error:_unexpected_character_at_byte_2
		%newer JSON.SET k $.b 1 FORMAT JSON => -ERR_syntax_error
		%newer JSON.NUMINCRBY k $.a[0] 1 => $22 [9.223372036854776e18]
		%newer JSON.MSET k $.no.x 1 k $.b 2 => +OK
		%newer JSON.GET k .b => $1 2
		%newer CMS.INITBYDIM s 2 1 => +OK
		%newer CMS.INFO s => *8 +width :2 +depth :1 +count :0 +cell__size :4
		%newer BF.RESERVE b 0.9 1000 NONSCALING => +OK
		%newer BF.INFO b SIZE => *1 :128`)
	if got := o.Ours("JSON.SET", "k", "$.b", strings.Repeat("[", 128)+strings.Repeat("]", 128)); !strings.Contains(got, "too large or too deep") {
		t.Errorf("a document that is too deep: got %q", got)
	}
	if got := Lookup([]byte("BF.DEBUG")).Level(); got != 4 {
		t.Errorf("BF.DEBUG may be logged from level %d, want 4", got)
	}
}

// TestImporterFollowsTheModules checks the results that only an importer gets.
func TestImporterFollowsTheModules(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	for _, line := range []string{
		`JSON.MERGE j $ {"a":null,"b":1}`, `JSON.MERGE j $.b null`, `JSON.MSET j $.no.x 1 j $.c {} j $.c.d 1`, "CF.INSERT c CAPACITY 64 BUCKETSIZE 4 EXPANSION 2 ITEMS x",
	} {
		args := bytes.Fields([]byte(line))
		o.space.write(o.now(), 0, func(tx *keyspace.Tx) {
			tx.SetImporter(true)
			Lookup(args[0]).Run(tx, args, &respWriter{proto: 2})
		})
	}
	o.Newer(`JSON.GET j => $26 {"a":null,"b":null,"c":{}}`)
	if got, want := o.Ours("CF.DEBUG", "c"), "bktsize:4 buckets:16 items:1 deletes:0 filters:1 max_iterations:20 expansion:2"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	o.Newer("CF.INSERT d BUCKETSIZE 4 ITEMS x => -Unknown_argument_received")
}

// TestConditionsNeedReadPermission checks every JSON write: with a condition, its reply would reveal the document to a user who may only write.
func TestConditionsNeedReadPermission(t *testing.T) {
	access := func(line string) (now, legacy rights.Access) {
		args := bytes.Fields([]byte(line))
		desc := Lookup(args[0])
		keys := desc.KeyAccess(args, nil)
		now = keys[0].Access
		if quick, ok := desc.OneKey(); ok && quick != now {
			t.Errorf("%s: OneKey gives %v, want %v", line, quick, now)
		}
		desc.applyLegacyAccess(keys)
		return now, keys[0].Access
	}
	for _, desc := range Table() {
		if !desc.writesJSON() {
			continue
		}
		plain, _ := access(desc.Name + " k $.a[0] 1")
		if now, legacy := access(desc.Name + " k $.a[?(@>1)] 1"); now != rights.Read|rights.Write || legacy != plain {
			t.Errorf("%s needs %v with a condition, and needed %v; without one, %v", desc.Name, now, legacy, plain)
		}
	}
	for line, want := range map[string]rights.Access{
		`JSON.SET k $.a "[?"`: rights.Write, "JSON.MSET k $.a 1 k $[?@.b] 2": rights.Read | rights.Write, "TDIGEST.ADD k 1": rights.Write,
	} {
		if got, _ := access(line); got != want {
			t.Errorf("%s needs %v, want %v", line, got, want)
		}
	}
}

// TestStreamedDumpsOfModules restores the payloads that are written piece by piece.
func TestStreamedDumpsOfModules(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	fillLongValues(o, 1200_000)
	for key, add := range map[string]string{"j": "JSON.TOGGLE j $..on", "bf": "BF.MADD bf a b", "cf": "CF.ADD cf a", "cms": "CMS.INCRBY cms a 3", "top": "TOPK.ADD top a b"} {
		o.Ours(strings.Fields(add)...)
		var payload, want []byte
		var err error
		o.space.write(o.now(), 0, func(tx *keyspace.Tx) {
			e, _ := tx.Get(0, []byte(key))
			want, _ = rdb.AppendDump(nil, objectAt(tx, 0, []byte(key), e))
			err = dumpModule(tx, []byte(key), e.Kind, func(part []byte) { payload = append(payload, part...) })
		})
		o.Ours("RESTORE", "copy", "0", string(payload), "REPLACE")
		if got := o.Ours("DUMP", "copy"); err != nil || got != string(o.encodeBulk(want)) {
			t.Errorf("%s: the restored value differs: %v", key, err)
		}
		o.Ours("DEL", "copy")
	}
}
