package config

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/spawn"
)

// startRedis runs a real redis-server for the test; without one the test is skipped.
func startRedis(t *testing.T) *redis.Client {
	t.Helper()
	return clientOf(t, redistest.Start(t))
}

// clientOf is a client of a redis-server; without version 7.0 the test is skipped.
func clientOf(t *testing.T, server *redistest.Server) *redis.Client {
	t.Helper()
	client := redis.NewClient(&redis.Options{Network: "unix", Addr: server.Socket, Protocol: 2, DisableIdentity: true, MaxRetries: -1,
		DialTimeout: redistest.Timeout, ReadTimeout: redistest.Timeout})
	t.Cleanup(func() { client.Close() })
	if info := client.Info(context.Background(), "server").Val(); !strings.Contains(info, "redis_version:7.0.") {
		t.Skip("redis-server is not 7.0")
	}
	return client
}

// larderDiffers are the shared directives whose value differs on purpose, or by the way redis-server was started.
var larderDiffers = []string{"appendfsync", "appendonly", "bind", "dir", "io-threads", "maxmemory", "port", "save", "unixsocket"}

var larderOnly = []string{"sentinel-port", "tls-sentinel-port", "primary-port", "tls-primary-port", "election-timeout", "lease-reads", "follower-leases", "follower-reads", "unknown-outcome", "linearizable-replica-reads", "read-replica-node", "read-replica-local-reads",
	"admin-trust-loopback", "announce-redis-version", "script-max-memory", "script-max-steps", "search-default-dialect", "search-query-memory", "search-timeout",
	"link-compression", "leader-balancing", "evict-for-replicas", "auto-balance", "auto-balance-after", "shutdown-delay", "aclfile-watch", "requirepass-previous", "cluster-secret-previous",
	"cluster-rejoin", "cluster-accept-copy", "cluster-forward-pipelines", "tls-cluster-optional", "scrub-interval", "db-config",
	"tls-admin-port", "jwt-issuer", "jwt-audience", "jwt-keys", "jwt-keys-ca-file", "jwt-keys-token-file", "jwt-user-claim",
	"admin-bind", "admin-port", "admin-token", "audit-commands", "audit-log", "backup-bandwidth", "backup-encrypt-to", "backup-interval",
	"backup-log-interval", "backup-retention", "backup-to", "follow-delay", "follow-from", "read-replicas", "restore-at", "restore-from", "checkpoint-interval", "checkpoint-log-bytes", "cluster-announce-host", "cluster-expect", "cluster-join",
	"cluster-secret", "cluster-zone", "cold-read-timeout", "disk-direct-reads", "disk-read-threads", "io-uring", "busy-poll", "log-format", "log-segment-size", "max-reply-spill", "maxdisk", "metrics-port", "overflow", "replace-after", "finalize-after", "replicas", "sentinel-master-name", "shards"}

// laterNames are directives of Redis 7.2 to 8 and of Valkey.
var laterNames = strings.Fields(`active-defrag-cycle-us aof-rewrite-cpulist availability-zone bgsave-cpulist bio-cpulist
	cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-human-nodename cluster-blacklist-ttl
	cluster-slot-stats-enabled commandlog-execution-slower-than commandlog-large-reply-max-len commandlog-large-request-max-len
	commandlog-reply-larger-than commandlog-request-larger-than commandlog-slow-execution-max-len dual-channel-replication-enabled
	extended-redis-compatibility hide-user-data-from-log
	hotkeys-sampling-percentage hotkeys-top-k hotkeys-window-seconds import-mode locale-collate log-timestamp-format
	max-new-connections-per-cycle max-new-tls-connections-per-cycle prefetch-batch-max-size primaryauth primaryuser rdb-version-check
	rdma-bind rdma-completion-vector rdma-port rdma-rx-size repl-rdb-channel replica-full-sync-buffer-limit server-cpulist
	set-max-listpack-entries set-max-listpack-value tcp-keepalive-probes unixsocketgroup
	aof-load-corrupt-tail-max-size array-slice-size array-sparse-kmax array-sparse-kmin bf-error-rate bf-expansion-factor bf-initial-size
	cf-bucket-size cf-expansion-factor cf-initial-size cf-max-expansions cf-max-iterations cluster-announce-client-port
	cluster-announce-client-tls-port cluster-compatibility-sample-ratio cluster-config-save-behavior cluster-databases
	cluster-manual-failover-timeout cluster-message-gossip-perc cluster-ping-interval cluster-slot-migration-handoff-max-lag-bytes
	cluster-slot-migration-log-max-len cluster-slot-migration-max-archived-tasks cluster-slot-migration-sync-buffer-drain-timeout
	cluster-slot-migration-write-pause-timeout hash-seed io-threads-always-active key-memory-histograms lazyexpire-nested-arbitrary-keys
	lookahead lua-enable-deprecated-api lua-enable-insecure-api min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply
	min-string-size-avoid-copy-reply-threaded mptcp repl-mptcp slot-migration-max-failover-repl-bytes slowlog-entry-max-argc
	slowlog-entry-max-string-len stream-idmp-duration stream-idmp-maxsize tls-auth-clients-user tls-auto-reload-interval
	vset-force-single-threaded-execution`)

