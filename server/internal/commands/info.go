package commands

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/tokens"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/storage/standby"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// RedisVersion is the version of Redis whose behaviour clients can expect. It is the default of announce-redis-version.
const RedisVersion = "7.4.0"

func (p *Process) infoDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{Name: "INFO", Arity: -1, Flags: command.Loading | command.Stale | command.Tells, Group: "server", Since: "1.0.0", Extra: "dangerous",
			Summary: "Returns the server's status and statistics, by section.", Tips: tipsPerShard, Run: p.info},
	}
}

// infoSection is a section of INFO.
type infoSection struct {
	name  string
	alias string // another section whose name also selects this one
	extra bool   // shown only if requested by name, or with "all" or "everything"
	loops bool   // it may use infoSnapshot.loops
	bulky bool   // shown only if requested by name
	write func(f *infoSnapshot, b *infoText)
}

// infoSections lists the sections in output order. They have every field of redis-server 7.4, because dashboards and
// alerts read them, with 0 where Larder has no equivalent. Most fields that Larder adds to Redis's sections start with
// "larder_".
var infoSections = []infoSection{
	{name: "Server", write: infoServer},
	{name: "Clients", loops: true, write: infoClients},
	{name: "Memory", loops: true, write: infoMemory},
	{name: "Persistence", write: infoPersistence},
	{name: "Stats", loops: true, write: infoStats},
	{name: "Replication", loops: true, write: infoReplication},
	{name: "CPU", write: infoCPU},
	{name: "Modules", write: infoModules},
	{name: "Search", alias: "modules", extra: true, write: infoSearch}, // redis_exporter asks for INFO modules
	{name: "Feeds", extra: true, write: infoFeeds},
	{name: "Commandstats", extra: true, write: infoCommandStats},
	{name: "Errorstats", write: infoErrorStats},
	{name: "Latencystats", extra: true, write: infoLatencyStats},
	{name: "Waitstats", extra: true, write: infoWaitStats},
	{name: "Taskstats", extra: true, write: infoTaskStats},
	{name: "Dbstats", extra: true, write: infoDatabaseStats},
	{name: "Userstats", extra: true, write: infoUserStats},
	{name: "Hotkeys", extra: true, write: infoHotkeys},
	{name: "History", bulky: true, write: infoHistory},
	{name: "Cluster", write: func(f *infoSnapshot, b *infoText) { b.flag("cluster_enabled", f.host.Node.Clustered) }},
	{name: "Larder", loops: true, write: infoLarder},
	{name: "Keyspace", write: infoKeyspace},
}

// infoSnapshot holds the data for one INFO reply. It collects only what the requested sections use.
type infoSnapshot struct {
	host    *session.Host
	process *Process
	config  *config.Values
	now     time.Time
	peers   peer.Traffic
	viewer  infoViewer

	text infoText

	// The figures that the methods of the same names have collected.
	collected struct {
		hasMemory, hasLoops bool

		memory   node.MemoryFigures
		shards   []node.ShardFigures
		raft     *raftfsm.Stats
		loops    stats.Totals
		commands []stats.CommandStat
	}
}

// infoSnapshots saves INFO most of its allocations, whose collection would take a quarter of its time.
var infoSnapshots = sync.Pool{New: func() any { return new(infoSnapshot) }}

// newSnapshot returns a snapshot without figures. The caller releases it.
func (p *Process) newSnapshot(h *session.Host, viewer infoViewer) *infoSnapshot {
	f := infoSnapshots.Get().(*infoSnapshot)
	f.host, f.process, f.viewer = h, p, viewer
	return f
}

func (f *infoSnapshot) release() {
	buf := f.text.buf[:0]
	*f = infoSnapshot{}
	f.text.buf = buf
	infoSnapshots.Put(f)
}

// tryLoops collects the figures of the loops on the client's loop, and reports whether that was possible. A job of a loop cannot
// wait for them.
func (f *infoSnapshot) tryLoops(c session.Client) bool {
	f.collected.hasLoops = c.TryTotals(&f.collected.loops)
	return f.collected.hasLoops
}

func (f *infoSnapshot) memory() *node.MemoryFigures {
	if !f.collected.hasMemory {
		f.collected.memory, f.collected.hasMemory = f.host.Node.Memory(), true
	}
	return &f.collected.memory
}

