package server

// docs/commands.md is made here, from what COMMAND DOCS tells. After a change to a command or to a note below, write it anew:
//
//	go test ./server -run TestCommandsPage -write-page

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var writePage = flag.Bool("write-page", false, "write docs/commands.md anew")

const commandsPage = "../docs/commands.md"

// commandGroups are the groups of COMMAND DOCS in the page's order, with their headings.
var commandGroups = [][2]string{
	{"string", "Strings"},
	{"cache", "Caches, locks and limits"},
	{"bitmap", "Bitmaps"},
	{"hash", "Hashes"},
	{"list", "Lists"},
	{"set", "Sets"},
	{"sorted-set", "Sorted sets"},
	{"stream", "Streams"},
	{"json", "JSON"},
	{"bloom", "Bloom filters"},
	{"cuckoo", "Cuckoo filters"},
	{"cms", "Count-min sketches"},
	{"topk", "Most frequent items"},
	{"tdigest", "T-digests"},
	{"geo", "Geo"},
	{"hyperloglog", "HyperLogLog"},
	{"generic", "Keys"},
	{"transactions", "Transactions"},
	{"scripting", "Scripts and functions"},
	{"pubsub", "Publish and subscribe"},
	{"connection", "Connections"},
	{"server", "The server"},
	{"cluster", "Cluster"},
	{"sentinel", "Sentinel"},
}

// commandNote says in a few words where a command differs from Redis, and which section of docs/compatibility.md says more.
type commandNote struct {
	section string // as in a link; empty: there is no more to say
	text    string
}

