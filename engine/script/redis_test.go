package script

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// redis is a connection to a redis-server 7.0 that runs for the duration of the test. It is the reference for the behavior of scripts, and
// also the Host of the scripts that run here.
type redis struct {
	*redistest.Client
	server      *redistest.Server
	resp3Client *redistest.Client // uses RESP3
	state       *State            // the State that uses this host, which knows its script's protocol version
}

func startRedis(t testing.TB) *redis {
	t.Helper()
	server := redistest.Start(t)
	return &redis{Client: server.Dial(), server: server}
}

// Call implements Host.
func (r *redis) Call(args [][]byte, to reply.Writer) {
	words := make([]string, len(args))
	for i, arg := range args {
		words[i] = string(arg)
	}
	client := r.Client
	if r.state != nil && r.state.resp3 {
		if r.resp3Client == nil {
			r.resp3Client = r.server.Dial()
			r.resp3Client.Do("HELLO", "3")
		}
		client = r.resp3Client
	}
	response := client.Do(words...)
	switch {
	case strings.HasPrefix(response, "-ERR unknown command"):
		to.Error("ERR Unknown Redis command called from script")
	case strings.HasPrefix(response, "-ERR wrong number of arguments"):
		to.Error("ERR Wrong number of args calling Redis command from script")
	default:
		decoded, _ := redistest.Decode(response)
		copyReply(decoded, to)
	}
}

func (r *redis) Log(int, string) {}

func (r *redis) Allows(args [][]byte) (allowed, exists bool) {
	return true, strings.HasPrefix(r.Do("COMMAND", "INFO", string(args[0])), "*1\r\n*1")
}

// copyReply writes r to to.
func copyReply(r redistest.Reply, to reply.Writer) {
	switch {
	case r.Nil && r.Kind == '*':
		to.NullArray()
		return
	case r.Nil:
		to.Null()
		return
	}
	switch r.Kind {
	case '+':
		to.Simple(strings.TrimSpace(r.Text))
	case '-':
		to.Error(strings.TrimSpace(r.Text))
	case ':':
		n, _ := strconv.ParseInt(r.Text, 10, 64) // redis-server writes valid numbers
		to.Int(n)
	case '$':
		to.Bulk([]byte(r.Text))
	case '*':
		to.Array(len(r.Elements))
	case '%':
		to.Map(len(r.Elements) / 2)
	case '~':
		to.Set(len(r.Elements))
	case '#':
		to.Bool(r.Text == "t")
	case ',':
		f, _ := strconv.ParseFloat(r.Text, 64)
		to.Double(f)
	case '=':
		to.Verbatim(r.Text[:3], r.Text[4:])
	}
	for _, e := range r.Elements {
		copyReply(e, to)
	}
}

// wire is a reply.Writer that writes RESP2.
type wire struct{ bytes.Buffer }

func (w *wire) Bulk(b []byte)           { fmt.Fprintf(w, "$%d\r\n%s\r\n", len(b), b) }
func (w *wire) BulkString(s string)     { w.Bulk([]byte(s)) }
func (w *wire) Simple(s string)         { fmt.Fprintf(w, "+%s\r\n", s) }
func (w *wire) Error(s string)          { fmt.Fprintf(w, "-%s\r\n", s) }
func (w *wire) Int(n int64)             { fmt.Fprintf(w, ":%d\r\n", n) }
func (w *wire) Double(f float64)        { w.BulkString(string(appendFloat(nil, f, 'g', 17))) }
func (w *wire) Null()                   { w.WriteString("$-1\r\n") }
func (w *wire) NullArray()              { w.WriteString("*-1\r\n") }
func (w *wire) Array(n int)             { fmt.Fprintf(w, "*%d\r\n", n) }
func (w *wire) Map(n int)               { w.Array(2 * n) }
func (w *wire) Pairs(n int)             { w.Array(2 * n) }
func (w *wire) Pair()                   {}
func (w *wire) Keyed(n int)             { w.Array(n) }
func (w *wire) Key()                    { w.Array(2) }
func (w *wire) Set(n int)               { w.Array(n) }
func (w *wire) Verbatim(_, text string) { w.BulkString(text) }
func (w *wire) Bool(b bool) {
	if b {
		w.Int(1)
	} else {
		w.Int(0)
	}
}

var generousLimits = Limits{Budget: Budget{Steps: 100_000_000, Bytes: 1 << 30}}

// eval runs a script like EVAL.
func eval(s *State, source string, limits Limits, keys, args []string) string {
	sum := sha1.Sum([]byte(source))
	return evalAs(s, source, hex.EncodeToString(sum[:]), limits, keys, args)
}

func evalAs(s *State, source, hash string, limits Limits, keys, args []string) string {
	p, err := Compile(source, "@user_script")
	if err != nil {
		return "-ERR Error compiling script (new function): " + err.Error() + "\r\n"
	}
	lists := [2][][]byte{}
	for i, list := range [2][]string{keys, args} {
		for _, s := range list {
			lists[i] = append(lists[i], []byte(s))
		}
	}
	var w wire
	if err := s.Run(p, hash, lists[0], lists[1], limits, &w); err != nil {
		return "stopped: " + err.Error()
	}
	return w.String()
}

// difference formats two replies from shortly before their first difference.
func difference(ours, theirs string) string {
	same := 0
	for same < min(len(ours), len(theirs)) && ours[same] == theirs[same] {
		same++
	}
	from := max(same-100, 0)
	return fmt.Sprintf(" ours   %.300q\n theirs %.300q", ours[from:], theirs[from:])
}

// programs returns the number of random programs per test: LARDER_PROGRAMS, or a small default.
func programs() int {
	if n, err := strconv.Atoi(os.Getenv("LARDER_PROGRAMS")); err == nil {
		return n
	}
	return long.Shrink(long.Or(3000, 800), 200) / long.RaceFactor
}

