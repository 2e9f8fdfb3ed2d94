package simulation

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/integration/nodes"
)

// keyKind describes one kind of key in the cache workload.
type keyKind struct {
	prefix     string
	perBlock   int // number of keys in each block of slots
	valueBytes int
	// extraBytes is the size of the names and values that a key has besides its value, and fields their number.
	extraBytes, fields int

	hasTTL       bool // volatile policies may evict it
	expires      bool // its TTL ends during a run
	neverEvicted bool
	valueless    bool // only its existence is checked
	similar      bool // its values consist of the same few phrases

	// write returns the command that stores a value, and read one that returns it or nil.
	write func(key, value string) []string
	read  func(key string) []string
	// value extracts the value from the reply to read. It is optional.
	value func(nodes.Reply) nodes.Reply
}

// The bytes by which the size of a key, and of each of its fields, can exceed that of the names and values.
const (
	minKeyOverhead   = 16
	maxKeyOverhead   = 128
	maxFieldOverhead = 32
)

// sizeBounds returns the range in which the size of a key lies, as counted against the limit of a database.
func (k *keyKind) sizeBounds(key string) (low, high int) {
	payload := len(key) + k.valueBytes + k.extraBytes
	return payload + minKeyOverhead, payload + maxKeyOverhead + k.fields*maxFieldOverhead
}

const (
	longTTL  = "864000000" // in milliseconds; no run lasts that long
	shortTTL = "300"
)

func get(key string) []string        { return []string{"GET", key} }
func set(key, value string) []string { return []string{"SET", key, value} }
func getField(key string) []string   { return []string{"HGET", key, "value"} }
func eval(script string, args ...string) []string {
	return append([]string{"EVAL", script, "1"}, args...)
}

// Every run has plain strings, and sessions, which have a TTL.
var (
	stringKeys  = keyKind{prefix: "string:", perBlock: 14, valueBytes: 800, write: set, read: get}
	sessionKeys = keyKind{prefix: "session:", perBlock: 8, valueBytes: 800, hasTTL: true, read: get,
		write: func(key, value string) []string { return []string{"SET", key, value, "PX", longTTL} }}
)

// bulkKeys fill a node up to its limit.
var bulkKeys = keyKind{prefix: "bulk:", perBlock: 24, valueBytes: 32 << 10, hasTTL: true, write: sessionKeys.write, read: get}

// similarKeys make the stores train dictionaries that their value files share.
var similarKeys = keyKind{prefix: "similar:", perBlock: 14, valueBytes: 500, similar: true, write: set, read: get}

var expiringKeys = keyKind{prefix: "expiring:", perBlock: 3, valueBytes: 100, hasTTL: true, expires: true, read: get,
	write: func(key, value string) []string { return []string{"SET", key, value, "PX", shortTTL} }}

// collectionKeys are hashes that are stored as trees of several nodes.
var collectionKeys = keyKind{prefix: "hash:", perBlock: 1, valueBytes: 200, extraBytes: 5 + 6*(1+1000), fields: 7, read: getField,
	write: func(key, value string) []string {
		command := []string{"HSET", key, "value", value}
		for i := range 6 {
			command = append(command, strconv.Itoa(i), strings.Repeat(value, 5))
		}
		return command
	}}

// fieldTTLKeys are hashes with a field that expires.
var fieldTTLKeys = keyKind{prefix: "fields:", perBlock: 2, valueBytes: 50, extraBytes: 5, fields: 2, read: getField,
	write: func(key, value string) []string {
		return eval(`redis.call('HSET', KEYS[1], 'value', ARGV[1], 'brief', 'x')
			return redis.call('HPEXPIRE', KEYS[1], ARGV[2], 'FIELDS', 1, 'brief')`, key, value, shortTTL)
	}}

// scriptKeys are written by a script that then writes an undeclared key, which a feed records. If the script is rejected,
// it must not have written the first key.
var scriptKeys = keyKind{prefix: "script:", perBlock: 3, valueBytes: 300, read: get,
	write: func(key, value string) []string {
		return eval(`redis.call('SET', KEYS[1], ARGV[1])
			redis.call('SET', ARGV[2], 'x')
			return redis.call('DEL', ARGV[2])`, key, value, scratchPrefix+"{"+key+"}")
	}}

// graceKeys spend most of their time in their grace period, in which only CACHE.FETCH sees them.
var graceKeys = keyKind{prefix: "page:", perBlock: 4, valueBytes: 1500, hasTTL: true,
	write: func(key, value string) []string {
		return []string{"CACHE.FILL", key, "0", shortTTL, value, "GRACE", longTTL}
	},
	read:  func(key string) []string { return []string{"CACHE.FETCH", key, "LEASE", "0"} },
	value: func(r nodes.Reply) nodes.Reply { return r.Elements[1] }}

// lockKeys are locks that their owner renews. One that disappears could be granted to a second owner.
var lockKeys = keyKind{prefix: "lock:", perBlock: 2, extraBytes: 5, fields: 1, hasTTL: true, neverEvicted: true, valueless: true, read: get,
	write: func(key, _ string) []string { return []string{"CACHE.LOCK", key, "owner", longTTL} }}

var rateLimitKeys = keyKind{prefix: "limit:", perBlock: 2, fields: 2, hasTTL: true, valueless: true,
	write: func(key, _ string) []string {
		return []string{"CACHE.LIMIT", key, "1", "BUCKET", "1", "3600000", "5000"}
	},
	read:  func(key string) []string { return []string{"EXISTS", key} },
	value: func(r nodes.Reply) nodes.Reply { return nodes.Reply{Nil: r.Text == "0"} }}

// documentKeys are hashes with a search index on their versions.
var documentKeys = keyKind{prefix: "doc:", perBlock: 4, valueBytes: 200, extraBytes: 13, fields: 2, read: getField,
	write: func(key, value string) []string {
		version, _, _ := strings.Cut(value, ":")
		return []string{"HSET", key, "value", value, "version", version}
	}}