// differences are by full name. This is their only place.
var differences = map[string]commandNote{
	"acl|getuser":              {"users", "shows rules as they were given"},
	"acl|list":                 {"users", "shows rules as they were given"},
	"acl|load":                 {"users", "for all nodes"},
	"acl|log":                  {"users", "is each node's own"},
	"acl|setuser":              {"users", "on all nodes at once"},
	"bgrewriteaof":             {"durability", "takes a checkpoint"},
	"bgsave":                   {"durability", "takes a checkpoint; there is no RDB file"},
	"bitcount":                 {"", "a start without an end is allowed"},
	"bitfield":                 {"transactions", "counts as touching a watched key even if no bit changes"},
	"cache.fetch":              {"", "is Larder's own: [cache.md](cache.md)"},
	"cache.fill":               {"", "is Larder's own: [cache.md](cache.md)"},
	"cache.limit":              {"", "is Larder's own: [rate-limits.md](rate-limits.md)"},
	"cache.list":               {"", "is Larder's own: [cache.md](cache.md)"},
	"cache.lock":               {"", "is Larder's own: [cache.md](cache.md)"},
	"cl.throttle":              {"", "is redis-cell's: [rate-limits.md](rate-limits.md)"},
	"client|import-source":     {"", "is Valkey's, and needs [`import-mode`](configuration.md#importing-from-a-server-in-use)"},
	"client|kill":              {"", "has `MAXAGE`, of Redis 7.4"},
	"client|pause":             {"the-protocol", "expired keys are still deleted where a read asks for them"},
	"client|tracking":          {"the-protocol", "works at each node"},
	"cluster|addslots":         {"several-nodes", "refused"},
	"cluster|addslotsrange":    {"several-nodes", "refused"},
	"cluster|bumpepoch":        {"several-nodes", "refused"},
	"cluster|delslots":         {"several-nodes", "refused"},
	"cluster|delslotsrange":    {"several-nodes", "refused"},
	"cluster|failover":         {"several-nodes", "`FORCE` and `TAKEOVER` change nothing"},
	"cluster|flushslots":       {"several-nodes", "refused"},
	"cluster|forget":           {"several-nodes", "refused"},
	"cluster|links":            {"several-nodes", "one connection to and one from each node"},
	"cluster|meet":             {"several-nodes", "refused"},
	"cluster|nodes":            {"several-nodes", "a node has the role that it has in its first shard"},
	"cluster|replicate":        {"several-nodes", "refused"},
	"cluster|reset":            {"several-nodes", "refused"},
	"cluster|set-config-epoch": {"several-nodes", "refused"},
	"cluster|setslot":          {"several-nodes", "refused"},
	"cluster|shards":           {"several-nodes", "offsets are indexes of the log"},
	"command|docs":             {"the-protocol", "has no history of commands"},
	"config|set":               {"", "`port`, `bind`, `tls-port` and `dir` need a restart"},
	"dbsize":                   {"cluster", "in a cluster, counts the shards that the node leads"},
	"debug":                    {"memory", "has subcommands of its own; see `DEBUG HELP`"},
	"delifeq":                  {"", "is Valkey's"},
	"dump":                     {"collections", "the bytes may differ"},
	"eval":                     {"scripts", "runs on every replica, with a budget"},
	"exec":                     {"transactions", "is one entry of the log"},
	"failover":                 {"several-nodes", "never makes a replica lead that lacks acknowledged writes"},
	"fcall":                    {"scripts", "begins with the library as it was loaded"},
	"flushall":                 {"cluster", "in a cluster, empties the shards that the node leads"},
	"flushdb":                  {"cluster", "in a cluster, empties the shards that the node leads"},
	"hotkeys|get":              {"", "answers as Redis after `START`, otherwise as Valkey: [cache.md](cache.md#hot-keys)"},
	"hrandfield":               {"collections", "draws at most 1 048 576 with repetitions"},
	"hscan":                    {"collections", "returns each field exactly once; has `NOVALUES`, of Redis 7.4"},
	"import.get":               {"", "is Larder's own: [configuration.md](configuration.md#importing-from-a-server-in-use)"},
	"import.set":               {"", "is Larder's own: [configuration.md](configuration.md#importing-from-a-server-in-use)"},
	"increx":                   {"the-protocol", "has Valkey's `NX` and `XX` as well"},
	"blpop":                    {"blocking-commands", "another client may come between push and pop"},
	"brpop":                    {"blocking-commands", "another client may come between push and pop"},
	"info":                     {"the-protocol", "has a section `larder`"},
	"keys":                     {"keys-and-databases", "another order"},
	"latency|histogram":        {"the-protocol", "classes double from 1.024 µs"},
	"latency|latest":           {"the-protocol", "has the event `checkpoint`"},
	"memory|stats":             {"memory", "tells of Larder's memory"},
	"memory|usage":             {"memory", "tells of Larder's memory"},
	"migrate":                  {"keys-and-databases", "does not stop the server; refused inside `MULTI`"},
	"module|load":              {"", "refused"},
	"module|loadex":            {"", "refused"},
	"module|unload":            {"", "refused"},
	"monitor":                  {"the-protocol", "shows commands when the node takes them"},
	"object|encoding":          {"collections", "goes by the configured bounds, not by how a value is stored"},
	"object|freq":              {"memory", "is 5 after a restart; a command counts once"},
	"object|idletime":          {"memory", "begins anew with a restart"},
	"randomkey":                {"cluster", "in a cluster, chooses from the shards that the node leads"},
	"readonly":                 {"cluster", "`WATCH` still needs the leader"},
	"psync":                    {"several-nodes", "not with several shards"},
	"replicaof":                {"several-nodes", "only at a leader without keys"},
	"restore":                  {"collections", "reads what Redis 2.6 to 7.4 wrote"},
	"role":                     {"several-nodes", "offsets are indexes of the log"},
	"save":                     {"durability", "takes a checkpoint; there is no RDB file"},
	"scan":                     {"keys-and-databases", "returns each key exactly once; cursors survive restarts"},
	"select":                   {"keys-and-databases", "knows at most 128 databases"},
	"set":                      {"time", "`PXAT` with a past moment leaves no key; has `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE`, of Redis 8.4"},
	"setbit":                   {"transactions", "counts as touching a watched key even if the bit stays"},
	"shutdown":                 {"durability", "`NOSAVE` loses nothing"},
	"slaveof":                  {"several-nodes", "only at a leader without keys"},
	"slowlog|get":              {"the-protocol", "waiting for the log is not part of the time"},
	"sort":                     {"keys-and-databases", "compares bytes; works on at most 1 GB"},
	"sort_ro":                  {"keys-and-databases", "compares bytes; works on at most 1 GB"},
	"srandmember":              {"collections", "draws at most 1 048 576 with repetitions"},
	"sscan":                    {"collections", "returns each member exactly once"},
	"ssubscribe":               {"publish-and-subscribe", "in a cluster, needs the slot's leader"},
	"wait":                     {"several-nodes", "a majority has a write before it is answered"},
	"waitaof":                  {"several-nodes", "followers count if `appendfsync` is `always`"},
	"watch":                    {"transactions", "at most 65 536 keys; in a cluster, all of one shard"},
	"sync":                     {"several-nodes", "a file alone"},
	"zrandmember":              {"collections", "draws at most 1 048 576 with repetitions"},
	"xadd":                     {"collections", "`MAXLEN ~` and `MINID ~` trim exactly"},
	"xinfo|stream":             {"collections", "tells nothing of the tree that holds the entries"},
	"xread":                    {"", "has `+`, of Redis 7.4"},
	"xtrim":                    {"collections", "`MAXLEN ~` and `MINID ~` trim exactly"},
	"zrank":                    {"", "has `WITHSCORE`, of Redis 7.2"},
	"zrevrank":                 {"", "has `WITHSCORE`, of Redis 7.2"},
}