// keys returns memory().Keys without collecting the rest.
func (f *infoSnapshot) keys() *keyspace.Stats {
	if !f.collected.hasMemory {
		f.collected.memory.Keys = f.host.Node.KeyStats()
	}
	return &f.collected.memory.Keys
}

func (f *infoSnapshot) shards() []node.ShardFigures {
	if f.collected.shards == nil {
		f.collected.shards = f.host.Node.ShardFigures()
	}
	return f.collected.shards
}

// raft returns the sums over all shards.
func (f *infoSnapshot) raft() *raftfsm.Stats {
	if f.collected.raft == nil {
		f.collected.raft = new(node.SumStats(f.shards()))
	}
	return f.collected.raft
}

func (f *infoSnapshot) loops() *stats.Totals {
	if !f.collected.hasLoops {
		f.collected.loops, f.collected.hasLoops = f.host.ObservedTotals(), true
	}
	return &f.collected.loops
}

// clientMemory returns the size of the clients' sessions and buffers.
func (f *infoSnapshot) clientMemory() int64 {
	return int64(f.loops().Clients.Memory) + f.host.Net.LinkMemory()
}

func (f *infoSnapshot) commands() []stats.CommandStat {
	if f.collected.commands == nil {
		f.collected.commands = f.host.ObservedCommands()
	}
	return f.collected.commands
}

func (p *Process) info(c session.Client, args [][]byte, _ *resp.Writer) {
	db, _ := metadata.FindDatabase(c.Host().Node.Databases(), c.DB())
	f := p.newSnapshot(c.Host(), infoViewer{c.Port(), c.IsSecure(), c.User(), db.Policy})
	sections := infoSections
	if c.Port() == session.SentinelPort {
		sections = sentinelInfoSections
	}
	list := selectSections(sections, args[1:])
	// Further sections wait for the loops, and the keys of several shards are counted by other nodes.
	isBrief := !slices.ContainsFunc(list, func(s *infoSection) bool { return s.extra || s.bulky }) && !f.host.Node.Routing.Load().Sharded()
	if slices.ContainsFunc(list, func(s *infoSection) bool { return s.loops }) && !f.tryLoops(c) {
		isBrief = false
	}
	f.reply(c, args, isBrief, func(w *resp.Writer) { w.VerbatimBytes("txt", f.render(list)) })
}

// reply answers the client's command with write, which does not run on the loop, and then releases f.
func (f *infoSnapshot) reply(c session.Client, args [][]byte, isBrief bool, write func(w *resp.Writer)) {
	do := func(_ [][]byte, w *resp.Writer) {
		write(w)
		f.release()
	}
	if isBrief {
		c.ObserveBriefly(args, do)
	} else {
		c.Observe(args, do)
	}
}

// Figures returns the text of INFO everything, followed by CLUSTER INFO in cluster mode. It must not be called on a
// loop.
func (p *Process) Figures(h *session.Host) string {
	f := p.newSnapshot(h, infoViewer{})
	defer f.release()
	text := string(f.render(selectSections(infoSections, [][]byte{[]byte("everything")})))
	if h.Node.Clustered {
		text += "\r\n# Cluster Info\r\n" + clusterInfoText(h, true) // the metric shows any slot without a leader
	}
	return text
}

// render returns the text of INFO sections, which is valid until release. It must not be called on a loop.
func (f *infoSnapshot) render(list []*infoSection) []byte {
	f.config, f.now, f.peers = f.host.Config.Load(), time.Now(), f.host.Node.Member.Traffic()
	b := &f.text
	for i, s := range list {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.end(append(append(b.buf, "# "...), s.name...))
		s.write(f, b)
	}
	return b.buf
}

// selectSections returns the sections that the arguments of INFO request, in output order.
func selectSections(sections []infoSection, wanted [][]byte) (list []*infoSection) {
	if len(wanted) == 0 {
		wanted = [][]byte{[]byte("default")}
	}
	for i := range sections {
		if s := &sections[i]; slices.ContainsFunc(wanted, s.matches) {
			list = append(list, s)
		}
	}
	return list
}

// matches reports whether an argument of INFO selects the section.
func (s *infoSection) matches(word []byte) bool {
	is := func(name string) bool { return len(word) == len(name) && strings.EqualFold(string(word), name) }
	switch {
	case is("default"):
		return !s.extra && !s.bulky
	case is("all"), is("everything"):
		return !s.bulky
	}
	return is(s.name) || s.alias != "" && is(s.alias)
}

