package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// redis is a real redis-server 7.0 that runs until the test ends.
type redis struct {
	*redistest.Server
	path string // of its Unix socket
}

func startRedis(t testing.TB, options ...string) *redis {
	t.Helper()
	r := redistest.Start(t, options...)
	return &redis{r, r.Socket}
}

func (r *redis) dial() *servertest.Client { return r.Dial() }

// parse turns a RESP2 reply into strings, ints, nil and lists of them.
var parse = redistest.Parse

// TestConnectionAndServerCommandsMatchRedis checks that unknown commands and CLIENT, CONFIG, COMMAND, MODULE, HELLO and AUTH give the
// same replies and errors as in redis-server, in RESP2 and RESP3. In the script, "" is an empty argument.
func TestConnectionAndServerCommandsMatchRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t), start(t)
	for _, proto := range []string{"2", "3"} {
		a, b := theirs.dial(), ours.dial()
		a.Do("HELLO", proto)
		b.Do("HELLO", proto)
		for _, l := range sameLines {
			words := strings.Fields(l)
			for i, word := range words {
				words[i] = strings.NewReplacer(`""`, "", `\n`, "\n", `\x00`, "\x00", `\s`, " ").Replace(word)
			}
			want, got := laterError(a.Do(words...)), b.Do(words...)
			if got != want {
				t.Errorf("RESP%s, %s:\n ours   %.600q\n theirs %.600q", proto, l, got, want)
			}
		}
	}
}

// laterError turns an error of redis-server 7.0 into that of 7.2.
func laterError(reply string) string {
	return strings.Replace(reply, "debug, verbose, notice, warning\r\n", "debug, verbose, notice, warning, nothing\r\n", 1)
}

