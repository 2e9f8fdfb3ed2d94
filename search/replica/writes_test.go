package replica

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"

	"github.com/larder-db/larder/engine/command"
)

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// pickSkewed prefers the first choices, so that some values are frequent and others rare.
func pickSkewed[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(1+r.IntN(len(choices)))] }

var (
	vocabulary = strings.Fields("run running cat runs cats runner walk walked catalog city cities généreux walking ran 42 generous generously")
	longTag    = strings.Repeat("z", 1100)
	tagValues  = []string{"red", "Red", "green", "dark red", "re", "re\x00", "re\x00\x00d", "\x00", "true", "", longTag + "1", longTag + "2"}
	numberText = []string{"1", "0", "-0.0", "2.5", "-1", "3", "1e300", "-1e-300", "9007199254740993", "inf", "-inf"}
)

// workload generates writes.
type workload struct {
	*shard
	keysPerPrefix int
}

func (w workload) key(prefixes ...string) string {
	return fmt.Sprint(pick(w.random, prefixes...), w.random.IntN(w.keysPerPrefix))
}

func (w workload) hashKey() string { return w.key("h:", "h:", "h:", "x:", "other:") }
func (w workload) jsonKey() string { return w.key("j:", "j:", "j:", "x:", "other:") }
func (w workload) anyKey() string  { return w.key("h:", "j:", "x:", "other:") }

func randomNumber(r *rand.Rand) string {
	if r.IntN(2) == 0 {
		return fmt.Sprint(r.IntN(200) - 50)
	}
	return pick(r, numberText...)
}

// randomPoint includes points near a pole, and on both sides of the date line.
func randomPoint(r *rand.Rand) (lon, lat float64) {
	return pick(r, 13.4, 13.41, -0.1, 179.9, -179.9), pick(r, 52.5, 52.51, 0, -0.3, 85)
}

// randomVector has small integers, so that distances are exact and often equal.
func randomVector(r *rand.Rand) []float64 {
	return []float64{float64(r.IntN(9) - 4), float64(r.IntN(9) - 4), float64(r.IntN(3))}
}

func encodeVector(v []float64) (blob []byte) {
	for _, x := range v {
		blob = binary.LittleEndian.AppendUint32(blob, math.Float32bits(float32(x)))
	}
	return blob
}

// hashValue returns a value for a field. A few are invalid.
func (w workload) hashValue(field string) string {
	r := w.random
	var parts []string
	switch {
	case r.IntN(100) == 0:
		return pick(r, "invalid", "nan", "1,91", "")
	case field == "vec":
		return string(encodeVector(randomVector(r)))
	case field == "place":
		lon, lat := randomPoint(r)
		return fmt.Sprint(lon, ",", lat)
	case field == "price" || field == "count":
		return randomNumber(r)
	case field == "tags" || field == "label":
		for range 1 + r.IntN(2) {
			parts = append(parts, pickSkewed(r, tagValues...))
		}
		return strings.Join(parts, pick(r, ",", " , ", ";"))
	}
	for range pick(r, 0, 1, 2, 3, 5, 8, 8, 50) {
		parts = append(parts, pick(r, pickSkewed(r, vocabulary...), pickSkewed(r, vocabulary...), pick(r, "the", "Running", "CAT")))
	}
	return strings.Join(parts, pick(r, " ", ", "))
}

func (w workload) jsonScalar(field string) string {
	switch n := w.random.IntN(120); {
	case n < 8:
		return "null"
	case n == 8:
		return pick(w.random, "true", "false", "7", `"seven"`, "{}", "[[]]")
	case field == "price" || field == "count":
		return strings.Replace(randomNumber(w.random), "inf", "1e308", 1)
	case field == "vec":
		return strings.ReplaceAll(fmt.Sprint(randomVector(w.random)), " ", ",")
	}
	quoted, _ := json.Marshal(w.hashValue(field))
	return string(quoted)
}

func (w workload) jsonValue(field string) string {
	if field == "vec" || field != "tags" && w.random.IntN(4) > 0 {
		return w.jsonScalar(field)
	}
	values := make([]string, w.random.IntN(4))
	for i := range values {
		values[i] = w.jsonScalar(field)
	}
	return "[" + strings.Join(values, ",") + "]"
}

func (w workload) setHash(key string) []string {
	words := []string{"HSET", key, "extra", w.hashValue("extra")}
	for _, field := range allFields {
		if w.random.IntN(4) > 0 {
			words = append(words, field, w.hashValue(field))
		}
	}
	if w.random.IntN(w.keysPerPrefix) < 2 { // a hash that is stored in several nodes
		for i := range 600 {
			words = append(words, fmt.Sprint("filler", i), "a value that no index covers")
		}
	}
	return words
}

func (w workload) setJSON(key string) []string {
	members := []string{`"extra":` + w.jsonValue("extra")}
	if w.random.IntN(w.keysPerPrefix) < 1 { // a document that is stored in several parts
		members = append(members, `"filler":"`+strings.Repeat("x", 70<<10)+`"`)
	}
	for _, field := range allFields {
		if w.random.IntN(4) > 0 {
			members = append(members, fmt.Sprintf("%q:%s", field, w.jsonValue(field)))
		}
	}
	return []string{"JSON.SET", key, "$", "{" + strings.Join(members, ",") + "}"}
}