// infoText builds the text of INFO. Its methods append "name:value" lines.
type infoText struct{ buf []byte }

// Write implements io.Writer. It never fails.
func (b *infoText) Write(p []byte) (int, error) {
	b.buf = append(b.buf, p...)
	return len(p), nil
}

func (b *infoText) WriteString(s string) { b.buf = append(b.buf, s...) }

func (b *infoText) String() string { return string(b.buf) }

// begin returns the text with the start of a field, to which the caller appends the value for end.
func (b *infoText) begin(name string) []byte { return append(append(b.buf, name...), ':') }

func (b *infoText) end(text []byte) { b.buf = append(text, '\r', '\n') }

// text replaces line breaks in a value, such as an error from another program. Otherwise the rest of the value would be parsed as
// another field.
func (b *infoText) text(name, value string) {
	field := append(b.begin(name), value...)
	for i := len(field) - len(value); i < len(field); i++ {
		if field[i] == '\r' || field[i] == '\n' {
			field[i] = ' '
		}
	}
	b.end(field)
}

// sanitizeFieldName replaces the characters that would end a field name, as Redis does for text that clients control.
func sanitizeFieldName(text string) string { return unsafeInNames.Replace(text) }

var unsafeInNames = strings.NewReplacer("#", "_", ":", "_", "\r", "_", "\n", "_")

func (b *infoText) int(name string, n int64) {
	if n == 0 { // most fields are
		b.end(append(b.begin(name), '0'))
		return
	}
	b.end(strconv.AppendInt(b.begin(name), n, 10))
}

func (b *infoText) float(name string, f float64) {
	b.end(strconv.AppendFloat(b.begin(name), f, 'f', 2, 64))
}

func (b *infoText) rounded(name string, f float64) { b.int(name, int64(f+0.5)) }

func (b *infoText) flag(name string, on bool) {
	if on {
		b.int(name, 1)
		return
	}
	b.int(name, 0)
}

// size writes a byte count as two fields: name with the number, and name_human with a unit.
func (b *infoText) size(name string, n int64) {
	b.int(name, n)
	b.WriteString(name)
	b.end(appendHumanSize(b.begin("_human"), n))
}

// status writes "ok" or "err".
func (b *infoText) status(name string, ok bool) {
	if ok {
		b.text(name, "ok")
		return
	}
	b.text(name, "err")
}

func percentage(part, whole int64) string {
	return strconv.FormatFloat(100*ratio(part, whole), 'f', 2, 64) + "%"
}

// seconds returns d in whole seconds, rounded down.
func seconds(d time.Duration) int64 { return int64(d / time.Second) }

func infoServer(f *infoSnapshot, b *infoText) {
	up := f.now.Sub(f.host.Started)
	b.text("redis_version", f.config.RedisVersion)
	commit, changed := node.Commit()
	b.text("redis_git_sha1", cmp.Or(commit, "00000000"))
	b.flag("redis_git_dirty", changed)
	b.text("redis_build_id", "0")
	b.text("redis_mode", modeOf(f.host, f.viewer.port))
	b.text("larder_version", node.Version)
	b.text("larder_cluster", f.host.Node.Member.ClusterID())
	b.text("go_version", runtime.Version())
	b.text("os", operatingSystem())
	b.int("arch_bits", 64)
	b.text("monotonic_clock", "POSIX clock_gettime")
	b.text("multiplexing_api", multiplexingAPI())
	b.text("atomicvar_api", "sync/atomic")
	b.text("gcc_version", "0.0.0") // as redis-server reports for other compilers
	b.int("process_id", int64(os.Getpid()))
	b.text("process_supervised", f.process.supervisedBy())
	b.text("run_id", f.process.runID)
	b.int("tcp_port", int64(f.tcpPort()))
	b.int("server_time_usec", f.now.UnixMicro())
	b.int("uptime_in_seconds", seconds(up))
	b.int("uptime_in_days", seconds(up)/(24*3600))
	b.int("hz", int64(f.config.HZ))
	b.int("configured_hz", int64(f.config.HZ))
	b.int("lru_clock", f.now.Unix()&(1<<24-1))
	b.text("executable", executablePath.Get())
	b.text("config_file", f.host.Config.File())
	b.flag("io_threads_active", len(f.host.Net.Loops()) > 1)
	b.text("availability_zone", availabilityZone(f.config))
	infoListeners(f.config, b)
	b.int("larder_event_loops", int64(len(f.host.Net.Loops())))
	var repeated []string
	for name, count := range f.host.Config.Declared().CountRepeated() {
		repeated = append(repeated, name+"="+strconv.Itoa(count))
	}
	if len(repeated) > 0 { // larder cluster init and join check that a restart keeps them
		slices.Sort(repeated)
		b.text("larder_repeated_directives", strings.Join(repeated, ","))
	}
	if f.config.MaxMemoryPolicy == config.NoEviction && f.host.IsPolicyStated() { // larder import finish then keeps it
		b.text("larder_stated_policy", f.config.MaxMemoryPolicy.String())
	}
}