var sameLines = strings.Split(strings.TrimSpace(`
NOSUCH
NOSUCH a b\nc d\x00e f
nosuch `+strings.Repeat("w", 300)+` `+strings.Repeat("v", 300)+`
nosuch `+strings.Repeat("äö", 100)+` `+strings.Repeat("ü", 200)+`
nosuch `+strings.Repeat("words ", 60)+`
"" a
GET
GET a b
SET a 1
CLIENT
CLIENT NOSUCH
CLIENT NO\nSUCH
CLIENT NOSUCH a b c
CLIENT KıLL a
CLIENT ID x
CLIENT INFO x
CLIENT GETNAME
CLIENT SETNAME bo\sb
CLIENT SETNAME bo\nb
CLIENT SETNAME bob
CLIENT GETNAME
CLIENT SETNAME ""
CLIENT GETNAME
CLIENT SETNAME
CLIENT SETNAME a b
CLIENT GETREDIR
CLIENT TRACKINGINFO
CLIENT CACHING
CLIENT CACHING yes
CLIENT CACHING maybe
CLIENT TRACKING
CLIENT TRACKING off
CLIENT TRACKING maybe
CLIENT TRACKING off maybe
CLIENT UNBLOCK
CLIENT UNBLOCK x
CLIENT UNBLOCK x maybe
CLIENT UNBLOCK 99999
CLIENT UNBLOCK 99999 timeout
CLIENT UNBLOCK 99999 ERROR
CLIENT UNBLOCK 99999 error x
CLIENT PAUSE
CLIENT PAUSE x
CLIENT PAUSE x maybe
CLIENT PAUSE -1
CLIENT PAUSE 1 maybe
CLIENT PAUSE 1 write x
CLIENT PAUSE 99999999999999999999
CLIENT PAUSE 0
CLIENT PAUSE 1
CLIENT PAUSE 20 all
CLIENT UNPAUSE
CLIENT PAUSE 100000 WRITE
CLIENT PAUSE 1 write
GET a
CLIENT UNPAUSE
CLIENT UNPAUSE x
SET a 1
CLIENT NO-EVICT on
CLIENT NO-EVICT OFF
CLIENT NO-EVICT maybe
CLIENT NO-EVICT
CLIENT REPLY on
CLIENT REPLY maybe
CLIENT REPLY
CLIENT LIST TYPE nosuch
CLIENT LIST TYPE master
CLIENT LIST TYPE REPLICA
CLIENT LIST TYPE slave
CLIENT LIST TYPE pubsub
CLIENT LIST TYPE
CLIENT LIST TYPE normal extra
CLIENT LIST ID
CLIENT LIST ID x
CLIENT LIST ID 0
CLIENT LIST ID -1 99999
CLIENT LIST ID 1 x
CLIENT LIST x
CLIENT KILL
CLIENT KILL 1.2.3.4:5
CLIENT KILL ""
CLIENT KILL ID
CLIENT KILL ID 0
CLIENT KILL ID -1
CLIENT KILL ID x
CLIENT KILL ID 99999999999999999999
CLIENT KILL ID 99999
CLIENT KILL ID 99999 x
CLIENT KILL ADDR 1.2.3.4:5
CLIENT KILL ADDR ""
CLIENT KILL LADDR 1.2.3.4:5
CLIENT KILL LADDR 1.2.3.4:5 SKIPME no
CLIENT KILL LADDR 1.2.3.4:5 SKIPME maybe
CLIENT KILL USER nobody
CLIENT KILL USER default ID 99999
CLIENT KILL TYPE nosuch
CLIENT KILL TYPE master
CLIENT KILL TYPE pubsub SKIPME yes
CLIENT KILL TYPE normal ID 99999
CLIENT KILL x y
MODULE
MODULE LIST x
MODULE LOAD x
MODULE LOAD
MODULE LOADEX x CONFIG a b ARGS c
MODULE UNLOAD x
MODULE UNLOAD
MODULE NOSUCH
CONFIG
CONFIG NOSUCH
CONFIG GET
CONFIG GET nosuch
CONFIG GET maxclients
CONFIG GET MaxClients
CONFIG GET maxclients maxclients maxc*
CONFIG GET timeou[a-z] TIMEOUT
CONFIG GET requirepass
CONFIG SET timeout
CONFIG SET timeout 1 hz
CONFIG SET nosuch 1
CONFIG SET timeout x
CONFIG SET timeout -1
CONFIG SET timeout 5 timeout 6
CONFIG SET timeout 5 nosuch 6
CONFIG GET timeout
CONFIG SET timeout 5 tcp-keepalive 77
CONFIG GET tcp-keepal?ve
CONFIG SET timeout 0 tcp-keepalive 300
CONFIG SET databases 1
CONFIG SET maxmemory-policy nosuch
CONFIG SET appendfsync nosuch
CONFIG SET appendfsync nosuch
CONFIG SET loglevel warning
CONFIG GET loglevel
CONFIG REWRITE x
CONFIG RESETSTAT
CONFIG RESETSTAT x
COMMAND NOSUCH
COMMAND COUNT x
COMMAND INFO nosuch
COMMAND INFO nosuch get
COMMAND INFO get set mget del bitop getex
COMMAND INFO client|id CLIENT|GETNAME client|nosuch nosuch|id
COMMAND INFO config|set config|get
COMMAND INFO lpush lmove lmpop sort sort_ro
COMMAND INFO ping echo select quit reset auth hello
COMMAND DOCS nosuch
COMMAND LIST x
COMMAND LIST FILTERBY
COMMAND LIST FILTERBY MODULE
COMMAND LIST FILTERBY MODULE x
COMMAND LIST FILTERBY ACLCAT nosuch
COMMAND LIST FILTERBY ACLCAT bitmap extra
COMMAND LIST FILTERBY PATTERN nosuch*
COMMAND LIST FILTERBY NOSUCH x
COMMAND LIST FILTERBY PATTERN GETE[X]
COMMAND LIST FILTERBY PATTERN client|id
COMMAND GETKEYS
COMMAND GETKEYS get
COMMAND GETKEYS get a
COMMAND GETKEYS get a b
COMMAND GETKEYS nosuch x
COMMAND GETKEYS ping x
COMMAND GETKEYS echo x
COMMAND GETKEYS client id
COMMAND GETKEYS client nosuch
COMMAND GETKEYS object encoding a
COMMAND GETKEYS object nosuch a
COMMAND GETKEYS object help
COMMAND GETKEYS mset a 1 b 2
COMMAND GETKEYS mset a 1 b
COMMAND GETKEYS mget a b c
COMMAND GETKEYS bitop and d a b
COMMAND GETKEYS copy a b
COMMAND GETKEYS rename a b
COMMAND GETKEYS lcs a b
COMMAND GETKEYS lmove a b left right
COMMAND GETKEYS lmpop 2 a b left
COMMAND GETKEYS lmpop 3 a b left
COMMAND GETKEYS lmpop 5 a b left
COMMAND GETKEYS lmpop x a left
COMMAND GETKEYS sort a
COMMAND GETKEYS sort a by store get store limit store store desc store b store c
COMMAND GETKEYS sort a by b_* get c_* store
COMMAND GETKEYS sort_ro a store b
COMMAND GETKEYSANDFLAGS
COMMAND GETKEYSANDFLAGS get a
COMMAND GETKEYSANDFLAGS set a b
COMMAND GETKEYSANDFLAGS set a b get
COMMAND GETKEYSANDFLAGS set a b ex 1 GET
COMMAND GETKEYSANDFLAGS bitfield a get u8 0
COMMAND GETKEYSANDFLAGS bitfield a get u8 0 set u8 0 1
COMMAND GETKEYSANDFLAGS bitfield a incrby u8 0 1
COMMAND GETKEYSANDFLAGS bitop and d a b
COMMAND GETKEYSANDFLAGS rpoplpush a b
COMMAND GETKEYSANDFLAGS sort a STORE b
COMMAND GETKEYSANDFLAGS copy a b
COMMAND GETKEYSANDFLAGS rename a b
COMMAND GETKEYSANDFLAGS mset a 1 b 2
COMMAND GETKEYSANDFLAGS del a b
COMMAND GETKEYSANDFLAGS touch a
COMMAND GETKEYSANDFLAGS ping x
PING a
PING a b
ECHO
ECHO a
SELECT x
SELECT 16
SELECT -1
SELECT 1
SELECT 0
HELLO x
HELLO 1
HELLO 4
HELLO 2 x
HELLO 3 AUTH a
HELLO 3 AUTH default x SETNAME
HELLO 3 AUTH nobody x
HELLO 3 SETNAME a\sb
AUTH x
AUTH nobody x
AUTH default x
AUTH default x y
RESET x
QUIT x
`), "\n")

