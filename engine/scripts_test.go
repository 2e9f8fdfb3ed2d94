package engine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	lua "github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/long"
)

// TestScriptsPayForTheirCalls checks that the work of the commands that a script calls counts against its budget, so that no loop of
// calls can block the shard.
func TestScriptsPayForTheirCalls(t *testing.T) {
	long.Costly(t, "spends the default budgets of scripts")
	e := openTest(t, vfs.NewMem()).keepHistory()
	defer e.close()
	e.want("+OK", "SET", "large", strings.Repeat("v", 1<<20))
	for _, c := range []struct{ what, body string }{
		{"bytes", "local v = string.rep('x', 5e6) for i = 1, 1000 do redis.call('SET', 'k' .. i, v) end"},
		{"steps", "for i = 1, 1e5 do redis.call('BITCOUNT', 'large') end"},
		{"steps", "for i = 1, 1e5 do redis.call('COPY', 'large', 'copy', 'REPLACE') end"},
		{"steps", "while true do redis.call('PING') end"},
	} {
		if got := e.do("EVAL", c.body, "0"); !strings.Contains(got, "budget of "+c.what) {
			t.Errorf("%s: %.100s", c.body, got)
		}
	}
}

// TestScriptOptions checks that a script obeys the node conditions stored in its entry (cluster mode, out of memory, failing
// persistence) together with its own shebang flags, and that the original EVAL can be recovered from the log.
func TestScriptOptions(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const (
		set     = "return redis.call('SET', 'k', 'v')"
		saving  = "-MISCONF "
		cluster = "-ERR SELECT is not allowed in cluster mode"
	)
	for _, c := range []struct {
		options command.ScriptOptions
		body    string
		want    string
	}{
		{command.InCluster, "return redis.call('SELECT', 1)", cluster},
		{command.InCluster, "return redis.call('SWAPDB', 0, 1)", "-ERR SWAPDB is not allowed in cluster mode"},
		{command.InCluster, "return redis.call('COPY', 'a', 'b', 'DB', 1)", "-ERR Copying to another database is not allowed in cluster mode"},
		{command.InCluster, "redis.call('GET', 'a') return redis.call('EXISTS', 'b')", ":0"},
		{command.InCluster, "#!lua\nredis.call('GET', 'a') return redis.call('EXISTS', 'b')", "-ERR Script attempted to access keys that do not hash to the same slot"},
		{command.InCluster, "#!lua flags=allow-cross-slot-keys\nredis.call('GET', 'a') return redis.call('EXISTS', 'b')", ":0"},
		{command.InCluster, "#!lua flags=no-cluster\nreturn 1", "-ERR Can not run script on cluster, 'no-cluster' flag is set."},
		{command.NoRoom, set, "-OOM command not allowed when used memory > 'maxmemory'."},
		{command.NoRoom, "return redis.call('DEL', 'k')", ":0"},
		{command.NoRoom, "redis.call('DEL', 'k') " + set, "+OK"},
		{command.NoRoom, "#!lua\nreturn 1", "-OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"},
		{command.NoRoom, "#!lua flags=allow-oom\n" + set, "+OK"},
		{command.NoRoom, "#!lua flags=no-writes\nreturn redis.call('GET', 'k')", "$v"},
		{command.NoSaving, set, saving},
		{command.NoSaving, "return redis.call('GET', 'k')", "$v"},
		{command.NoSaving, "#!lua\nreturn 1", saving},
		{0, set, "+OK"},
	} {
		_, args := command.LoggedScript(command.Lookup([]byte("EVAL")), byteArgs("EVAL", c.body, "0"), nil, c.options, "")
		if got := strings.TrimSuffix(e.do(words(args)...), "\n"); !strings.HasPrefix(got, c.want) {
			t.Errorf("options %d, %q: %s, want %s", c.options, c.body, got, c.want)
		}
		if back := command.Unlogged(args); len(back) != 3 || string(back[0]) != "EVAL" || string(back[1]) != c.body {
			t.Errorf("%q is logged as %q, and recovered as %q", c.body, args, back)
		}
	}
}

