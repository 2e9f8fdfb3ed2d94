package server

// This file generates docs/commands.md from the reply of COMMAND DOCS. After changing a command or a note below, regenerate the page:
//
//	go test ./server -run TestCommandsPage -write-page

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var writePage = flag.Bool("write-page", false, "regenerate docs/commands.md")

const commandsPage = "../docs/commands.md"

// commandGroups lists the groups of COMMAND DOCS and their headings, in page order.
var commandGroups = [][2]string{
	{"string", "Strings"},
	{"cache", "Caching, locks and rate limits"},
	{"bitmap", "Bitmaps"},
	{"hash", "Hashes"},
	{"list", "Lists"},
	{"set", "Sets"},
	{"sorted-set", "Sorted sets"},
	{"stream", "Streams"},
	{"json", "JSON"},
	{"search", "Search"},
	{"bloom", "Bloom filters"},
	{"cuckoo", "Cuckoo filters"},
	{"cms", "Count-min sketches"},
	{"topk", "Top-K"},
	{"tdigest", "T-digests"},
	{"geo", "Geospatial indexes"},
	{"hyperloglog", "HyperLogLog"},
	{"generic", "Keys"},
	{"transactions", "Transactions"},
	{"scripting", "Scripts and functions"},
	{"pubsub", "Publish and subscribe"},
	{"connection", "Connections"},
	{"server", "Server"},
	{"cluster", "Cluster"},
	{"sentinel", "Sentinel"},
}

// groupOverrides lists the commands that the page shows in a different group than COMMAND DOCS does.
var groupOverrides = map[string]string{"restore-asking": "generic"} // next to RESTORE

// commandNote summarizes how a command differs from Redis, and names the section of docs/compatibility.md that has the details.
type commandNote struct {
	section string // the link anchor, or empty for no link
	text    string
}

