package config

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// inertRow is a Redis directive that is validated, stored and displayed, but has no effect.
type inertRow struct {
	name    string
	value   string // the default, as CONFIG GET shows it in redis-server 7.0 (quoted where it must be)
	flags   Flags
	kind    textKind
	aliases []string
}

const (
	scriptLimitReason    = "scripts are limited by script-max-steps"
	filterDefaultsReason = "the defaults for filters are fixed: pass other values to BF.RESERVE or CF.RESERVE"
)

// inertTable groups the inert directives by the reason why they have no effect.
var inertTable = []struct {
	reason string
	rows   []inertRow
}{
	{"Larder's encoding thresholds are fixed", []inertRow{
		{"list-max-listpack-size", "-2", Mutable, signed, []string{"list-max-ziplist-size"}},
		{"list-compress-depth", "0", Mutable, count, nil},
		{"hll-sparse-max-bytes", "3000", Mutable, byteCount, nil},
		{"stream-node-max-bytes", "4096", Mutable, byteCount, nil},
		{"stream-node-max-entries", "100", Mutable, size, nil},
		{"set-max-listpack-entries", "128", Mutable, size, nil},
		{"set-max-listpack-value", "64", Mutable, byteCount, nil},
		{"list-max-ziplist-entries", "512", FileOnly, anyWord, nil},
		{"list-max-ziplist-value", "64", FileOnly, anyWord, nil},
	}},
	{"Larder always frees memory in the background", []inertRow{
		{"lazyfree-lazy-eviction", "no", Mutable, bools, nil},
		{"lazyfree-lazy-expire", "no", Mutable, bools, nil},
		{"lazyfree-lazy-server-del", "no", Mutable, bools, nil},
		{"lazyfree-lazy-user-del", "no", Mutable, bools, nil},
		{"lazyfree-lazy-user-flush", "no", Mutable, bools, nil},
		{"activerehashing", "yes", Mutable, bools, nil},
		{"jemalloc-bg-thread", "yes", Mutable, bools, nil},
		{"maxmemory-eviction-tenacity", "10", Mutable, upTo(100), nil},
	}},
	{"Larder compacts its memory automatically", []inertRow{
		{"activedefrag", "no", Mutable, bools, nil},
		{"active-defrag-cycle-max", "25", Mutable, text(number[int64]{1, 99, 1}), nil},
		{"active-defrag-cycle-min", "1", Mutable, text(number[int64]{1, 99, 1}), nil},
		{"active-defrag-cycle-us", "500", Mutable, text(number[int64]{0, 100000, 1}), nil},
		{"active-defrag-ignore-bytes", "104857600", Mutable, text(memory{1, math.MaxInt64}), nil},
		{"active-defrag-max-scan-fields", "1000", Mutable, text(number[int64]{1, math.MaxInt64, 1}), nil},
		{"active-defrag-threshold-lower", "10", Mutable, upTo(1000), nil},
		{"active-defrag-threshold-upper", "100", Mutable, upTo(1000), nil},
	}},
	{"Larder has its own log and checkpoints and never forks", []inertRow{
		{"aof-use-rdb-preamble", "yes", Mutable, bools, nil},
		{"aof-timestamp-enabled", "no", Mutable, bools, nil},
		{"aof-disable-auto-gc", "no", Mutable, bools, nil},
		{"aof-rewrite-incremental-fsync", "yes", Mutable, bools, nil},
		{"no-appendfsync-on-rewrite", "no", Mutable, bools, nil},
		{"auto-aof-rewrite-percentage", "100", Mutable, count, nil},
		{"auto-aof-rewrite-min-size", "67108864", Mutable, byteCount, nil},
		{"rdbcompression", "yes", Mutable, bools, nil},
		{"rdbchecksum", "yes", 0, bools, nil},
		{"rdb-del-sync-files", "no", Mutable, bools, nil},
		{"rdb-save-incremental-fsync", "yes", Mutable, bools, nil},
		{"rdb-version-check", "strict", Mutable, text(words("strict", "relaxed")), nil},
		{"sanitize-dump-payload", "no", Mutable, text(words("no", "yes", "clients")), nil},
		{"aof-load-corrupt-tail-max-size", "0", Mutable, size, nil},
	}},
	{"Larder leaves this to the service manager and the operating system", []inertRow{
		{"always-show-logo", "no", 0, bools, nil},
		{"set-proc-title", "yes", 0, bools, nil},
		{"proc-title-template", `"{title} {listen-addr} {server-mode}"`, Mutable, anyWord, nil},
		{"oom-score-adj", "no", Mutable, text(words("no", "yes", "relative", "absolute")), nil},
		{"oom-score-adj-values", "0 200 800", Mutable, text(textList{checkOOMScores}), nil},
		{"crash-log-enabled", "yes", Mutable, bools, nil},
		{"crash-memcheck-enabled", "yes", Mutable, bools, nil},
		{"ignore-warnings", `""`, Mutable, anyWord, nil},
		{"server_cpulist", `""`, 0, anyWord, []string{"server-cpulist"}},
		{"bio_cpulist", `""`, 0, anyWord, []string{"bio-cpulist"}},
		{"aof_rewrite_cpulist", `""`, 0, anyWord, []string{"aof-rewrite-cpulist"}},
		{"bgsave_cpulist", `""`, 0, anyWord, []string{"bgsave-cpulist"}},
		{"socket-mark-id", "0", 0, text(number[int64]{0, math.MaxUint32, 1}), nil},
		{"bind-source-addr", `""`, Mutable, anyWord, nil},
		{"io-threads-do-reads", "no", 0, bools, nil},
		{"max-new-connections-per-cycle", "10", Mutable, positive, nil},
		{"max-new-tls-connections-per-cycle", "1", Mutable, positive, nil},
		{"prefetch-batch-max-size", "16", Mutable, upTo(128), nil},
		{"tcp-keepalive-probes", "3", Mutable, positive, nil},
		{"lookahead", "16", Mutable, positive, nil},
		{"events-per-io-thread", "2", FileOnly, anyWord, nil},
		{"io-threads-always-active", "no", Mutable, bools, nil},
		{"min-io-threads-avoid-copy-reply", "7", Mutable, count, nil},
		{"min-string-size-avoid-copy-reply", "16384", Mutable, count, nil},
		{"min-string-size-avoid-copy-reply-threaded", "65536", Mutable, count, nil},
		{"mptcp", "no", 0, bools, nil},
	}},
	{"Larder compares strings bytewise, regardless of the locale", []inertRow{
		{"locale-collate", `""`, Mutable, anyWord, nil},
	}},
	{"Larder always announces itself as Redis; see announce-redis-version", []inertRow{
		{"extended-redis-compatibility", "no", Mutable, bools, nil},
	}},
	{"only log-format controls the format of Larder's server log", []inertRow{
		{"log-timestamp-format", "legacy", Mutable, text(words("legacy", "iso8601", "milliseconds")), nil},
	}},
	{"Larder serves clients over TCP, TLS and Unix sockets only", []inertRow{
		{"rdma-port", "0", 0, text(fixedValue[int64]{kind: number[int64]{0, 65535, 1}, value: "0", reason: "Larder does not support RDMA: the value must be 0"}), nil},
		{"rdma-bind", `""`, 0, text(textList{}), nil},
		{"rdma-rx-size", "1048576", 0, byteCount, nil},
		{"rdma-completion-vector", "-1", 0, fromMinusOne, nil},
		{"unixsocketgroup", `""`, 0, text(fixedValue[string]{kind: anyText{},
			reason: "Larder does not change the group of its socket: use unixsocketperm, or the permissions of its directory"}), nil},
	}},
	{scriptLimitReason, []inertRow{
		{"lua-replicate-commands", "yes", FileOnly, anyWord, nil},
	}},
	{"it has been removed from Larder", []inertRow{ // CONFIG REWRITE of earlier versions has put them into files
		{"cluster-forward-pipelines", "auto", FileOnly, anyWord, nil},
		{"unknown-outcome", "error", FileOnly, anyWord, nil},
	}},
	{"Larder loads no modules", []inertRow{
		{"enable-module-command", "no", 0, text(words("no", "yes", "local")), nil},
	}},
	{"Larder's TLS implementation does not use this setting", []inertRow{
		{"tls-session-cache-size", "20480", Mutable, count, nil},
		{"tls-session-cache-timeout", "300", Mutable, count, nil},
		{"tls-dh-params-file", `""`, Mutable, anyWord, nil},
		{"tls-replication", "no", Mutable, bools, nil},
		{"tls-auto-reload-interval", "0", Mutable, count, nil},
	}},
	{filterDefaultsReason, []inertRow{
		{"bf-error-rate", "0.01", Mutable, text(anyText{checkErrorRate}), nil},
		{"bf-initial-size", "100", Mutable, between(1, 1<<30), nil},
		{"bf-expansion-factor", "2", Mutable, upTo(32768), nil},
		{"cf-bucket-size", "2", Mutable, between(1, 255), nil},
		{"cf-initial-size", "1024", Mutable, between(1, 1<<30), nil},
		{"cf-max-iterations", "20", Mutable, between(1, 65535), nil},
		{"cf-expansion-factor", "1", Mutable, upTo(32768), nil},
		{"cf-max-expansions", "32", Mutable, between(1, 65536), nil},
	}},
	{"the defaults for streams are fixed: pass other values to XCFGSET", []inertRow{
		{"stream-idmp-duration", "100", Mutable, text[int64](deduplicationLimit{number[int64]{1, 86400, 1}}), nil},
		{"stream-idmp-maxsize", "100", Mutable, text[int64](deduplicationLimit{number[int64]{1, 10000, 1}}), nil},
	}},
	{"Larder has no arrays, vector sets or histograms of key sizes", []inertRow{
		{"array-slice-size", "4096", Mutable, between(256, 65536), nil},
		{"array-sparse-kmax", "10", Mutable, upTo(256), nil},
		{"array-sparse-kmin", "5", Mutable, upTo(256), nil},
		{"vset-force-single-threaded-execution", "no", Mutable, bools, nil},
		{"key-memory-histograms", "no", Mutable, bools, nil},
	}},
	{"all replicas must compute the same results, so this is fixed", []inertRow{
		{"hash-seed", `""`, 0, anyWord, nil},
		{"lazyexpire-nested-arbitrary-keys", "yes", Mutable, bools, nil},
		{"lua-enable-deprecated-api", "no", 0, bools, []string{"lua-enable-insecure-api"}},
	}},
	{"in cluster mode, Larder has only database 0", []inertRow{
		{"cluster-databases", "1", 0, positive, nil},
	}},
	{"this is a debugging option for the internals of Redis or Valkey", []inertRow{
		{"debug-context", `""`, FileOnly, anyWord, nil},
		{"enable-debug-assert", "no", FileOnly, bools, nil},
		{"key-load-delay", "0", FileOnly, signed, nil},
		{"rdb-key-save-delay", "0", FileOnly, signed, nil},
		{"loading-process-events-interval-bytes", "524288", FileOnly, byteCount, nil},
		{"use-exit-on-panic", "no", FileOnly, bools, nil},
		{"watchdog-period", "0", FileOnly, count, nil},
	}},
	{"Larder uses Raft instead of Redis replication", replicationRows},
	{"Larder's cluster does not use this setting", clusterRows},
}

