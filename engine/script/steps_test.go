package script

import (
	"fmt"
	"math"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

// costly are endless programs that do as much work per step as possible.
var costly = strings.Split(strings.TrimSpace(`
local x=0 while true do x=x+1 end
local s=('x'):rep(1e6) local t={} while true do local y=t[s] end
local s=('x'):rep(1e6) local t={} while true do local y=t[s..''] end
local s,u=('x'):rep(1e6),('x'):rep(1e6) while true do local y=s==u end
local s,u=('x'):rep(1e6),('x'):rep(1e6) while true do local y=s<u end
local s=('x'):rep(1e5) while true do s:find('x*$') end
local s=('x'):rep(1e5) while true do s:find('.-y') end
local s=('x'):rep(1e5) while true do s:find(('a'):rep(1e4)) end
local s=('x'):rep(1e5) while true do s:find('['..('a'):rep(1e4)..']') end
local s=('x'):rep(30) while true do s:find(('x?'):rep(30)..('x'):rep(31)) end
local s=('x'):rep(1e5) while true do s:gsub('x','y') end
local s=('x'):rep(1e5) while true do s:upper() end
local s=('x'):rep(1e5) while true do s:sub(2) end
local s=('x'):rep(1e6) while true do local y=#s+s:len() end
local s=('1'):rep(1e6) while true do local y=s+1 end
local s=('1'):rep(1e6) while true do local y=tonumber(s) end
local t={} for i=1,1e5 do t['a'..i]=1 end for i=1,1e5-1 do t['a'..i]=nil end while true do next(t) end
local t={} for i=1,1e5 do t[i]=1 end while true do table.insert(t,1,5) table.remove(t,1) end
local t={} for i=1,7000 do t[i]=1 end local function f(...) return ... end while true do f(unpack(t)) end
local function f(...) while true do (function(...) end)(...) end end local t={} for i=1,7000 do t[i]=1 end f(unpack(t))
local function f(...) while true do local x={...} end end local t={} for i=1,7000 do t[i]=1 end f(unpack(t))
while true do pcall(error) end
while true do coroutine.wrap(function() end)() end
while true do math.sin(1e300) end
while true do local x=2^0.5 end
while true do local x=math.pow(2.5,0.7) end
while true do tostring(1.1) end
while true do local x=1.5 ..'' end
while true do local x={} end
while true do local x={1,2,3,a=1} end
while true do local x=function() end end
while true do loadstring('return 1') end
local s=('x=1 '):rep(1000) while true do loadstring(s) end
while true do cjson.encode({1,2,3}) end
local s=cjson.encode({1,2,{3},{a=1}}) while true do cjson.decode(s) end
local s=('['):rep(900)..(']'):rep(900) while true do cjson.decode(s) end
while true do redis.call('GET','x') end
while true do redis.sha1hex('x') end
local s=('x'):rep(1e6) while true do redis.sha1hex(s) end
local t={} for i=1,1000 do t[i]=i%7 end while true do table.sort(t) end
local t={} for i=1,1000 do t[i]=i%7 end while true do table.concat(t) end
local t={} for i=1,1000 do t[i]=i%7 end while true do for k,v in pairs(t) do end end
local t={} for i=1,1000 do t[i]=i%7 end while true do local x=#t end
local s=('x'):rep(1e5) while true do string.format('%s%s',s,s) end
while true do string.format('%99.99f',1e300) end
local s=('x'):rep(1e5) while true do string.byte(s,1,7000) end
local s=('%z'):rep(1e5) while true do ('x'):find(s) end
local s=('x'):rep(1e6) while true do cjson.encode(s) end
local t={} for i=1,65536 do t['a'..i]=1 end local n=1 while true do t['a'..n]=nil n=n+1 t['a'..(n+65536)]=1 end
local t=setmetatable({},{__index=function(t,k) return k end}) while true do local x=t[1] end
local a=setmetatable({},{}) for i=1,90 do a=setmetatable({},{__index=a}) end while true do local x=a[1] end
local s=('x'):rep(1e5) while true do for w in s:gmatch('x+') do end end
local s=('%b()'):rep(1e2) local u=('('):rep(1e4) while true do u:find(s) end
local s=('\1'):rep(7000) while true do cmsgpack.unpack(s) end
local s=('b'):rep(7000) while true do struct.size(s) end
local l={} for i=1,7000 do l[i]=1 end local t={[7001]=1,[14002]=1,[28004]=1,[56008]=1,[112016]=1,[224032]=1,[448064]=1,[896128]=1,[1792256]=1,[3584512]=1,[7169024]=1,[14338048]=1,[28676096]=1,[57352192]=1,[114704384]=1,[229408768]=1,[458817536]=1,[917635072]=1,[1835270144]=1,unpack(l)} while true do local n=#t end
local s,u,t=('x'):rep(1e6),('x'):rep(1e6),{} t[s]=1 while true do local y=t[u] end
local s,u=('x'):rep(1e6),('x'):rep(1e6) while true do rawequal(s,u) end
local t={} for i=1,2e4 do t[i*2^32]=1 end while true do local y=t[2^32] end
local t={} for i=1,1e5 do t[{}]=1 end while true do for k in next,t do local y=t[k] end end
local a=2 while true do local x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 x=a^0.7 end
local a='1.234567890123' while true do local x=a+a x=a+a x=a+a x=a+a x=a+a x=a+a x=a+a x=a+a x=a+a x=a+a end
local a,b='a','b' while true do local x=a..b x=a..b x=a..b x=a..b x=a..b x=a..b x=a..b x=a..b x=a..b x=a..b end
local t={} for i=1,1e6 do t[i]=i*7919%1e6+1 end local x=1 while true do x=t[x] x=t[x] x=t[x] x=t[x] x=t[x] x=t[x] x=t[x] x=t[x] end
local t={} for i=1,9e4 do t[i]=i end while true do local x=#t x=#t x=#t x=#t x=#t x=#t x=#t x=#t x=#t x=#t end
local s=('a'):rep(1e5) local p=('a'):rep(5000)..'b' while true do s:find(p,1,true) end
local s=('x'):rep(7000) while true do s:byte(1,-1) end
local s=('x'):rep(1e5) while true do string.format('%q',s) end
local s=('x'):rep(1e5) while true do redis.error_reply(s) end
local s=('x'):rep(1e5) while true do pcall(collectgarbage,s) end
local s=('x'):rep(1e5) while true do pcall(error,s) end
local s=('1'):rep(1e5) while true do tonumber(s,7) end
local s=('x'):rep(1e5) local p=('x?'):rep(2e4) while true do pcall(s.find,s,p) end
local s=('['):rep(2000) while true do pcall(cjson.decode,s) end
local function f(n) if n>0 then return f(n-1)+1 end while true do pcall(error,'x',9e3) end end f(1e4)
local s=('%'):rep(1e5) while true do pcall(s.format,s) end
local f={} for i=1,3e3 do f[i]=' ' end while true do local i=0 load(function() i=i+1 return f[i] end) end
while true do redis.log(3,'x') end
local t={} for i=1,7e3 do t[i]=i end local f=function(...) while true do select(2,...) end end f(unpack(t))
while true do (''):gmatch('') end
while true do cjson.new() end
local t={} for i=1,7e3 do t[i]=0.1 end while true do cmsgpack.pack(t) end
local s=('\1'):rep(1e5) while true do cjson.encode(s) end
local s='"'..('x'):rep(1e5)..'\\n"' while true do cjson.decode(s) end
local s='{"'..('x'):rep(1e5)..'\\n":1}' while true do cjson.decode(s) end
local s=('x'):rep(1e5) while true do struct.pack('s',s) end
local t={} for i=1,2e3 do t[i]=('x'):rep(300)..i end while true do table.sort(t,function(a,b) return a<b end) end
while true do math.fmod(1e300,1.1e-300) end
while true do math.fmod(1e10,1.1) end
while true do math.floor(1.5) end
local t=setmetatable({},{__lt=function() end}) while true do local x=t<t end
local t,u,i={},{},0 for j=1,1e5 do local k={} t[k]=j u[j]=k end while true do i=(i*31+7)%1e5 local k=u[i+1] local a,b,c,d=t[k],t[k],t[k],t[k] end
local t,u,i={},{},0 for j=1,1e5 do t['k'..j]=j u[j]='k'..j end while true do i=(i*31+7)%1e5 t[u[i+1]]=i t[u[i+1]]=i end
while true do assert(true) type(1) end
while true do collectgarbage('count') gcinfo() end
local t=setmetatable({},{__tostring=function() return 'x' end}) while true do getmetatable(t) tostring(t) end
while true do setmetatable({},{}) end
local t={} for i=1,1e5 do t[i]=i end while true do for i,v in ipairs(t) do end end
local t={} for i=1,1e5 do t[i*3.5]=i end while true do rawget(t,3.5) rawset(t,7,1) end
while true do xpcall(error,function(e) return e end) end
local s=('x'):rep(1e5) while true do s:match('(x*)(x*)') end
local s=('x'):rep(1e5) while true do for w in s:gfind('.') do end end
local s=('(x?)'):rep(30) local u=('x'):rep(40) while true do u:gsub(s,'%1%2%3') end
local s=('x'):rep(1e5) local f=function(x) return x end while true do s:gsub('.',f) end
local s=('x'):rep(1e5) local t={x='y'} while true do s:gsub('.',t) end
local s=('a'):rep(1e4) while true do s:find('(a*)%1b') end
local s=('a'):rep(1e4) while true do s:find('%f[b]') end
while true do string.char(65,66,67) end
local t={} for i=1,7e3 do t[i]=65 end while true do string.char(unpack(t)) end
while true do pcall(string.dump,type) pcall(table.setn,{},1) end
while true do ('x'):rep(1000) end
local s=('x'):rep(1e5) while true do s:lower() s:reverse() end
local t={} for i=1,1e4 do t['a'..i]=i end while true do table.foreach(t,function() end) end
local t={} for i=1,1e4 do t[i]=i end while true do table.foreachi(t,function() end) end
local t={} for i=1,1e5 do t['a'..i]=i end while true do table.maxn(t) table.getn(t) end
while true do math.acos(.3) math.asin(.3) math.atan(.3) math.atan2(.3,.4) end
while true do math.cos(2.5) math.cosh(2.5) math.tan(2.5) math.tanh(.5) math.sinh(2.5) end
while true do math.exp(2.5) math.log(2.5) math.log10(2.5) math.sqrt(2.5) end
while true do math.abs(1) math.ceil(1.5) math.deg(1) math.rad(1) math.frexp(1.5) math.ldexp(1.5,3) math.modf(1.5) end
local t={} for i=1,7e3 do t[i]=i end while true do math.max(unpack(t)) math.min(unpack(t)) end
while true do math.random() math.random(10) math.randomseed(1) os.clock() math.mod(5,3) end
local t={} for i=1,7e3 do t[i]=i end while true do bit.bxor(unpack(t)) bit.band(unpack(t)) bit.bor(unpack(t)) end
while true do bit.tobit(1) bit.bnot(1) bit.lshift(1,2) bit.rshift(1,2) bit.arshift(1,2) bit.rol(1,2) bit.ror(1,2) bit.bswap(1) bit.tohex(1) end
local s=struct.pack('>I2I4ds','1','2','3','x') while true do struct.unpack('>I2I4ds',s) end
local s=cmsgpack.pack({1,2,3,{a=1}}) while true do cmsgpack.unpack_one(s) cmsgpack.unpack_limit(s,1,0) end
local t={} for i=1,1e4 do t['a'..i]=i end while true do cjson.encode(t) end
local t={} for i=1,1e4 do t['a'..i]=i+.5 end while true do cjson.encode(t) end
while true do cjson.encode_sparse_array() cjson.encode_max_depth() cjson.decode_max_depth() cjson.encode_number_precision() cjson.encode_keep_buffer() cjson.encode_invalid_numbers() cjson.decode_invalid_numbers() end
local c=coroutine.create(function() while true do coroutine.yield() end end) while true do coroutine.resume(c) coroutine.status(c) coroutine.running() end
while true do redis.setresp(3) redis.set_repl(3) redis.status_reply('x') redis.breakpoint() redis.debug(1) redis.replicate_commands() end
while true do redis.acl_check_cmd('GET','x') redis.pcall('GET','x') end
`), "\n")

// hoarders are endless programs that retain their allocations.
var hoarders = strings.Split(strings.TrimSpace(`
local t={} local s=('x'):rep(1e5) while true do t[#t+1]=redis.error_reply(s) end
local t={} local s=('x'):rep(1e5) while true do t[#t+1]=select(2,pcall(error,s)) end
local t={} local s=('x'):rep(1e5) while true do t[#t+1]=select(2,pcall(collectgarbage,s)) end
local t={} while true do t[#t+1]=(''):gmatch('') end
local t={} local s='{"'..('x'):rep(1e5)..'\\n":1}' while true do t[#t+1]=cjson.decode(s) end
local s,t=('x'):rep(1e5),{} for i=1,7e3 do t[i]=s end local f=('%q'):rep(7e3) while true do f:format(unpack(t)) end
local s=('x'):rep(1e5) while true do ('x'):gsub('x',s) end
local s=('x'):rep(1e5) while true do s:gsub('x','%0%0') end
local t={} while true do t[#t+1]=coroutine.create(function() end) end
local function f(n) if n>0 then return 1+f(n-1) end coroutine.yield() end while true do coroutine.wrap(f)(15000) end
local t={} while true do t[#t+1]=struct.pack('bbb',1,2,3) end
`), "\n")

// A program's allocations are proportional to the budget that it has used.
func TestBudgetsBoundMemory(t *testing.T) {
	long.Costly(t, "spends a whole budget on each script")
	const perByte, perStep = 4, 128
	s := NewState(stubHost{[]byte("x")})
	for _, source := range append(hoarders, costly...) {
		p := mustCompile(t, source)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := s.Run(p, "label", nil, nil, Limits{Budget: Budget{50_000, 16 << 20}}, reply.Discard)
		used, steps := s.allocated(), s.Steps()
		runtime.ReadMemStats(&after)
		allocated := int(after.TotalAlloc - before.TotalAlloc)
		if err == nil || allocated > 1<<20+perByte*used+perStep*steps {
			t.Errorf("%s: %v; %d bytes allocated, %d charged, in %d steps", source, err, allocated, used, steps)
		}
	}
}

// The programs above must call every library function, or its cost per step would be unchecked.
func TestBudgetProgramsUseTheWholeLibrary(t *testing.T) {
	all := strings.Join(append(hoarders, costly...), "\n")
	s := NewState(stubHost{})
	seen := map[*table]bool{}
	var visit func(of *table)
	visit = func(of *table) {
		if seen[of] {
			return
		}
		seen[of] = true
		for k, v, _ := of.next(s, Value{}); !k.isNil(); k, v, _ = of.next(s, k) {
			if v.isFunction() && !regexp.MustCompile(`\b`+k.str()+`\b`).MatchString(all) {
				t.Errorf("no program calls %s", k.str())
			}
			if v.isTable() {
				visit(v.table())
			}
		}
	}
	visit(s.globals)
}

// No operation whose cost grows with its operands is charged as a single instruction.
func TestWorkTakesSteps(t *testing.T) {
	s := NewState(stubHost{[]byte("x")})
	misleading := "local l = {} for i = 1, 7000 do l[i] = 1 end local t = {"
	for i := 7001; i <= math.MaxInt32; i *= 2 {
		misleading += fmt.Sprintf("[%d] = 1, ", i)
	}
	misleading += "unpack(l)} "
	long := "'" + strings.Repeat("x", 1e5) + "'"
	for _, test := range []struct {
		source   string
		minSteps int
	}{
		{misleading + "for i = 1, 100 do local n = #t end return #t", 80_000},
		{"local s, u, t = ('x'):rep(1e6), ('x'):rep(1e6), {} t[s] = 1 return t[u] + t[u] + t[u] + t[u]", 70_000},
		{"local s, u = ('x'):rep(1e6), ('x'):rep(1e6) for i = 1, 10 do rawequal(s, u) end", 40_000},
		{"local s, n = ('x'):rep(1e5), 0 for i = 1, 100 do if s == " + long + " then n = n + 1 end end return n", 35_000},
		{"local s, n = ('x'):rep(1e5), 0 local t = {[s] = 1} for i = 1, 100 do n = n + t[" + long + "] end return n", 35_000},
		// All of these keys hash to the same bucket.
		{`local t = {} for i = 1, 2000 do t[struct.unpack('<d', struct.pack('<I4I4', i, 0x40000000 - i))] = 1 end`, 250_000},
		{"local x = 0 for i = 1, 100 do " + strings.Repeat("x = x + i ", 1e4) + "end return x", 60_000},
		{"local function f(x) " + strings.Repeat("x = x + 1 ", 1e4) + "return x end for i = 1, 100 do f(i) end", 60_000},
		{"local s = '0.1' local x " + strings.Repeat("x = s + s ", 1e4), 20_000},
	} {
		err := s.Run(mustCompile(t, test.source), "label", nil, nil, generousLimits, reply.Discard)
		if steps := s.Steps(); err != nil || steps < test.minSteps {
			t.Errorf("%.100s: %v after %d steps, want success after at least %d", test.source, err, steps, test.minSteps)
		}
	}
}

// Work that could take ten seconds within the budget of the first releases now costs many times as many steps.
func TestMeasuredWorkTakesSteps(t *testing.T) {
	s := NewState(stubHost{[]byte("x")})
	measured := generousLimits
	measured.Measured = true
	for _, test := range []struct {
		source string
		times  int
	}{
		{"local s = ('x'):rep(1000) return s:gsub('.-b', '')", 10},
		{"return string.find(('a'):rep(15), ('a?'):rep(15) .. 'b')", 10},
		{"return ('x'):rep(1e5):find(('x'):rep(100) .. 'b', 1, true)", 10},
		{"for i = 1, 100 do math.sin(1e300) end", 10},
		{"return tonumber(('1'):rep(1e5))", 4},
		{"for i = 1, 1000 do local x = i end", 1},
	} {
		p := mustCompile(t, test.source)
		var steps [2]int
		for i, limits := range []Limits{generousLimits, measured} {
			if err := s.Run(p, "label", nil, nil, limits, reply.Discard); err != nil {
				t.Fatal(test.source, err)
			}
			steps[i] = s.Steps()
		}
		if steps[1] < steps[0]*test.times || test.times == 1 && steps[1] > steps[0] {
			t.Errorf("%s took %d steps unmeasured and %d measured, want a factor of %d", test.source, steps[0], steps[1], test.times)
		}
	}
}

// BenchmarkBudget reports how long a logged script's budget lasts in the most expensive programs, in milliseconds of CPU time. The budget
// limits time only if no program takes much longer than the others. Each program gets a tenth of the budget.
func BenchmarkBudget(b *testing.B) {
	const part = 10
	limits := Limits{Budget: Budget{50_000_000 / part, 256 << 20 / part}, Measured: true}
	for _, source := range append(hoarders, costly...) {
		b.Run(source, func(b *testing.B) {
			p, err := Compile(source, "@user_script")
			if err != nil {
				b.Fatal(err)
			}
			s := NewState(stubHost{[]byte("x")})
			from := cpuTime()
			for b.Loop() {
				if err := s.Run(p, "label", nil, nil, limits, reply.Discard); err == nil {
					b.Fatal("the endless program finished")
				}
			}
			b.ReportMetric(float64((cpuTime()-from)*part)/1e6/float64(b.N), "cpu-ms/budget")
		})
	}
}