// availabilityZone returns the zone that the node reports to clients, or "".
func availabilityZone(v *config.Values) string {
	return cmp.Or(v.Cluster.AvailabilityZone, v.Cluster.Zone)
}

// SetSupervisor sets the service manager that INFO reports in process_supervised.
func (p *Process) SetSupervisor(name string) { p.supervisor.Store(&name) }

// supervisedBy returns the name given to SetSupervisor, or "no".
func (p *Process) supervisedBy() string {
	if name := p.supervisor.Load(); name != nil {
		return *name
	}
	return "no"
}

// infoListeners writes a listenerN field for each kind of client listener that is enabled.
func infoListeners(v *config.Values, b *infoText) {
	n := 0
	add := func(there bool, name string, bind []string, port string) {
		if !there {
			return
		}
		line := "name=" + name
		for _, address := range bind {
			line += ",bind=" + address
		}
		b.text("listener"+strconv.Itoa(n), line+port)
		n++
	}
	add(v.Port != 0, "tcp", v.Bind, ",port="+strconv.Itoa(v.Port))
	add(v.UnixSocket != "", "unix", []string{v.UnixSocket}, "")
	add(v.TLS.Port != 0, "tls", v.Bind, ",port="+strconv.Itoa(v.TLS.Port))
}

// modeOf returns the server mode for INFO and HELLO: "sentinel", "cluster" or "standalone".
func modeOf(h *session.Host, port session.PortKind) string {
	if port == session.SentinelPort {
		return "sentinel"
	}
	if h.Node.Clustered {
		return "cluster"
	}
	return "standalone"
}

// multiplexingAPI returns the mechanism that waits for I/O on connections without TLS.
func multiplexingAPI() string {
	if runtime.GOOS == "linux" {
		return "epoll"
	}
	return "goroutines"
}

func infoClients(f *infoSnapshot, b *infoText) {
	c := &f.loops().Clients
	b.int("connected_clients", int64(c.Sessions))
	b.int("cluster_connections", int64(f.peers.Connections))
	b.int("maxclients", f.config.MaxClients)
	b.int("client_recent_max_input_buffer", int64(f.loops().Traffic.LargestIn))
	b.int("client_recent_max_output_buffer", int64(f.loops().Traffic.LargestOut))
	b.int("blocked_clients", int64(c.Blocked))
	tracking, _, _, _ := f.host.Tracking.Figures()
	b.int("tracking_clients", tracking)
	clients, keys, awaited, byGroups := 0, 0, 0, 0
	for _, sh := range f.host.Node.Local() {
		c, k := sh.Watches.Figures()
		clients, keys, awaited = clients+c, keys+k, awaited+sh.Waiters.Figures()
		byGroups += sh.Waiters.GroupKeys()
	}
	b.int("pubsub_clients", int64(c.Subscribers))
	b.int("watching_clients", int64(clients))
	b.int("clients_in_timeout_table", int64(c.Timed))
	b.int("total_watched_keys", int64(keys))
	b.int("total_blocking_keys", int64(awaited))
	b.int("total_blocking_keys_on_nokey", int64(byGroups))
	var waiting []string
	for _, kind := range slices.Sorted(maps.Keys(c.Waiting)) {
		waiting = append(waiting, fmt.Sprintf("%s=%d", kind, c.Waiting[kind]))
	}
	b.text("larder_waiting_clients", strings.Join(waiting, ","))
	b.int("larder_forwarded_clients", int64(c.Forwarded))
	b.int("larder_watching_clients", int64(clients))
	b.int("larder_watched_keys", int64(keys))
}