var replicationRows = []inertRow{
	{"replicaof", `""`, 0, text[string](noMaster{}), []string{"slaveof"}},
	{"min-replicas-to-write", "0", Mutable, text(fixedValue[int64]{kind: number[int64]{0, maxInt, 1}, value: "0",
		reason: "Larder uses Raft instead of Redis replication: the value must be 0"}), []string{"min-slaves-to-write"}},
	{"min-replicas-max-lag", "10", Mutable, count, []string{"min-slaves-max-lag"}},
	{"repl-backlog-size", "1048576", Mutable, text(memory{1, math.MaxInt64}), nil},
	{"repl-backlog-ttl", "3600", Mutable, size, nil},
	{"repl-disable-tcp-nodelay", "no", Mutable, bools, nil},
	{"repl-diskless-load", "disabled", Mutable, text(extendedChoice[string]{words("disabled", "on-empty-db", "swapdb"), words("flush-before-load", "flushdb")}), nil},
	{"repl-diskless-sync", "yes", Mutable, bools, nil},
	{"repl-diskless-sync-delay", "5", Mutable, count, nil},
	{"repl-diskless-sync-max-replicas", "0", Mutable, count, nil},
	{"repl-rdb-channel", "no", Mutable, bools, []string{"dual-channel-replication-enabled"}},
	{"replica-full-sync-buffer-limit", "0", Mutable, byteCount, nil},
	{"repl-ping-replica-period", "10", Mutable, positive, []string{"repl-ping-slave-period"}},
	{"repl-timeout", "60", Mutable, positive, nil},
	{"replica-announce-ip", `""`, Mutable, anyWord, []string{"slave-announce-ip"}},
	{"replica-announce-port", "0", Mutable, upTo(65535), []string{"slave-announce-port"}},
	{"replica-announced", "yes", Mutable, bools, nil},
	{"replica-ignore-disk-write-errors", "no", Mutable, bools, nil},
	{"replica-ignore-maxmemory", "yes", Mutable, bools, []string{"slave-ignore-maxmemory"}},
	{"replica-lazy-flush", "no", Mutable, bools, []string{"slave-lazy-flush"}},
	{"replica-priority", "100", Mutable, count, []string{"slave-priority"}},
	{"replica-read-only", "yes", Mutable, bools, []string{"slave-read-only"}},
	{"propagation-error-behavior", "ignore", Mutable, text(words("ignore", "panic", "panic-on-replicas")), nil},
	{"repl-mptcp", "no", 0, bools, nil},
}