// differences maps the full name of a command to its note.
var differences = map[string]commandNote{
	"acl|getuser":              {"users", "shows rules as they were given"},
	"acl|list":                 {"users", "shows rules as they were given"},
	"acl|load":                 {"users", "applies to all nodes"},
	"acl|log":                  {"users", "is local to each node"},
	"acl|setuser":              {"users", "applies to all nodes"},
	"bgrewriteaof":             {"durability", "takes a checkpoint"},
	"bgsave":                   {"durability", "takes a checkpoint; writes no RDB file"},
	"bitcount":                 {"", "accepts a start without an end"},
	"bitfield":                 {"transactions", "counts as modifying a watched key even if no bit changes"},
	"blpop":                    {"blocking-commands", "another client may take an element that arrives by `RENAME` or `RESTORE`"},
	"brpop":                    {"blocking-commands", "another client may take an element that arrives by `RENAME` or `RESTORE`"},
	"cache.fetch":              {"", "[Larder only](cache.md)"},
	"cache.fill":               {"", "[Larder only](cache.md)"},
	"cache.limit":              {"", "[Larder only](cache.md#rate-limits)"},
	"cache.list":               {"", "[Larder only](cache.md)"},
	"cache.lock":               {"", "[Larder only](cache.md)"},
	"cache.purge":              {"", "[Larder only](cache.md)"},
	"cl.throttle":              {"", "[from redis-cell](cache.md#rate-limits)"},
	"client|import-source":     {"", "from Valkey; `ON` requires [`import-mode`](configuration.md#importing-from-a-server-in-use)"},
	"client|kill":              {"", "supports `MAXAGE` (Redis 7.4)"},
	"client|pause":             {"the-protocol", "expired keys are still deleted when a client reads them"},
	"client|tracking":          {"the-protocol", "works on every node"},
	"cluster|addslots":         {"several-nodes", "not supported"},
	"cluster|addslotsrange":    {"several-nodes", "not supported"},
	"cluster|bumpepoch":        {"several-nodes", "not supported"},
	"cluster|delslots":         {"several-nodes", "not supported"},
	"cluster|delslotsrange":    {"several-nodes", "not supported"},
	"cluster|failover":         {"several-nodes", "`FORCE` and `TAKEOVER` have no effect"},
	"cluster|flushslots":       {"several-nodes", "not supported"},
	"cluster|forget":           {"several-nodes", "not supported"},
	"cluster|links":            {"several-nodes", "shows one link to and one from each node"},
	"cluster|meet":             {"several-nodes", "not supported"},
	"cluster|migration":        {"several-nodes", "not supported"},
	"cluster|nodes":            {"several-nodes", "a node that leads any shard is a master"},
	"cluster|replicate":        {"several-nodes", "not supported"},
	"cluster|reset":            {"several-nodes", "not supported"},
	"cluster|set-config-epoch": {"several-nodes", "not supported"},
	"cluster|setslot":          {"several-nodes", "not supported"},
	"cluster|shards":           {"several-nodes", "offsets are log indexes"},
	"command|docs":             {"", "omits history and deprecation notes"},
	"compact":                  {"", "[Larder only](disk-space.md#reclaim-disk-space)"},
	"config|set":               {"", "`port`, `bind`, `tls-port` and `dir` require a restart"},
	"db.config":                {"", "[Larder only](databases.md)"},
	"db.prefixes":              {"", "[Larder only](databases.md#what-takes-the-space)"},
	"dbsize":                   {"cluster", "in cluster mode, covers the shards that the node leads"},
	"debug":                    {"memory", "has different subcommands; see `DEBUG HELP`"},
	"commandlog":               {"", "from Valkey"},
	"delifeq":                  {"", "from Valkey"},
	"dump":                     {"collections", "the bytes may differ from Redis's"},
	"eval":                     {"scripts", "runs on every replica, with step and memory limits"},
	"exec":                     {"transactions", "is atomic even across a crash"},
	"failover":                 {"several-nodes", "never promotes a replica that lacks acknowledged writes"},
	"feed.alter":               {"", "[Larder only](feeds.md)"},
	"feed.create":              {"", "[Larder only](feeds.md)"},
	"feed.drop":                {"", "[Larder only](feeds.md)"},
	"feed.info":                {"", "[Larder only](feeds.md)"},
	"feed.list":                {"", "[Larder only](feeds.md)"},
	"fcall":                    {"scripts", "library variables do not persist between calls"},
	"flushall":                 {"cluster", "in cluster mode, covers the shards that the node leads"},
	"flushdb":                  {"cluster", "in cluster mode, covers the shards that the node leads"},
	"ft.aggregate":             {"", "a timeout is an error; not allowed in scripts; see [limits](limits.md#search)"},
	"ft.alter":                 {"", "`SKIPINITIALSCAN` has no effect"},
	"ft.config":                {"", "only `TIMEOUT` and `DEFAULT_DIALECT` can be changed"},
	"ft.hybrid":                {"search", "no `WITHCURSOR`"},
	"ft.create":                {"", "indexes are stored on disk; see [limits](limits.md#search)"},
	"ft.dropindex":             {"", "`DD` needs [permission](security.md#search) to write all keys with the index's prefixes"},
	"ft.info":                  {"", "statistics about Redis's data structures are 0 or missing"},
	"ft.search":                {"", "a timeout is an error; not allowed in scripts; [key patterns filter the results](security.md#search)"},
	"himport|pairs":            {"", "Larder only; replaces a key with a hash"},
	"hotkeys|get":              {"", "replies like Redis after `START`, and otherwise like Valkey; see [hot keys](cache.md#hot-keys)"},
	"hrandfield":               {"collections", "a negative count returns at most 1,048,576 elements"},
	"hscan":                    {"collections", "returns each field exactly once; supports `NOVALUES` (Redis 7.4)"},
	"import.get":               {"", "[Larder only](configuration.md#importing-from-a-server-in-use)"},
	"import.set":               {"", "[Larder only](configuration.md#importing-from-a-server-in-use)"},
	"increx":                   {"", "also supports Valkey's `NX` and `XX`"},
	"info":                     {"the-protocol", "has an additional section, `larder`"},
	"keys":                     {"keys-and-databases", "returns keys in a different order"},
	"latency|histogram":        {"", "buckets double from 1.024 µs"},
	"latency|latest":           {"the-protocol", "has additional events"},
	"memory|stats":             {"memory", "reports Larder's memory layout"},
	"memory|usage":             {"memory", "reports Larder's memory layout"},
	"migrate":                  {"keys-and-databases", "does not block the server; not allowed in `MULTI`"},
	"module|load":              {"", "not supported"},
	"module|loadex":            {"", "not supported"},
	"module|unload":            {"", "not supported"},
	"monitor":                  {"the-protocol", "shows commands when the node accepts them"},
	"object|encoding":          {"", "follows the configured thresholds, not the storage format"},
	"object|freq":              {"memory", "may be reset by a restart; a command counts as one access"},
	"object|idletime":          {"memory", "may be reset by a restart"},
	"psync":                    {"several-nodes", "not available with several shards"},
	"randomkey":                {"cluster", "in cluster mode, covers the shards that the node leads"},
	"readonly":                 {"cluster", "`WATCH` still requires the leader"},
	"replicaof":                {"several-nodes", "only on a leader that has no keys"},
	"restore":                  {"collections", "rejects arrays, vector sets and time series"},
	"restore-asking":           {"collections", "as `RESTORE`"},
	"role":                     {"several-nodes", "offsets are log indexes"},
	"save":                     {"durability", "takes a checkpoint; writes no RDB file"},
	"scan":                     {"keys-and-databases", "returns each key exactly once; cursors survive restarts"},
	"select":                   {"", "at most 128 databases"},
	"set":                      {"keys-and-databases", "`PXAT` in the past leaves no key; supports `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE` (Redis 8.4)"},
	"setbit":                   {"transactions", "counts as modifying a watched key even if the bit does not change"},
	"shutdown":                 {"durability", "`NOSAVE` loses no data"},
	"slaveof":                  {"several-nodes", "only on a leader that has no keys"},
	"slowlog|get":              {"the-protocol", "also has requests that have waited"},
	"sort":                     {"keys-and-databases", "compares bytes; limited to 1 GB"},
	"sort_ro":                  {"keys-and-databases", "compares bytes; limited to 1 GB"},
	"srandmember":              {"collections", "a negative count returns at most 1,048,576 elements"},
	"sscan":                    {"collections", "returns each member exactly once"},
	"ssubscribe":               {"publish-and-subscribe", "in cluster mode, any node accepts channels of any slots"},
	"sync":                     {"several-nodes", "sends only the RDB file"},
	"wait":                     {"several-nodes", "a quorum has every acknowledged write"},
	"waitaof":                  {"several-nodes", "makes the nodes sync at once"},
	"watch":                    {"transactions", "at most 65,536 keys; in cluster mode, all in one shard"},
	"xadd":                     {"collections", "`MAXLEN ~` and `MINID ~` trim exactly"},
	"xinfo|stream":             {"", "radix tree statistics assume full nodes"},
	"xread":                    {"", "supports the ID `+` (Redis 7.4)"},
	"xtrim":                    {"collections", "`MAXLEN ~` and `MINID ~` trim exactly"},
	"zrandmember":              {"collections", "a negative count returns at most 1,048,576 elements"},
	"zrank":                    {"", "supports `WITHSCORE` (Redis 7.2)"},
	"zrevrank":                 {"", "supports `WITHSCORE` (Redis 7.2)"},
}