// Runs every program of testdata here and in redis-server. Each line is a program; a line that starts with a space continues the previous
// one.
func TestScriptsMatchRedis(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	r := startRedis(t)
	s := NewState(r)
	r.state = s
	r.Do("EVAL", "local function f() f() end f()", "0") // grows Lua's stack to its final size
	keys, args := []string{"key1", "key2"}, []string{"arg1", "2", "3.5", ""}
	for _, program := range programsOf(t) {
		r.Do("FLUSHALL")
		want := r.Do(append([]string{"EVAL", program, "2"}, append(keys, args...)...)...)
		r.Do("FLUSHALL")
		if got := eval(s, program, generousLimits, keys, args); got != want {
			t.Errorf("%s\n%s", program, difference(got, want))
		}
	}
}

// Calls each library function with every combination of up to three arguments from a list, and compares the results with redis-server's.
func TestLibraryFunctionsWithArbitraryArguments(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	const program = `
		local name, count = ARGV[1], tonumber(ARGV[2])
		local f = loadstring("return " .. name)()
		local function fresh()
			return {
				nil, true, 0, 1, -1, 2.5, name == "table.insert" and 7 or 1e15, 0/0, 1/0, "", "a", "10", " 0x1F ", "a,b\0c", "%d %s", "[a-c]+", "(.)%1",
				{3, 1, 2}, {"b", "a", x = 1}, function(...) return ... end, function(a) return a and 1 end, cjson.null
			}
		end
		local function show(v, depth)
			if type(v) == "function" or type(v) == "thread" then return type(v) end
			if type(v) ~= "table" then return (tostring(v):gsub("^(%a+: 0x)%x+$", "%1"):gsub("-nan", "nan")) end
			if depth > 2 then return "..." end
			local s = "{"
			for k, x in pairs(v) do
				s = s .. show(k, depth + 1) .. "=" .. show(x, depth + 1) .. ","
			end
			return s .. "}"
		end
		-- What scripts set here lasts in redis-server.
		cjson.encode_sparse_array(false, 2, 10) cjson.encode_max_depth(1000) cjson.decode_max_depth(1000)
		cjson.encode_number_precision(14) cjson.encode_keep_buffer(true) cjson.encode_invalid_numbers(false)
		cjson.decode_invalid_numbers(true)
		local out = {}
		local function try(...)
			local results = {pcall(f, ...)}
			local s = ""
			for i = 1, table.maxn(results) do s = s .. show(results[i], 0) .. " " end
			for i = 1, select("#", ...) do
				local v = select(i, ...)
				if type(v) == "table" then s = s .. "; " .. show(v, 0) end
			end
			out[#out + 1] = s
		end
		local n = 22
		if count == 0 then try() end
		if count == 1 then for i = 1, n do try(fresh()[i]) end end
		if count == 2 then for i = 1, n do for j = 1, n do try(fresh()[i], fresh()[j]) end end end
		if count == 3 then for i = 1, n do for j = 1, n do for _, k in ipairs{1, 4, 5, 11, 18, 20} do
			try(fresh()[i], fresh()[j], fresh()[k])
		end end end end
		return out`
	r := startRedis(t)
	s := NewState(r)
	for name := range strings.FieldsSeq(functions) {
		for count := range long.Shrink(long.Or(4, 3), 2) {
			args := []string{name, strconv.Itoa(count)}
			t.Log(name, count)
			want := strings.Split(r.Do("EVAL", program, "0", args[0], args[1]), "\r\n")
			got := strings.Split(eval(s, program, generousLimits, nil, args), "\r\n")
			mismatches := 0
			for i := range min(len(want), len(got)) {
				if got[i] != want[i] && !strings.HasPrefix(got[i], "$") {
					if mismatches++; mismatches <= 2 {
						t.Errorf("%s, %d arguments, %d:\n ours   %.300q\n theirs %.300q", name, count, i/2, got[i], want[i])
					}
				}
			}
			if len(want) != len(got) {
				t.Errorf("%s, %d arguments: got %d lines, want %d", name, count, len(got), len(want))
			}
		}
	}
}

const functions = `
	assert error getmetatable ipairs next pairs pcall rawequal rawget rawset select setmetatable tonumber tostring type unpack
	xpcall loadstring
	string.byte string.char string.find string.format string.gmatch string.gsub string.len string.lower string.match
	string.rep string.reverse string.sub string.upper string.gfind
	table.concat table.foreach table.foreachi table.getn table.insert table.maxn table.remove table.setn table.sort
	math.abs math.acos math.asin math.atan math.atan2 math.ceil math.cos math.cosh math.deg math.exp math.floor math.fmod
	math.frexp math.ldexp math.log math.log10 math.max math.min math.mod math.modf math.pow math.rad math.sin math.sinh
	math.sqrt math.tan math.tanh
	coroutine.create coroutine.status coroutine.wrap coroutine.resume
	bit.tobit bit.bnot bit.band bit.bor bit.bxor bit.lshift bit.rshift bit.arshift bit.rol bit.ror bit.bswap bit.tohex
	struct.pack struct.unpack struct.size
	cmsgpack.pack cmsgpack.unpack cmsgpack.unpack_one cmsgpack.unpack_limit
	cjson.encode cjson.decode cjson.encode_sparse_array cjson.encode_max_depth cjson.decode_max_depth
	cjson.encode_number_precision cjson.encode_keep_buffer cjson.encode_invalid_numbers cjson.decode_invalid_numbers
	redis.error_reply redis.status_reply redis.sha1hex redis.call redis.pcall redis.log redis.setresp redis.set_repl`