// addCommandInfo adds the COMMAND INFO fields of a command and of each subcommand to into, by name.
func addCommandInfo(v any, into map[string]any) {
	f := v.([]any)
	for _, sub := range f[9].([]any) {
		addCommandInfo(sub, into)
	}
	into[f[0].(string)] = f[1:9]
}

// ahead lists the commands that Redis 7.0 lacks.
var ahead = strings.Fields("bf.add bf.card bf.debug bf.exists bf.info bf.insert bf.loadchunk bf.madd bf.mexists bf.reserve bf.scandump bitrangeintarray bless bless|clear bless|get bless|scan bless|set blmovem bzmove cache.fetch cache.fill cache.limit cache.list cache.lock cache.purge cf.add cf.addnx cf.compact cf.count cf.debug cf.del cf.exists cf.info cf.insert cf.insertnx cf.loadchunk cf.mexists cf.reserve cf.scandump cl.throttle client|import-source client|no-touch client|setinfo cluster|migration cluster|myshardid cluster|slot-stats cms.incrby cms.info cms.initbydim cms.initbyprob cms.merge cms.query commandlog commandlog|get commandlog|help commandlog|len commandlog|reset compact db.config db.prefixes delex delifeq digest feed.alter feed.create feed.drop feed.info feed.list ft._list ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.config ft.config|get ft.config|help ft.config|set ft.explain ft.explaincli ft.hybrid ft.tagvals ft.create ft.cursor ft.cursor|del ft.cursor|help ft.cursor|read ft.drop ft.dropindex ft.info ft.search hexpire hexpireat hexpiretime hgetdel hgetex himport himport|discard himport|discardall himport|pairs himport|prepare himport|set hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl import.get import.set increx json.arrappend json.arrindex json.arrinsert json.arrlen json.arrpop json.arrtrim json.clear json.debug json.debug|help json.debug|memory json.del json.forget json.get json.merge json.mget json.mset json.numincrby json.nummultby json.numpowby json.objkeys json.objlen json.resp json.set json.strappend json.strlen json.toggle json.type lmovem msetex saddex script|show sdiffcard sexpire sexpireat sexpiretime spersist spexpire spexpireat spexpiretime spttl sttl sunioncard tdigest.add tdigest.byrank tdigest.byrevrank tdigest.cdf tdigest.create tdigest.info tdigest.max tdigest.merge tdigest.min tdigest.quantile tdigest.rank tdigest.reset tdigest.revrank tdigest.trimmed_mean topk.add topk.count topk.incrby topk.info topk.list topk.query topk.reserve waitaof xackdel xcfgset xdelex xnack zmove zmovemember")

// TestCommandTableMatchesRedis checks that COMMAND lists every command of redis-server with the same arity, flags and keys, and no
// others except the known additions.
func TestCommandTableMatchesRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := map[string]any{}, map[string]any{}
	for _, v := range parse(t, startRedis(t).dial().Do("COMMAND")).([]any) {
		redistest.UpdateCommandInfoTo72(v)
		addCommandInfo(v, theirs)
	}
	c := start(t).dial()
	all := parse(t, c.Do("COMMAND")).([]any)
	for _, v := range all {
		addCommandInfo(v, ours)
	}
	c.Must("COMMAND COUNT", fmt.Sprintf(":%d\r\n", len(all)))
	for name, a := range ours {
		b, ok := theirs[name]
		switch {
		case strings.HasPrefix(name, "larder"):
			t.Errorf("the internal command %s is listed", name)
		case name == "sentinel" || strings.HasPrefix(name, "sentinel|"): // Redis serves these from a separate Sentinel process
		case !ok && !slices.Contains(ahead, name):
			t.Errorf("Redis has no %s", name)
		case ok && fmt.Sprint(a) != fmt.Sprint(b):
			t.Errorf("%s:\n ours   %v\n theirs %v", name, a, b)
		}
	}
	for name := range theirs {
		if ours[name] == nil {
			t.Errorf("%s is missing", name)
		}
	}
}

func dictionary(v any) map[string]any {
	list, ok := v.([]any)
	if !ok {
		return nil
	}
	m := map[string]any{}
	for i := 0; i+1 < len(list); i += 2 {
		m[list[i].(string)] = list[i+1]
	}
	return m
}