func infoMemory(f *infoSnapshot, b *infoText) {
	m := f.memory()
	fromSystem := m.Front + m.Cache + m.Runtime
	// Only the fronts fragment. The rest of the RSS is the program and the Go heap, which do not grow with the data.
	fragmented := min(max(m.Front-m.Dataset, 0), m.RSS-1)
	b.size("used_memory", m.Used)
	b.size("used_memory_rss", m.RSS)
	b.size("used_memory_peak", m.Peak)
	b.text("used_memory_peak_perc", percentage(m.Used, m.Peak))
	b.int("used_memory_overhead", m.Used-m.Dataset)
	b.int("used_memory_startup", m.Startup)
	b.int("used_memory_dataset", m.Dataset)
	b.text("used_memory_dataset_perc", percentage(m.Dataset, m.Used))
	b.int("allocator_allocated", fromSystem-fragmented)
	b.int("allocator_active", fromSystem)
	b.int("allocator_resident", m.RSS)
	b.int("allocator_muzzy", 0)
	if total := machineMemory.Get(); total > 0 {
		b.size("total_system_memory", total)
	}
	infoScripts(f, b)
	b.size("maxmemory", f.config.MaxMemory.Bytes)
	b.text("maxmemory_policy", cmp.Or(f.viewer.policy, f.config.MaxMemoryPolicy.String()))
	b.float("allocator_frag_ratio", ratio(fromSystem, fromSystem-fragmented))
	b.int("allocator_frag_bytes", fragmented)
	b.float("allocator_rss_ratio", ratio(m.RSS, fromSystem))
	b.int("allocator_rss_bytes", m.RSS-fromSystem)
	b.float("rss_overhead_ratio", 1) // the allocators' resident size is reported as that of the process
	b.int("rss_overhead_bytes", 0)
	b.float("mem_fragmentation_ratio", ratio(m.RSS, m.RSS-fragmented))
	b.int("mem_fragmentation_bytes", fragmented)
	b.int("mem_not_counted_for_evict", 0)
	b.int("mem_replication_backlog", 0) // followers get their entries from the log
	b.int("mem_total_replication_buffers", 0)
	b.int("mem_clients_slaves", 0)
	b.int("mem_clients_normal", f.clientMemory())
	b.int("mem_cluster_links", 0)
	b.int("mem_aof_buffer", 0) // entries are written without a separate buffer
	b.text("mem_allocator", "larder-front")
	b.int("mem_overhead_db_hashtable_rehashing", 0)
	b.int("active_defrag_running", 0)
	b.int("lazyfree_pending_objects", m.Keys.Freeing)
	b.int("lazyfreed_objects", m.Keys.Freed)
	b.int("larder_front_budget", m.Keys.Budget)
	b.int("larder_front_data", m.Data)
	b.int("larder_front_spilled", m.Keys.Spilled)
	b.int("larder_front_resident", m.Front)
	b.int("larder_front_live", m.Keys.Live)
	b.int("larder_front_dirty", m.Keys.DirtyBytes)
	b.int("larder_cache", m.Cache)
	b.int("larder_cache_budget", f.host.Node.CacheSize())
	infoTables(f, b)
	b.int("larder_view_bytes", f.host.Node.ViewBytes())
	b.int("larder_go_heap", m.Heap)
	b.int("larder_go_runtime", m.Runtime)
}

// infoTables writes the memory of the tables that clients can grow.
func infoTables(f *infoSnapshot, b *infoText) {
	u := f.host.Node.TableUsage()
	b.int("larder_client_tables", u.Total)
	field := b.begin("larder_client_tables_by_kind")
	for kind := range tables.NumKinds {
		field = append(strconv.AppendInt(append(append(field, kind.String()...), '='), u.ByKind[kind], 10), ',')
	}
	b.end(field[:len(field)-1])
	b.int("larder_client_table_limit", u.Limit)
}

// infoScripts writes the memory and counts of cached scripts and functions.
func infoScripts(f *infoSnapshot, b *infoText) {
	count, bytes := f.host.Scripts.Figures()
	libraries, functions, source := f.host.Functions()
	b.int("used_memory_lua", 0)
	b.int("used_memory_vm_eval", 0)
	b.text("used_memory_lua_human", humanSize(0))
	b.int("used_memory_scripts_eval", int64(bytes))
	b.int("number_of_cached_scripts", int64(count))
	b.int("number_of_functions", int64(functions))
	b.int("number_of_libraries", int64(libraries))
	b.int("used_memory_vm_functions", 0)
	b.size("used_memory_vm_total", 0)
	b.int("used_memory_functions", int64(source))
	b.size("used_memory_scripts", int64(bytes+source))
}