// TestCommandsPage compares docs/commands.md with the table of commands, or writes it.
func TestCommandsPage(t *testing.T) {
	t.Parallel()
	page := commandsPageOf(t, dictionary(parse(t, start(t).dial().Do("COMMAND", "DOCS"))))
	if *writePage {
		if err := os.WriteFile(commandsPage, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	text, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	was, is := strings.Split(string(text), "\n"), strings.Split(page, "\n")
	for i := range max(len(was), len(is)) {
		if i >= len(was) || i >= len(is) || was[i] != is[i] {
			t.Fatalf("line %d of docs/commands.md is not what the table of commands says: go test ./server -run TestCommandsPage -write-page", i+1)
		}
	}
}

// commandsPageOf makes the page. It fails the test where a note is about nothing, or a group has no heading.
func commandsPageOf(t *testing.T, commands map[string]any) string {
	t.Helper()
	var b strings.Builder
	b.WriteString(`# Commands

Every command that Larder has, made from its table of commands. Syntax, replies and errors are those of
[Redis's documentation](https://redis.io/docs/latest/commands/); the last column says where Larder differs. *Since* is the version of
Redis that brought the command, or of Larder for its own. A command with subcommands also has ` + "`HELP`" + `, which lists them.
`)
	groups := map[string]map[string]any{}
	for name, about := range commands {
		group := dictionary(about)["group"].(string)
		if groups[group] == nil {
			groups[group] = map[string]any{}
		}
		groups[group][name] = about
	}
	used := map[string]bool{}
	for _, g := range commandGroups {
		if len(groups[g[0]]) > 0 {
			fmt.Fprintf(&b, "\n## %s\n\n| command | since | what it does | where it differs |\n|---|---|---|---|\n", g[1])
			writeCommandRows(&b, groups[g[0]], used)
		}
		delete(groups, g[0])
	}
	for group := range groups {
		t.Errorf("the group %q has no heading in commandGroups", group)
	}
	for name := range differences {
		if !used[name] {
			t.Errorf("differences has a note about %q, which is no command", name)
		}
	}
	return b.String()
}

// writeCommandRows writes a row for each command, in the order of names, and after it its subcommands.
func writeCommandRows(b *strings.Builder, commands map[string]any, used map[string]bool) {
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		used[name] = true
		if strings.HasSuffix(name, "|help") {
			continue
		}
		about := dictionary(commands[name])
		note := differences[name]
		if note.section != "" {
			note.text = fmt.Sprintf("[%s](compatibility.md#%s)", note.text, note.section)
		}
		shown := strings.ToUpper(strings.ReplaceAll(name, "|", " "))
		fmt.Fprintf(b, "| `%s` | %s | %s | %s |\n", shown, about["since"], about["summary"], note.text)
		writeCommandRows(b, dictionary(about["subcommands"]), used)
	}
}

// TestDifferencesHaveTheirSections follows the links of the notes.
func TestDifferencesHaveTheirSections(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := map[string]bool{"": true}
	for _, heading := range regexp.MustCompile(`(?m)^## (.*)$`).FindAllSubmatch(text, -1) {
		sections[strings.ReplaceAll(strings.ToLower(string(heading[1])), " ", "-")] = true
	}
	for name, note := range differences {
		if !sections[note.section] {
			t.Errorf("%s: docs/compatibility.md has no section %q", name, note.section)
		}
	}
}