// notRedis70 says whether redis-server 7.0 lacks a directive.
func notRedis70(name string) bool {
	return slices.Contains(larderOnly, name) || slices.Contains(laterNames, name)
}

func TestGetMatchesRedis(t *testing.T) {
	client := startRedis(t)
	theirs, err := client.ConfigGet(context.Background(), "*").Result()
	if err != nil {
		t.Fatal(err)
	}
	ours := make(map[string]string)
	for _, p := range load(t).Get("*") {
		ours[p.Name] = p.Value
	}
	for name, want := range theirs {
		got, ok := ours[name]
		if !ok {
			t.Errorf("%s is missing", name)
		} else if got != want && !slices.Contains(larderDiffers, name) {
			t.Errorf("%s is %q, redis-server has %q", name, got, want)
		}
		delete(ours, name)
	}
	for name := range ours {
		if !notRedis70(name) {
			t.Errorf("%s is no directive of redis-server 7.0", name)
		}
	}
}

func TestPatternsMatchRedis(t *testing.T) {
	client := startRedis(t)
	c := load(t)
	for _, patterns := range [][]string{
		{"maxm*"}, {"MAXM*", "maxmemory"}, {"*memory*", "max*"}, {"slave*"}, {"h?"}, {"[hx]z"}, {"[^a-y]set*"}, {`h\z`},
		{"[a-c]ind"}, {"[z-h]z"}, {"*-*-*-*"}, {"nothing"}, {""}, {"h[z"}, {"hz*"}, {"[h"}, {`hz\`}, {"MaxClients"}, {"HZ", "h*"}, {`*\z`}, {"**z**"}, {"[]hz"}, {"h[^"},
	} {
		args := []any{"config", "get"}
		for _, p := range patterns {
			args = append(args, p)
		}
		flat, err := client.Do(context.Background(), args...).StringSlice()
		if err != nil {
			t.Fatal(err)
		}
		var want, got []string
		for pair := range slices.Chunk(flat, 2) {
			want = append(want, pair[0])
		}
		for _, p := range c.Get(patterns...) {
			if !notRedis70(p.Name) {
				got = append(got, p.Name)
			}
		}
		slices.Sort(want)
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%q: %q, redis-server %q", patterns, got, want)
		}
	}
}

func TestSetMatchesRedis(t *testing.T) {
	client := startRedis(t)
	c := load(t)
	if err := c.Set([]Pair{{"save", ""}}, true); err != nil {
		t.Fatal(err)
	}
	for _, line := range setCases {
		words, err := SplitArgs(line)
		if err != nil {
			t.Fatal(line, err)
		}
		args := []any{"config", "set"}
		var pairs []Pair
		for pair := range slices.Chunk(words, 2) {
			args = append(args, pair[0], pair[1])
			pairs = append(pairs, Pair{pair[0], pair[1]})
		}
		want, got := "OK", "OK"
		if err := client.Do(context.Background(), args...).Err(); err != nil {
			want = strings.Replace(err.Error(), "notice, warning", "notice, warning, nothing", 1) // loglevel has nothing since 7.2
			want = strings.Replace(want, "KEtmdn", "KEtmdnocaSTIV", 1)                            // classes of 8.8
		}
		if err := c.Set(pairs, true); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("CONFIG SET %s\n  larder       %s\n  redis-server %s", line, got, want)
			continue
		}
		for _, p := range pairs {
			wantValue := client.ConfigGet(context.Background(), p.Name).Val()[p.Name]
			gotPairs := c.Get(p.Name)
			if len(gotPairs) == 0 || slices.Contains(larderDiffers, gotPairs[0].Name) && want != "OK" {
				continue
			}
			if gotPairs[0].Value != wantValue {
				t.Errorf("CONFIG SET %s: then %s is %q, redis-server has %q", line, p.Name, gotPairs[0].Value, wantValue)
			}
		}
	}
}

// setCases are CONFIG SET commands that mean the same in both.
var setCases = strings.Split(strings.TrimSpace(`
x y
maxmemory 1gb foo 2
maxmemory abc
maxmemory -1
maxmemory 1.5gb
maxmemory 1Gb
maxmemory 1t
maxmemory 1b
maxmemory 1K
maxmemory 007
maxmemory +7
maxmemory " 1gb"
maxmemory "1kb "
maxmemory ""
maxmemory 0
MaxMemory 1
maxmemory 1 maxmemory 2
maxmemory 1 MAXMEMORY 2
maxmemory 1 hz a timeout b
maxclients 100 timeout x
hz 0
hz 600
hz abc
hz -1
appendfsync foo
appendfsync EVERYSEC
maxmemory-policy foo
maxmemory-policy ALLKEYS-LRU
maxmemory-policy noeviction
protected-mode maybe
protected-mode NO
maxclients 0
maxclients 10.5
maxclients 200
timeout -1
timeout 1.0
timeout " 1"
timeout 01
timeout ""
timeout 2147483648
timeout 2147483647
timeout 0
tcp-keepalive -1
databases 3
daemonize yes foo 1
daemonize no
logfile x
unixsocket x
unixsocketperm 777
io-threads 4
tcp-backlog 3
enable-debug-command yes
cluster-enabled yes
slaveof "a 1"
dbfilename x
pidfile x
rename-command "a b"
include x
user x
loadmodule x
save "a b"
save 10
save "10 -1"
save "0 1"
save "900 1 "
save "900  1"
save "3600 1 300 100"
save ""
client-output-buffer-limit "foo 1 2 3"
client-output-buffer-limit "normal 1 2"
client-output-buffer-limit "normal a 2 3"
client-output-buffer-limit "normal 1 2 3 pubsub 1mb 2 3"
client-output-buffer-limit "Replica 1kb 2 3"
client-output-buffer-limit "master 1kb 2 3"
client-output-buffer-limit ""
notify-keyspace-events KEAx
notify-keyspace-events "AKEg$lshzxetdmn"
notify-keyspace-events Kxm
notify-keyspace-events gl$shzxetd
notify-keyspace-events A%
notify-keyspace-events gn
notify-keyspace-events ""
loglevel x
loglevel DEBUG
loglevel notice
oom-score-adj foo
oom-score-adj-values "1 2"
oom-score-adj-values "a 2 2000"
oom-score-adj-values "1 2 3"
proto-max-bulk-len 1
proto-max-bulk-len 1mb
client-query-buffer-limit 1
client-query-buffer-limit 2mb
active-expire-effort 11
active-expire-effort 10
appendonly xx
slowlog-log-slower-than -5
slowlog-log-slower-than -1
slowlog-log-slower-than 99999999999999999999
slowlog-max-len -1
slowlog-max-len 9223372036854775807
latency-monitor-threshold -1
busy-reply-threshold -1
lua-time-limit 7
lfu-log-factor -1
lfu-decay-time -1
maxmemory-samples 0
maxmemory-samples 1000
maxmemory-clients 10%
maxmemory-clients 200%
maxmemory-clients abc
maxmemory-clients ""
shutdown-timeout -1
shutdown-timeout 5
shutdown-on-sigterm "now save"
shutdown-on-sigterm "nosave save"
shutdown-on-sigterm x
shutdown-on-sigterm ""
shutdown-on-sigterm "force  now"
shutdown-on-sigint default
set-max-intset-entries -1
list-max-listpack-size x
list-max-listpack-size -6
hash-max-listpack-entries -1
hash-max-ziplist-entries 7
hash-max-ziplist-entries -7
stream-node-max-bytes -1
stream-node-max-bytes 1kb
auto-aof-rewrite-percentage -1
auto-aof-rewrite-min-size abc
repl-backlog-size 0
repl-diskless-load foo
repl-timeout 0
slave-priority 3
latency-tracking-info-percentiles "50 101"
latency-tracking-info-percentiles ""
latency-tracking-info-percentiles "50 99.9999"
acl-pubsub-default x
sanitize-dump-payload x
propagation-error-behavior x
tls-auth-clients x
tls-auth-clients optional
tls-protocols "TLSv1.2 TLSv1.3"
tls-session-cache-size x
maxmemory-eviction-tenacity 101
active-defrag-threshold-lower 1001
dynamic-hz no
lazyfree-lazy-expire yes
stop-writes-on-bgsave-error no
`), "\n")

// TestFaultsMatchRedis starts a real server on each faulty file and compares what it says.
func TestFaultsMatchRedis(t *testing.T) {
	path := spawn.Program(t, "redis-server")
	for _, text := range []string{
		"port 1\n\nfoo bar\n", "port abc\n", "port\n", "port 1 2\n", "maxmemory abc\n", "save 1\n", "nosuch \"abc\n",
		"rename-command GET\n", "client-output-buffer-limit normal 1 2\n", "client-output-buffer-limit normal a 2 3\n",
		"include\n", "appendonly maybe\n", "maxmemory-policy x\n", "notify-keyspace-events x y\n", "loglevel\n",
		"oom-score-adj-values 1\n", "unixsocketperm 999\n", "logfile \"\" x\n", "# x\n\t\n port  x \r\n",
		"port 'a\\'b'\n", "port \"\\x41\"\n", "port \"1\"2\n", "PORT a\n", "slaveof a\n",
	} {
		file := filepath.Join(t.TempDir(), "redis.conf")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		out, _ := exec.CommandContext(ctx, path, file).CombinedOutput()
		cancel()
		_, want, found := strings.Cut(string(out), "*** FATAL CONFIG FILE ERROR (Redis ")
		if !found {
			t.Fatalf("%q: redis-server says %s", text, out)
		}
		version, want, _ := strings.Cut(want, ")")
		want = "*** FATAL CONFIG FILE ERROR (Larder " + version + ")" + want
		_, _, err := Load(Options{Version: version, Args: []string{file}, Memory: testMemory})
		var fault *LoadError
		if !errors.As(err, &fault) || err.Error() != want {
			t.Errorf("%q:\n%v\nredis-server:\n%s", text, err, want)
		}
	}
}