// infoPersistence writes the Persistence section. Checkpoints take the place of Redis's child processes, and the old
// versions of entries that change during a checkpoint take the place of copy-on-write memory.
func infoPersistence(f *infoSnapshot, b *infoText) {
	n := f.host.Node
	c := n.CheckpointFigures()
	current, lastTook := int64(-1), int64(-1)
	if c.Running {
		current = seconds(f.now.Sub(c.Begun))
	}
	if c.Took > 0 {
		lastTook = seconds(c.Took)
	}
	held := false
	for _, sh := range n.Local() {
		held = held || sh.WritesStalled()
	}
	logs := n.AOF.Stats()
	b.int("loading", 0)
	b.int("async_loading", 0)
	infoCheckpointProgress(f.memory().Saving, current, b)
	b.int("rdb_changes_since_last_save", f.memory().Changes)
	b.flag("rdb_bgsave_in_progress", c.Running)
	b.int("rdb_last_save_time", c.Last.Unix())
	b.status("rdb_last_bgsave_status", !c.Failed)
	b.int("rdb_last_bgsave_time_sec", lastTook)
	b.int("rdb_current_bgsave_time_sec", current)
	b.int("rdb_saves", c.Count)
	b.int("rdb_last_cow_size", f.memory().Saving.Most)
	b.int("rdb_last_load_keys_expired", 0) // no RDB file is loaded at startup
	b.int("rdb_last_load_keys_loaded", 0)
	b.int("aof_enabled", 1)
	b.int("aof_rewrite_in_progress", 0) // the log is truncated by checkpoints, which the rdb fields report
	b.flag("aof_rewrite_scheduled", n.Scheduled.Load())
	b.int("aof_last_rewrite_time_sec", lastTook)
	b.int("aof_current_rewrite_time_sec", -1)
	b.status("aof_last_bgrewrite_status", !c.Failed)
	b.int("aof_rewrites", c.Count)
	b.int("aof_rewrites_consecutive_failures", c.Failures)
	b.status("aof_last_write_status", logs.PrepareErr == nil)
	b.int("aof_last_cow_size", f.memory().Saving.Most)
	b.int("module_fork_in_progress", 0)
	b.int("module_fork_last_cow_size", 0)
	b.int("aof_current_size", f.raft().LogBytes)
	b.int("aof_base_size", 0)
	b.int("aof_pending_rewrite", 0)
	b.int("aof_buffer_length", logs.Unsynced)
	b.int("aof_pending_bio_fsync", 0)
	b.int("aof_delayed_fsync", 0)
	b.int("larder_checkpoint_index", int64(f.raft().Durable))
	b.int("larder_checkpoint_last_msec", c.Took.Milliseconds())
	b.flag("larder_writes_held", held)
	b.text("larder_writes_refused_cause", cmp.Or(n.RefusalCause(), "none"))
	b.flag("larder_disk_full", n.DiskFull())
	left, of := n.DiskRoom()
	b.int("larder_disk_left", left)
	b.int("larder_disk_size", of)
	writeLimit, syncLimit := n.DiskLimits()
	b.int("larder_paced_write_rate", int64(writeLimit))
	b.int("larder_paced_sync_rate", int64(syncLimit))
	b.WriteString(n.Health().Info())
	b.WriteString(n.Clocks().Info())
	damage := n.DamageFigures()
	b.int("larder_damaged_replicas", damage.Damaged)
	b.int("larder_halted_replicas", damage.Halted)
	b.int("larder_damage_found", damage.Found)
	b.int("larder_repairs", damage.Repairs)
	b.int("larder_repair_bytes", damage.RepairBytes)
	b.text("larder_damage", damage.Cause)
	b.flag("larder_compact_in_progress", n.Compacting())
	b.flag("larder_compact_incomplete", n.CompactionIncomplete())
	infoScrub(n, b)
	behind, failed := n.ArchiveFigures()
	b.int("backup_log_behind_seconds", behind)
	b.text("backup_log_last_error", failed)
	age, err, taking := n.BackupFigures()
	b.int("backup_last_ok_age", age)
	b.text("backup_last_error", err)
	b.flag("backup_late", n.BackupIsLate())
	b.flag("backup_in_progress", taking)
	infoStandby(n.Standby(), f.now, b)
}