// TestCommandsPage checks that docs/commands.md matches the command table. With -write-page, it regenerates the page.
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
	got, want := strings.Split(string(text), "\n"), strings.Split(page, "\n")
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			t.Fatalf("line %d of docs/commands.md does not match the command table; run go test ./server -run TestCommandsPage -write-page", i+1)
		}
	}
}

// commandsPageOf renders the page. It fails the test if a note refers to an unknown command or a group has no heading.
func commandsPageOf(t *testing.T, commands map[string]any) string {
	t.Helper()
	var b strings.Builder
	b.WriteString(`# Commands

This page lists every command that Larder implements, with its [differences from Redis](compatibility.md), and is generated from the command table.
` + "`COMMAND DOCS name`" + ` returns a command's summary and syntax. See also [Redis's command reference](https://redis.io/docs/latest/commands/).

Commands that are newer than Redis 7.0 follow the version that introduced them: of Redis, or of Valkey or Larder for their own commands.
`)
	groups := map[string]map[string]any{}
	for name, about := range commands {
		group := cmp.Or(groupOverrides[name], dictionary(about)["group"].(string))
		if groups[group] == nil {
			groups[group] = map[string]any{}
		}
		groups[group][name] = about
	}
	used := map[string]bool{}
	for _, g := range commandGroups {
		if len(groups[g[0]]) > 0 {
			section := commandSection{known: used}
			section.add(groups[g[0]])
			fmt.Fprintf(&b, "\n## %s\n\n", g[1])
			section.write(&b)
		}
		delete(groups, g[0])
	}
	for group := range groups {
		t.Errorf("the group %q has no heading in commandGroups", group)
	}
	for name := range differences {
		if !used[name] {
			t.Errorf("differences has a note about %q, which is not a command", name)
		}
	}
	return b.String()
}