// TestScriptsObeyLoggedACLRules checks that a script's calls are checked against the ACL rules stored in its entry, and that the
// original command and source can be recovered from the log.
func TestScriptsObeyLoggedACLRules(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const limits = "@bob ~k* %R~r &c -@all +get +set +publish +sort +object|encoding\n~* +@all -flushall -object +object|help"
	p := lua.ProgramOf([]byte("return redis.pcall(unpack(ARGV))"))
	for _, c := range []struct{ call, limits, want string }{
		{"GET k1", limits, "_"},
		{"SET k1 v", limits, "+OK"},
		{"FLUSHALL", limits, "-ERR ACL failure in script: User bob has no permissions to run the 'flushall' command"},
		{"OBJECT ENCODING x", limits, "-ERR ACL failure in script: No permissions to access a key"},
		{"OBJECT ENCODING k1", limits, "$embstr"},
		{"PUBLISH d x", "&c +@all", "-ERR ACL failure in script: No permissions to access a channel"},
		{"PING", "&c +@all", "+PONG"},
		{"PING", "", "+PONG"},
		{"SET r x", "%R~r +@all", "-ERR ACL failure in script: No permissions to access a key"},
		{"SORT k2 BY x*", "~k* +@all", "-ERR BY option of SORT denied"},
		{"NOSUCH", "-@all", "-ERR Unknown Redis command"},
	} {
		typed := byteArgs(append([]string{"EVALSHA", p.Hash, "0"}, strings.Fields(c.call)...)...)
		_, args := command.LoggedScript(command.Lookup([]byte("EVALSHA")), typed, p, 0, c.limits)
		if got := e.do(words(args)...); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s with the rules %q: got %s, want %s", c.call, c.limits, got, c.want)
		}
		if back := command.Unlogged(args); string(back[0]) != "EVAL" || string(back[1]) != p.Source() || len(back) != len(typed) {
			t.Errorf("the script is exported as %q", back)
		}
		desc, short := command.LoggedScript(command.Lookup([]byte("EVALSHA")), typed, p, command.ByHash, c.limits)
		whole := command.WithSource(desc, short, func([]byte) *lua.Program { return p })
		if desc.Name != string(short[0]) || string(whole[len(whole)-len(typed)+1]) != p.Source() {
			t.Errorf("%q with its source is %q", short, whole)
		}
	}
}

// TestOldScriptsDoNotSeeNewCommands checks that a script logged by an earlier release gets the same errors on replay as it did then, for
// commands and RDB formats that were added since.
func TestOldScriptsDoNotSeeNewCommands(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.want(":1", "HSET", "h", "f", "v")
	e.want("*1\n:1", "HEXPIRE", "h", "100", "FIELDS", "1", "f")
	dumped := strings.TrimPrefix(e.do("DUMP", "h"), "$")
	const unknown = "-ERR Unknown Redis command called from script"
	for _, c := range []struct {
		call               []string
		oldReply, newReply string
	}{
		{[]string{"HPEXPIRETIME", "h", "FIELDS", "1", "f"}, unknown, "*1\n:1100000"},
		{[]string{"hsetex", "g", "FIELDS", "1", "f", "v"}, unknown, ":1"},
		{[]string{"RESTORE", "h", "0", dumped}, "-BUSYKEY ", "-BUSYKEY "},
		{[]string{"RESTORE", "copy", "0", dumped}, "-ERR DUMP payload version or checksum are wrong", "+OK"},
		{[]string{"SET", "s", "v", "IFEQ", "w"}, "_", "_"},
		{[]string{"XADD", "x", "1-1", "f", "v"}, "$1-1", "-ERR The ID specified in XADD is equal or smaller"},
	} {
		typed := byteArgs(append([]string{"EVAL", "return redis.pcall(unpack(ARGV))", "0"}, c.call...)...)
		_, logged := command.ForLog(command.Lookup(typed[0]), typed)
		limited := append(byteArgs("LARDER.LIMITED.EVAL", "0", "~* &* +@all"), typed[1:]...)
		for _, x := range []struct {
			want string
			args [][]byte
		}{{c.oldReply, typed}, {c.oldReply, append(byteArgs("LARDER.EVAL", "1"), typed[1:]...)}, {c.oldReply, limited}, {c.newReply, logged}} {
			if x.want == "$1-1" {
				e.do("DEL", "x")
			}
			if got := e.do(words(x.args)...); !strings.HasPrefix(got, x.want) {
				t.Errorf("%.60q, logged as %.60q: %s, want %s", c.call, x.args, got, x.want)
			}
		}
	}
	check := byteArgs("EVAL", "return redis.acl_check_cmd('HTTL', 'h', 'FIELDS', '1', 'f')", "0")
	if got := e.do(words(check)...); !strings.Contains(got, "Invalid command") {
		t.Errorf("acl_check_cmd in an old script accepts a newer command: %s", got)
	}
	if _, check = command.ForLog(command.Lookup(check[0]), check); e.do(words(check)...) != ":1" {
		t.Error("acl_check_cmd in a new script rejects a current command")
	}
}

// words converts a command's arguments to strings.
func words(args [][]byte) (list []string) {
	for _, a := range args {
		list = append(list, string(a))
	}
	return list
}

// TestScriptsWhileSlotsMove checks that a script cannot flush or swap databases while a slot is frozen, and cannot access keys in slots
// that the shard does not own.
func TestScriptsWhileSlotsMove(t *testing.T) {
	e := slotTest(t)
	defer e.close()
	for _, body := range []string{"redis.call('FLUSHALL')", "redis.call('FLUSHDB')", "redis.call('SWAPDB', 0, 1)"} {
		if got := e.do("EVAL", body, "0"); !strings.HasPrefix(got, "-TRYAGAIN ") {
			t.Errorf("%s: %s", body, got)
		}
	}
	for _, key := range []string{"{frozen}a", "{coming}1", "{foreign}a"} {
		if got := e.do("EVAL", "return redis.call('GET', ARGV[1])", "0", key); !strings.HasPrefix(got, "-ERR Script attempted to access a non local key") {
			t.Errorf("%s: %s", key, got)
		}
	}
	e.want("$v", "EVAL", "return redis.call('GET', KEYS[1])", "1", "{mine}a")
}