// infoStandby writes how far a standby cluster is behind its source. If s is nil, the cluster is not a standby and the
// times are -1.
func infoStandby(s *standby.Status, now time.Time, b *infoText) {
	source, age, late, failed := "", int64(-1), int64(-1), ""
	if s != nil {
		behind := max(now.Sub(s.Moment), 0)
		source, age, late, failed = s.Source, seconds(behind), seconds(max(behind-s.Delay, 0)), s.Error
	}
	b.text("standby_of", source)
	b.int("standby_age_seconds", age)
	b.int("standby_late_seconds", late)
	b.text("standby_last_error", failed)
}

// infoCheckpointProgress writes the progress of the running checkpoint. elapsed is its age in seconds, or -1 if none is
// running.
func infoCheckpointProgress(s keyspace.Saving, elapsed int64, b *infoText) {
	if !s.Running {
		s = keyspace.Saving{}
	}
	b.int("current_cow_peak", max(s.Most, s.Aside))
	b.int("current_cow_size", s.Aside)
	b.int("current_cow_size_age", max(elapsed, 0))
	b.float("current_fork_perc", min(100*ratio(s.Done, s.Total), 100))
	b.int("current_save_keys_processed", s.Done)
	b.int("current_save_keys_total", s.Total)
}

func infoCPU(_ *infoSnapshot, b *infoText) {
	for _, u := range CPUUse() {
		b.end(strconv.AppendFloat(b.begin(u.Name), u.Seconds, 'f', 6, 64))
	}
	b.WriteString(mainThreadFields.Get())
}

// cpuTime is an amount of CPU time with its INFO field name.
type cpuTime struct {
	Name    string
	Seconds float64
}

// infoWarmup writes the progress of loading the entries that were hot before the restart.
func infoWarmup(f *infoSnapshot, b *infoText) {
	under, loaded, total := f.host.Node.Warmup()
	b.flag("warmup_in_progress", under)
	b.int("warmup_entries_loaded", loaded)
	b.int("warmup_entries_total", total)
}

func infoLarder(f *infoSnapshot, b *infoText) {
	logs := f.host.Node.AOF.Stats()
	store, restart := node.SumStores(f.shards())
	b.text("raft_state", strings.ToLower(f.raft().State))
	b.int("raft_term", int64(f.raft().Term))
	b.int("raft_last_index", int64(f.raft().LastIndex))
	b.int("raft_committed_index", int64(f.raft().Committed))
	b.int("raft_applied_index", int64(f.raft().Applied))
	b.int("raft_checkpoint_index", int64(f.raft().Durable))
	b.int("raft_batches_in_flight", int64(f.raft().InFlight))
	b.int("tls_certificate_expires", max(f.host.Node.Certificates.Expires().Unix(), 0))
	tlsError := ""
	if err := f.host.Node.Certificates.Problem(); err != nil {
		tlsError = err.Error()
	}
	b.flag("tls_files_unusable", tlsError != "")
	b.text("tls_files_error", tlsError)
	infoTokenKeys(f, b)
	b.flag("aclfile_unusable", f.host.Accounts.FileUnusable())
	b.flag("aclfile_differs", f.host.Accounts.FileDiffers())
	b.int("log_segments", int64(logs.Segments))
	b.int("log_spares", int64(logs.Spares))
	b.int("log_bytes_on_disk", logs.Bytes)
	b.int("log_writes", int64(logs.Writes))
	b.int("log_written_bytes", logs.Written)
	b.int("log_unsynced_bytes", logs.Unsynced)
	b.int("log_syncs", int64(logs.Syncs))
	b.int("log_last_sync_usec", logs.LastSync.Microseconds())
	b.int("log_slowest_sync_usec", logs.SlowestSync.Microseconds())
	b.int("store_bytes_on_disk", store.DiskBytes)
	b.int("store_tables", int64(store.Tables))
	b.int("store_sublevels", int64(store.Sublevels))
	b.int("store_compaction_debt", store.CompactionDebt)
	b.int("store_compactions", store.Compactions)
	b.flag("store_compacting", store.Compacting)
	infoDiskTier(f, b, &store)
	b.int("cache_fetched_fresh", int64(f.loops().Fetched.Fresh))
	b.int("cache_fetched_stale", int64(f.loops().Fetched.Stale))
	b.int("cache_fetched_absent", int64(f.loops().Fetched.Absent))
	b.int("cache_fetched_missing", int64(f.loops().Fetched.Missing))
	var building, given, waited, refused int64
	for _, sh := range f.host.Node.Local() {
		l := sh.Leases
		building, given, waited, refused = building+l.Building(), given+l.Given.Load(), waited+l.Waited.Load(), refused+l.Refused.Load()
	}
	b.int("cache_building", building)
	b.int("cache_leases_given", given)
	b.int("cache_fetches_waited", waited)
	b.int("cache_fills_refused", refused)
	b.int("front_entries", f.memory().Keys.Entries)
	b.int("front_segments", f.memory().Keys.Segments)
	b.int("front_dirty_keys", f.memory().Keys.DirtyKeys)
	b.int("front_dropped_bytes", f.memory().Keys.Evicted)
	b.flag("front_has_cold_keys", f.memory().Keys.Cold)
	b.int("front_misses", f.memory().Keys.Misses)
	infoWarmup(f, b)
	b.int("restart_commands_msec", restart.Commands.Milliseconds())
	b.int("restart_msec", restart.FirstReply.Milliseconds())
	document := f.host.Node.Member.DocumentFigures()
	b.int("document_bytes", int64(document.Bytes))
	b.float("replica_imbalance", document.Replicas)
	b.float("slot_imbalance", document.Slots)
	b.int("unplaced_replicas", int64(f.host.Node.UnplacedReplicas()))
	b.flag("needs_node", f.host.Node.NeedsNode())
	level := f.host.Node.ClusterLevel()
	b.int("feature_level", int64(level))
	b.flag("upgrade_pending", level > 0 && level < engine.FeatureLevel)
	b.text("unreachable_keys", f.host.Node.HiddenDatabases())
	infoPlacement(f, b)
	b.int("shards", int64(len(f.shards())))
	for i := range f.shards() {
		writeShardInfo(&f.shards()[i], f.host.Node.Member.ReplicaFigures(&f.shards()[i]), b)
	}
}