// commandLists holds lists of command names by a label.
type commandLists struct {
	labels []string // in the order of their first use
	names  map[string][]string
}

func (l *commandLists) add(label, name string) {
	if l.names == nil {
		l.names = map[string][]string{}
	}
	if l.names[label] == nil {
		l.labels = append(l.labels, label)
	}
	l.names[label] = append(l.names[label], "`"+strings.ToUpper(strings.ReplaceAll(name, "|", " "))+"`")
}

func (l *commandLists) list(label string) string { return strings.Join(l.names[label], ", ") }

// commandSection is the part of the page for one group.
type commandSection struct {
	known     map[string]bool // receives the full name of each added command
	byVersion commandLists    // the label is empty for the commands of Redis 7.0
	byNote    commandLists
}

// add adds commands in name order. A command with subcommands is listed as those, except for HELP.
func (s *commandSection) add(commands map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		s.known[name] = true
		if strings.HasSuffix(name, "|help") {
			continue
		}
		if note := differences[name]; note.section != "" {
			s.byNote.add(fmt.Sprintf("[%s](compatibility.md#%s)", note.text, note.section), name)
		} else if note.text != "" {
			s.byNote.add(note.text, name)
		}
		about := dictionary(commands[name])
		if subcommands := dictionary(about["subcommands"]); len(subcommands) > 0 {
			s.add(subcommands)
			continue
		}
		s.byVersion.add(versionLabel(about["since"].(string)), name)
	}
}

func (s *commandSection) write(b *strings.Builder) {
	slices.SortFunc(s.byVersion.labels, compareVersions)
	for _, label := range s.byVersion.labels {
		if label != "" {
			fmt.Fprintf(b, "Since %s: ", label)
		}
		fmt.Fprintf(b, "%s.\n", s.byVersion.list(label))
	}
	if len(s.byNote.labels) > 0 {
		b.WriteString("\n")
	}
	for _, note := range s.byNote.labels {
		fmt.Fprintf(b, "- %s: %s\n", s.byNote.list(note), note)
	}
}

// versionLabel returns the major and minor version that introduced a command, or "" if Redis 7.0 has the command.
// Versions before 1.0 are Larder's.
func versionLabel(since string) string {
	label := since[:strings.LastIndex(since, ".")]
	if !strings.HasPrefix(label, "0.") && compareVersions(label, "7.0") <= 0 {
		return ""
	}
	return label
}

// compareVersions orders versions such as 8.4 and 8.10. The empty version is the lowest.
func compareVersions(x, y string) int {
	xMajor, xMinor, _ := strings.Cut(x, ".")
	yMajor, yMinor, _ := strings.Cut(y, ".")
	return cmp.Or(cmp.Compare(len(xMajor), len(yMajor)), cmp.Compare(xMajor, yMajor), cmp.Compare(len(xMinor), len(yMinor)), cmp.Compare(xMinor, yMinor))
}

// TestDifferencesHaveTheirSections checks that each note links to an existing section.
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