// TestScriptBudgetNeverInterruptsAWrite checks that a write is applied completely even if the script runs out of memory budget while
// receiving its reply.
func TestScriptBudgetNeverInterruptsAWrite(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const fill = `
		for i = 1, 3000 do
			redis.call('SADD', 's', string.rep(i, 20)) redis.call('RPUSH', 'l', string.rep(i, 20)) redis.call('ZADD', 'z', i, string.rep(i, 20))
		end return 'full'`
	for _, c := range []struct{ last, count string }{
		{"redis.call('SPOP', 's', 2000)", "SCARD s"},
		{"redis.call('LPOP', 'l', 2000)", "LLEN l"},
		{"redis.call('ZPOPMIN', 'z', 2000)", "ZCARD z"},
	} {
		e.do("FLUSHALL")
		e.want("$full", "EVAL", fill, "0")
		// The remaining budget is smaller than the reply of the last command.
		got := e.doAt(keyspace.UndoLevel-1, 0, "EVAL", "while collectgarbage('count') < 262144 - 100 do local v = string.rep('x', 1e4) end "+c.last, "0")
		if !strings.Contains(got, "budget of bytes") {
			t.Fatal(got)
		}
		e.want(":1000", strings.Fields(c.count)...)
	}
}

// TestKeptScripts checks that a long script's source is logged once and can then be run by its hash, also after checkpoints and a
// restart. After a checkpoint, new entries must log the source again.
func TestKeptScripts(t *testing.T) {
	fs := vfs.NewMem()
	e := openTest(t, fs)
	source := "return redis.call('INCR', KEYS[1])" + strings.Repeat(" ", 1000)
	p := lua.ProgramOf([]byte(source))
	logged := func(o command.ScriptOptions) []string {
		_, args := command.LoggedScript(command.Lookup([]byte("EVALSHA")), byteArgs("EVALSHA", p.Hash, "1", "n"), p, o, "")
		return words(args)
	}
	e.want("-"+command.NoSuchScript, logged(command.ByHash)...)
	if e.KeepsScript(p.Hash) {
		t.Error("an unknown script is reported as kept")
	}
	e.want(":1", logged(command.Keeps)...)
	if !e.KeepsScript(p.Hash) {
		t.Error("the script is not kept")
	}
	e.want(":2", logged(command.ByHash)...)
	e.commit()
	if e.KeepsScript(p.Hash) {
		t.Error("the script may still be logged by hash, although the log no longer has its source")
	}
	e.want(":3", logged(command.ByHash)...)
	e.commit()
	e.close()
	e = openTest(t, fs)
	defer e.close()
	e.want(":4", logged(command.ByHash)...)
	if back := command.Unlogged(byteArgs(logged(command.ByHash)...)); string(back[0]) != "EVALSHA" || string(back[1]) != p.Hash {
		t.Errorf("the script is exported as %q", back)
	}
}

// TestScriptsOutsideTheLog checks that a script that runs as a read does not add itself to the kept scripts. If it reads an expired key,
// the event loop hands it to the log or to a worker, which treats the key as missing.
func TestScriptsOutsideTheLog(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.want("+OK", "SET", "k", "v", "PX", "10")
	source := "return redis.call('GET', KEYS[1])" + strings.Repeat(" ", 1000)
	p := lua.ProgramOf([]byte(source))
	desc, args := command.LoggedScript(command.Lookup([]byte("EVALSHA")), byteArgs("EVALSHA", p.Hash, "1", "k"), p, command.Keeps, "")
	r := e.NewReader()
	for _, c := range []struct {
		now  int64
		past bool
		want Outcome
	}{{e.clock, false, Answered}, {e.clock + 100, false, Due}, {e.clock + 100, true, Cold}} {
		run := r.Do
		if c.past {
			run = r.DoPast
		}
		r.Begin(c.now, 1)
		got, err := run(desc, 0, args, &e.out)
		r.End()
		if text := e.out.take(); err != nil || got != c.want || (got == Answered) != (text == "$v\n") {
			t.Errorf("at %d, past %t: outcome %d, %q, %v; want %d", c.now, c.past, got, text, err, c.want)
		}
	}
	if e.KeepsScript(p.Hash) {
		t.Error("a script that was never logged is kept")
	}
	if changes, err := e.DetachedScript(desc, 0, args, e.clock+100, 1, nil, &e.out); changes || err != nil || e.out.take() != "_\n" {
		t.Errorf("a worker did not treat the expired key as missing: %t, %v", changes, err)
	}
}

// TestScriptErrorsAreTruncated checks that a script's error message is truncated to about 1 MB.
func TestScriptErrorsAreTruncated(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	if got := e.do("EVAL", "error(string.rep('x', 3e6))", "0"); len(got) < 1<<20 || len(got) > 1<<20+1000 {
		t.Errorf("the error has %d bytes", len(got))
	}
}