// populate writes most of the keys.
func (w workload) populate() {
	for i := range w.keysPerPrefix {
		w.do(w.setHash(fmt.Sprint("h:", i))...)
		w.do(w.setJSON(fmt.Sprint("j:", i))...)
	}
}

func (w workload) hashCommand() []string {
	key, field, ttl := w.hashKey(), pick(w.random, allFields...), fmt.Sprint(1+w.random.IntN(150))
	return pick(w.random,
		[]string{"HSET", key, field, w.hashValue(field)},
		[]string{"HSETNX", key, field, w.hashValue(field)},
		[]string{"HDEL", key, field, pick(w.random, allFields...)},
		[]string{"HGETDEL", key, "FIELDS", "1", field},
		[]string{"HINCRBY", key, "count", "3"},
		[]string{"HINCRBYFLOAT", key, "price", "0.5"},
		[]string{"HPEXPIRE", key, ttl, "FIELDS", "2", field, pick(w.random, allFields...)},
		append([]string{"HPEXPIRE", key, ttl, "FIELDS", fmt.Sprint(len(allFields) + 1), "extra"}, allFields...),
		[]string{"HPERSIST", key, "FIELDS", "1", field},
		[]string{"HGETEX", key, "PX", ttl, "FIELDS", "1", field},
		[]string{"HSETEX", key, "PX", ttl, "FIELDS", "1", field, w.hashValue(field)},
		[]string{"EVAL", "redis.call('HSET', KEYS[1], ARGV[1], ARGV[2]) error('after the write')", "1", key, field, w.hashValue(field)},
	)
}

func (w workload) jsonCommand() []string {
	key, field := w.jsonKey(), pick(w.random, allFields...)
	return pick(w.random,
		[]string{"JSON.SET", key, "$." + field, w.jsonValue(field)},
		[]string{"JSON.MSET", key, "$." + field, w.jsonValue(field)},
		[]string{"JSON.MERGE", key, "$", fmt.Sprintf("{%q:%s}", field, w.jsonValue(field))},
		[]string{"JSON.DEL", key, pick(w.random, "$", "$."+field, "$."+field+"[0]")},
		[]string{"JSON.CLEAR", key, "$." + field},
		[]string{"JSON.NUMINCRBY", key, "$.count", "2"},
		[]string{"JSON.STRAPPEND", key, "$.title", `" walked"`},
		[]string{"JSON.ARRAPPEND", key, "$.tags", w.jsonScalar("tags")},
		[]string{"JSON.ARRPOP", key, "$." + field},
		[]string{"JSON.TOGGLE", key, "$.label"},
	)
}

// keyCommand returns a command that applies to keys of all types, and its database.
func (w workload) keyCommand() (db int, words []string) {
	key, other, ttl := w.anyKey(), w.anyKey(), fmt.Sprint(1+w.random.IntN(150))
	switch w.random.IntN(8) {
	case 0:
		return 1, pick(w.random, []string{"MOVE", key, "0"}, []string{"COPY", key, other, "DB", "0", "REPLACE"}, w.setHash(key))
	case 1:
		if dump := w.read(w.clock, "DUMP", other); len(dump) > 0 {
			return 0, []string{"RESTORE", key, pick(w.random, "0", ttl), dump[0], "REPLACE"}
		}
	case 2:
		return 0, []string{"LARDER.EXPIRE", key, other, w.anyKey(), w.hashKey()}
	}
	return 0, pick(w.random,
		[]string{pick(w.random, "DEL", "UNLINK"), key},
		[]string{"SET", key, "a string"},
		[]string{"SUNIONSTORE", key, "absent"},
		[]string{pick(w.random, "RENAME", "RENAMENX"), key, other},
		[]string{"COPY", key, other, "REPLACE"},
		[]string{"MOVE", key, "1"},
		[]string{"PEXPIRE", key, pick(w.random, ttl, ttl, "-1")},
		[]string{"PEXPIRE", key, ttl},
		[]string{"PERSIST", key},
		[]string{"LARDER.EVICT", pick(w.random, "ALLKEYS", "VOLATILE"), key},
	)
}

// next advances the clock, and returns a write. It may fail, for example because the key has another type.
func (w workload) next() (db int, args [][]byte) {
	w.clock += int64(w.random.IntN(3))
	var words []string
	switch n := w.random.IntN(20); {
	case n < 3:
		words = w.setHash(w.hashKey())
	case n < 6:
		words = w.setJSON(w.jsonKey())
	case n < 11:
		words = w.hashCommand()
	case n < 14:
		words = w.jsonCommand()
	case n < 19:
		db, words = w.keyCommand()
	default:
		args = command.BeginExec(command.Guard{}, 3)
		for range 3 {
			db, nested := w.next()
			if strings.HasPrefix(string(nested[0]), "LARDER.") { // no client can queue these
				nested = toArgs("DEL", w.anyKey())
			}
			args = command.AppendNested(args, db, command.Lookup(nested[0]).Logged(nested))
		}
		return 0, args
	}
	return db, toArgs(words...)
}

func (w workload) write(n int) {
	for range n {
		w.apply(w.next())
	}
}