var clusterRows = []inertRow{
	{"cluster-allow-pubsubshard-when-down", "yes", Mutable, bools, nil},
	{"cluster-allow-reads-when-down", "no", Mutable, bools, nil},
	{"cluster-allow-replica-migration", "yes", Mutable, bools, nil},
	{"cluster-announce-hostname", `""`, Mutable, anyWord, nil},
	{"cluster-announce-human-nodename", `""`, Mutable, anyWord, nil},
	{"cluster-announce-tls-port", "0", Mutable, upTo(65535), nil},
	{"cluster-blacklist-ttl", "60", Mutable, size, nil},
	{"cluster-link-sendbuf-limit", "0", Mutable, byteCount, nil},
	{"cluster-migration-barrier", "1", Mutable, count, nil},
	{"cluster-node-timeout", "15000", Mutable, size, nil},
	{"cluster-preferred-endpoint-type", "ip", Mutable, text(words("ip", "hostname", "unknown-endpoint")), nil},
	{"cluster-replica-no-failover", "no", Mutable, bools, []string{"cluster-slave-no-failover"}},
	{"cluster-replica-validity-factor", "10", Mutable, count, []string{"cluster-slave-validity-factor"}},
	{"cluster-compatibility-sample-ratio", "0", Mutable, upTo(100), nil},
	{"cluster-config-save-behavior", "sync", Mutable, text(words("sync", "best-effort")), nil},
	{"cluster-manual-failover-timeout", "5000", Mutable, positive, nil},
	{"cluster-message-gossip-perc", "10", Mutable, between(1, 100), nil},
	{"cluster-ping-interval", "0", Mutable, size, nil},
	{"cluster-slot-migration-handoff-max-lag-bytes", "1048576", Mutable, byteCount, nil},
	{"cluster-slot-migration-log-max-len", "1000", Mutable, size, nil},
	{"cluster-slot-migration-max-archived-tasks", "32", Mutable, positive, nil},
	{"cluster-slot-migration-sync-buffer-drain-timeout", "60000", Mutable, size, nil},
	{"cluster-slot-migration-write-pause-timeout", "10000", Mutable, size, nil},
	{"slot-migration-max-failover-repl-bytes", "0", Mutable, anyWord, nil},
}