func infoKeyspace(f *infoSnapshot, b *infoText) {
	counts := f.keyCounts()
	for _, db := range slices.Sorted(maps.Keys(counts)) {
		c, left := counts[db], int64(0)
		if c.Sampled > 0 {
			left = max(int64(c.Deadlines/float64(c.Sampled))-f.now.UnixMilli(), 0)
		}
		fmt.Fprintf(b, "db%d:keys=%d,expires=%d,avg_ttl=%d,subexpiry=%d\r\n", db, c.Keys, c.Timed, left, c.Fields)
	}
}

// writeShardInfo writes a shard's line in the Larder section of INFO.
func writeShardInfo(f *node.ShardFigures, r membership.ReplicaFigures, b *infoText) {
	fmt.Fprintf(b, "shard%d:state=%s,term=%d,applied_index=%d,checkpoint_index=%d,keys=%d,front_budget=%d,store_bytes=%d,log_bytes=%d,silent_replicas=%d,",
		f.ID, strings.ToLower(f.Raft.State), f.Raft.Term, f.Raft.Applied, f.Raft.Durable, f.Keys, f.Budget, f.Store.DiskBytes, f.Raft.LogBytes, r.Silent)
	fmt.Fprintf(b, "read_replicas_wanted=%d,read_replicas=%d,read_replica_lag=%d\r\n", r.ReadersWanted, r.Readers, r.ReaderLag)
}

// infoHotkeys writes the sample count and the duration of the last window in which key accesses were counted.
func infoHotkeys(f *infoSnapshot, b *infoText) {
	var samples uint64
	var lasted time.Duration
	for _, w := range f.host.ObservedHotKeys() {
		samples, lasted = samples+w.Samples, max(lasted, w.Lasted)
	}
	b.int("hotkeys_last_window_samples", int64(samples))
	b.int("hotkeys_last_window_duration_ms", lasted.Milliseconds())
}

// infoTokenKeys writes the state of the keys that verify tokens.
func infoTokenKeys(f *infoSnapshot, b *infoText) {
	var status tokens.Status
	if f.host.Tokens != nil {
		status = f.host.Tokens.Status()
	}
	lastError := ""
	if status.Err != nil {
		lastError = status.Err.Error()
	}
	b.int("jwt_keys", int64(status.Keys))
	b.int("jwt_keys_age_seconds", int64(status.Age.Seconds()))
	b.text("jwt_keys_error", lastError)
}