// otherDefaults holds values from the redis.conf of other Redis or Valkey releases that differ from 7.0's defaults.
var otherDefaults = map[string]string{
	"always-show-logo":             "yes",
	"aof-use-rdb-preamble":         "no",
	"extended-redis-compatibility": "yes",
	"lazyfree-lazy-eviction":       "yes",
	"lazyfree-lazy-expire":         "yes",
	"lazyfree-lazy-server-del":     "yes",
	"lazyfree-lazy-user-del":       "yes",
	"lazyfree-lazy-user-flush":     "yes",
	"repl-diskless-sync":           "no",
	"replica-lazy-flush":           "yes",
}

// The kinds that most inert rows share, with Redis's ranges.
var (
	bools     = text(yesNo{})
	count     = text(number[int64]{0, maxInt, 1})
	positive  = text(number[int64]{1, maxInt, 1})
	signed    = text(number[int64]{math.MinInt32, maxInt, 1})
	size      = text(number[int64]{0, math.MaxInt64, 1})
	byteCount = text(memory{0, math.MaxInt64})
	anyWord   = text(anyText{})

	fromMinusOne = text(number[int64]{-1, math.MaxInt64, 1})
)

func upTo(high int64) textKind { return between(0, high) }

func between(low, high int64) textKind { return text(number[int64]{low, high, 1}) }

// rejectedDirectives are directives that a file may not contain at all, with the reason.
var rejectedDirectives = map[string]string{
	"sentinel": "Larder is not a Sentinel: remove the sentinel directives, and set sentinel-port to serve Sentinel clients",
}

// noMaster is the kind of replicaof, which accepts only "no one".
type noMaster struct{}

func (noMaster) list() {}

func (noMaster) parse(_ string, in input) (string, error) {
	target := strings.ToLower(strings.Join(in.args, " "))
	switch {
	case target == "" || target == "no one":
		return "", nil
	case len(in.args) != 2:
		return "", errArgCount
	}
	return "", errors.New("replicaof is not supported at startup: send REPLICAOF once the server is running")
}

func (noMaster) show(string) string { return "" }

// A directive without effect refuses the values that would promise more protection than Larder's fixed one.
const (
	fixedErrorRate          = 0.01 // of Bloom filters
	fixedDeduplicationLimit = 100  // seconds, and IDs per producer of a stream
)

func checkErrorRate(s string) error {
	rate, err := strconv.ParseFloat(s, 64)
	switch {
	case err != nil || !(rate > 0 && rate < 1):
		return errors.New("argument must be a number between 0 and 1")
	case rate < fixedErrorRate:
		return errors.New("Larder's default error rate is fixed at 0.01: remove the setting, and pass the rate to BF.RESERVE")
	}
	return nil
}

// deduplicationLimit is the kind of stream-idmp-duration and stream-idmp-maxsize. Ignoring a lower value would drop messages that
// reuse an ID after it.
type deduplicationLimit struct{ kind[int64] }

func (k deduplicationLimit) parse(old int64, in input) (int64, error) {
	limit, err := k.kind.parse(old, in)
	if err == nil && limit != fixedDeduplicationLimit {
		return old, errors.New("Larder's default is fixed at 100: remove the directive, and set the limit of each stream with XCFGSET")
	}
	return limit, err
}
