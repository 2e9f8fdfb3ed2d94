package server

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// usersSay is a script of ACL commands on several connections. A number and a colon select the connection; \s is a space
// within an argument.
const usersSay = `
ACL WHOAMI
ACL SETUSER alice on >pw ~k:* +get
ACL LIST
ACL GETUSER alice
ACL GETUSER nobody
ACL GETUSER default
ACL USERS
ACL GETUSER
ACL WHOAMI x
ACL SETUSER
ACL NOSUCH
ACL
1: AUTH alice
1: AUTH alice no
1: AUTH alice pw x
1: AUTH nobody pw
1: HELLO 2 AUTH alice no
1: AUTH alice pw
1: GET k:1
1: GET x
1: SET k:1 1
1: CONFIG GET x
1: CONFIG
1: CONFIG NOSUCH
1: NOSUCH
1: GET
1: MULTI
1: RESET
1: AUTH alice pw
ACL SETUSER alice +@all -@dangerous resetkeys ~k:* %R~r:* %W~w:*
1: MULTI
1: GET k:1
1: SET r:1 1
1: EXEC
1: GET r:1
1: SET r:1 1
1: SET w:1 1
1: SET w:1 2 GET
1: GET w:1
1: COPY r:1 w:2
1: COPY w:1 w:2
1: MGET k:1 r:1 w:1
1: MSET k:1 1 w:1 1
1: MSET k:1 1 r:1 1
1: EXISTS w:1
1: EXISTS x
1: TYPE w:1
1: BITFIELD r:1 GET u8 0
1: BITFIELD r:1 SET u8 0 1
1: BITFIELD r:1 FOO u8 0 1
1: BITFIELD r:1 OVERFLOW SAT GET u8 0
1: SET w:1 get
1: KEYS *
1: RENAME k:1 x
1: SORT k:l BY x*
1: SORT k:l BY nosort
1: SORT k:l GET #
1: SORT k:l LIMIT 0 1 ALPHA DESC STORE r:1
1: SORT k:l LIMIT 0 1 ALPHA DESC STORE w:1
1: SORT_RO k:l FOO BY x*
1: OBJECT ENCODING w:1
1: OBJECT ENCODING x
1: XREAD COUNT 1 STREAMS x 0
1: XREAD COUNT 1 STREAMS r:x 0
1: ZUNIONSTORE w:z 1 r:z
1: ZUNIONSTORE r:z 1 r:z
1: EVAL return\s1 1 x
1: EVAL return\s1 1 k:1
1: EVAL return\sredis.pcall('GET',ARGV[1]) 0 x
1: EVAL return\sredis.pcall('GET',ARGV[1]) 0 r:1
1: EVAL return\sredis.pcall('SET',ARGV[1],'1') 0 r:1
1: EVAL return\sredis.pcall('KEYS','*') 0
1: EVAL return\sredis.pcall('CONFIG','GET','x') 0
1: EVAL return\sredis.pcall('PUBLISH','c','1') 0
1: EVAL return\sredis.pcall('SORT',KEYS[1],'BY','x*') 1 k:l
1: EVAL return\sredis.pcall('OBJECT','ENCODING','x') 0
1: EVAL return\sredis.pcall('PING') 0
1: EVAL return\s{redis.acl_check_cmd('GET','x'),redis.acl_check_cmd('GET','k:1'),redis.acl_check_cmd('KEYS','*'),redis.acl_check_cmd('CONFIG','GET','x')} 0
1: MULTI
1: EVAL return\sredis.pcall('GET',ARGV[1]) 0 x
1: EXEC
1: PUBLISH c 1
1: SUBSCRIBE c
1: WATCH x
1: WATCH k:1 w:1
ACL SETUSER alice &c* +acl
1: PUBLISH c 1
1: PUBLISH d 1
1: SPUBLISH c1 1
1: SPUBLISH d 1
1: EVAL return\sredis.pcall('PUBLISH','c','1') 0
1: EVAL return\sredis.pcall('PUBLISH','d','1') 0
1: PSUBSCRIBE c
1: ACL WHOAMI
1: MULTI
1: GET k:1
1: SET k:2 1
1: PUBLISH c 1
1: PING
1: EVAL return\sredis.pcall('GET',ARGV[1]) 0 r:1
ACL SETUSER alice -get resetchannels resetkeys ~k:*
1: EXEC
1: GET k:2
1: STRLEN k:2
1: MULTI
1: STRLEN k:2
ACL SETUSER alice resetkeys
1: EXEC
ACL SETUSER alice allkeys
1: MULTI
1: STRLEN k:2
ACL SETUSER alice -exec
1: EXEC
ACL SETUSER alice +exec
1: EXEC
1: MULTI
1: GET x
1: PING
1: EXEC
2: AUTH alice pw
ACL SETUSER alice off
1: STRLEN k:2
3: AUTH alice pw
ACL SETUSER alice on nopass
3: AUTH alice whatever
ACL SETUSER alice resetpass
4: AUTH alice whatever
4: ACL WHOAMI
ACL SETUSER alice -@all +get
ACL SETUSER alice >a >b >a #00
ACL SETUSER alice <c
ACL SETUSER alice <a
ACL GETUSER alice
ACL SETUSER alice !3e23e8160039594a33894f6564e1b1348bbd7a0088d42c4acb73eeaed59c009d
ACL GETUSER alice
ACL SETUSER alice !3e23e8160039594a33894f6564e1b1348bbd7a0088d42c4acb73eeaed59c009d
ACL DELUSER default
ACL DELUSER
ACL DELUSER nobody alice alice
ACL LIST
ACL SETUSER bob reset
ACL LIST
ACL SETUSER bob skip-sanitize-payload
ACL LIST
ACL SETUSER bob sanitize-payload (~a +get) ( ~b +set ) (+@all
ACL SETUSER bob (~a +get) ( ~b &c +set ) (~* &* +@all)
ACL LIST
ACL GETUSER bob
ACL SETUSER bob (+nosuch)
ACL SETUSER bob clearselectors
ACL LIST
ACL SETUSER bob ~*
ACL SETUSER bob ~x
ACL SETUSER bob &*
ACL SETUSER bob &x
ACL SETUSER bob resetkeys resetchannels
ACL SETUSER bob %~x
ACL SETUSER bob %RR~x
ACL SETUSER bob %RW~y %wr~z
ACL LIST
ACL SETUSER bob +
ACL SETUSER bob -
ACL SETUSER bob +@
ACL SETUSER bob +@nosuch
ACL SETUSER bob @read
ACL SETUSER bob +config|
ACL SETUSER bob -config|get
ACL SETUSER bob -select|0
ACL SETUSER bob +select|0 +SELECT|1 +config|get +CONFIG|SET
ACL SETUSER bob +config|get|x
ACL GETUSER bob
ACL SETUSER b\sc on
ACL SETUSER bob a\sb
ACL SETUSER bob ~a\sb
ACL CAT
ACL CAT nosuch
ACL CAT a b
ACL GENPASS 0
ACL GENPASS 4097
ACL GENPASS x
ACL GENPASS 1 2
ACL LOG x
ACL LOG -1
ACL LOG 1 2
ACL LOAD
ACL SAVE
ACL DRYRUN bob get
ACL DRYRUN bob get x
ACL DRYRUN bob config
ACL DRYRUN bob nosuch
ACL DRYRUN nobody get x
ACL DRYRUN bob config nosuch
ACL DRYRUN default get x
CLIENT KILL USER nobody
CLIENT KILL USER bob
ACL SETUSER default >pw
5: PING
5: AUTH pw
5: PING
ACL SETUSER default off
5: PING
6: PING
6: AUTH pw
6: AUTH default pw
ACL SETUSER default on nopass
6: PING
6: AUTH pw
CONFIG GET acllog-max-len
`

// both has matching clients of a reference server and of Larder.
type both struct {
	theirs, ours func() *servertest.Client
	theirC, ourC map[string]*servertest.Client
}

func newBoth(t *testing.T, options ...string) *both {
	b := &both{theirC: map[string]*servertest.Client{}, ourC: map[string]*servertest.Client{}}
	b.theirs, b.ours = startRedis(t).dial, start(t, options...).dial
	return b
}

// do sends a script line to both servers, and returns their replies.
func (b *both) do(line string) (theirs, ours string) {
	number, request, found := strings.Cut(line, ": ")
	if !found || len(number) != 1 {
		number, request = "0", line
	}
	words := strings.Fields(request)
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], `\s`, " ")
	}
	if b.theirC[number] == nil {
		b.theirC[number], b.ourC[number] = b.theirs(), b.ours()
	}
	return b.theirC[number].Do(words...), b.ourC[number].Do(words...)
}

// TestACLCommandsMatchRedis checks that a script of ACL commands, logins and denied commands gets the same replies from
// Larder as from redis-server.
func TestACLCommandsMatchRedis(t *testing.T) {
	t.Parallel()
	b := newBoth(t)
	for line := range strings.Lines(strings.TrimSpace(usersSay)) {
		line = strings.TrimSpace(line)
		theirs, ours := b.do(line)
		if line == "ACL CAT" { // Redis 8 has categories for its newer types
			theirs = strings.Replace(theirs, "*21", "*28", 1) + "$4\r\njson\r\n$5\r\nbloom\r\n$3\r\ncms\r\n$4\r\ntopk\r\n$6\r\ncuckoo\r\n$7\r\ntdigest\r\n$6\r\nsearch\r\n"
		}
		if theirs = newSentences(theirs); sorted(theirs) != sorted(ours) {
			t.Errorf("%s\n ours   %q\n theirs %q", line, ours, theirs)
		}
	}
}

// newSentences rewrites the ACL denials of Redis 7.0 in the wording of 7.2. It assumes the user alice, and bob for ACL DRYRUN.
func newSentences(reply string) string { return newSentencesOn("bob", reply) }

func newSentencesOn(user, reply string) string {
	if _, text, isBulk := strings.Cut(reply, "\r\n"); isBulk && strings.HasPrefix(text, "This user has") {
		text = "User " + user + strings.TrimPrefix(strings.TrimSuffix(text, "\r\n"), "This user")
		return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text)
	}
	return strings.NewReplacer(
		"NOPERM this user has no permissions to run", "NOPERM User alice has no permissions to run",
		"this user has no permissions to access one of the keys used as arguments", "No permissions to access a key",
		"this user has no permissions to access one of the channels used as arguments", "No permissions to access a channel",
		"The user executing the script can't access at least one of the keys mentioned in the command arguments", "ACL failure in script: No permissions to access a key",
		"The user executing the script can't publish to the channel mentioned in the command", "ACL failure in script: No permissions to access a channel",
	).Replace(reply)
}

// sorted sorts the rules for single commands, which redis-server lists in hash table order.
func sorted(reply string) string {
	rules := regexp.MustCompile(`([+-][a-z][a-z|0-9-]*)( [+-][a-z][a-z|0-9-]*)+`)
	reply = rules.ReplaceAllStringFunc(reply, func(run string) string {
		words := strings.Fields(run)
		slices.Sort(words)
		return strings.Join(words, " ")
	})
	reply = regexp.MustCompile(`ACL failure in script: User \w+ has no permissions to run the '[^']+' command`).ReplaceAllString(reply, redis70ScriptDenial)
	return regexp.MustCompile(`, on @user_script:\d+\.`).ReplaceAllString(reply, "")
}

// redis70ScriptDenial is the error of Redis 7.0 for any command that a script's user may not run.
const redis70ScriptDenial = "The user executing the script can't run this command or subcommand"

// randomRules are the rules from which TestRandomACLRulesMatchRedis chooses.
var randomRules = strings.Fields(`on off nopass resetpass >a <a resetkeys resetchannels allkeys allchannels ~* &* ~k:* ~k:? ~[xy] %R~r* %W~w* %RW~b* %R~* &c &c* &[xy]
	+@all -@all allcommands nocommands clearselectors skip-sanitize-payload sanitize-payload (~x) (+get) (%R~x&+get) +select|0 +select|1 -select -select|0 +config|get -config|get
	+config -config +object|encoding +ping -ping +GET -Set +nosuch +xinfo|nosuch ~ & %R %RW~ %X~a +acl|setuser|x`)

// TestRandomACLRulesMatchRedis applies the same random ACL rules in Larder and redis-server, and compares ACL DRYRUN of every command
// with random arguments. Larder's ACL LIST output must also create an equivalent user in redis-server.
func TestRandomACLRulesMatchRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t).dial(), start(t).dial()
	random := rand.New(rand.NewPCG(1, 2))
	rules := slices.Clone(randomRules)
	for _, category := range parse(t, theirs.Do("ACL", "CAT")).([]any) {
		rules = append(rules, "+@"+category.(string), "-@"+category.(string))
	}
	arities := map[string]any{}
	for _, v := range parse(t, theirs.Do("COMMAND")).([]any) {
		addCommandInfo(v, arities)
	}
	names := slices.Sorted(maps.Keys(arities))
	for round := range long.Or(40, 8) {
		var list []string
		for range 1 + random.IntN(8) {
			list = append(list, rules[random.IntN(len(rules))])
		}
		if random.IntN(2) == 0 {
			list = append(list, "("+rules[random.IntN(len(rules))]+" "+rules[random.IntN(len(rules))]+")")
		}
		for _, rule := range append([]string{"reset"}, list...) {
			if a, b := theirs.Do("ACL", "SETUSER", "u", rule), ours.Do("ACL", "SETUSER", "u", rule); a != b {
				t.Fatalf("round %d, %q, rule %s:\n ours   %q\n theirs %q", round, list, rule, b, a)
			}
		}
		a, b := dictionary(parse(t, theirs.Do("ACL", "GETUSER", "u"))), dictionary(parse(t, ours.Do("ACL", "GETUSER", "u")))
		for _, field := range []string{"flags", "passwords", "keys", "channels"} {
			if fmt.Sprint(a[field]) != fmt.Sprint(b[field]) {
				t.Fatalf("round %d, %q: %s are %v, not %v", round, list, field, b[field], a[field])
			}
		}
		line := strings.Fields(parse(t, ours.Do("ACL", "LIST")).([]any)[1].(string))
		if got := theirs.Do(append([]string{"ACL", "SETUSER", "copy", "reset"}, line[2:]...)...); got != "+OK\r\n" {
			t.Fatalf("round %d, %q: redis-server rejects %q: %s", round, list, line, got)
		}
		var asked [][]string
		for _, name := range names {
			args := strings.Split(name, "|")
			for arity := arities[name].([]any)[0].(int); len(args) < 7 && !fits(arity, len(args)) || arity < 0 && random.IntN(3) > 0; {
				args = append(args, randomArgs[random.IntN(len(randomArgs))])
			}
			asked = append(asked, args)
		}
		dryRuns := func(c *servertest.Client, user string) (replies []string) { // with the user's name normalized to u
			var all strings.Builder
			for _, args := range asked {
				all.WriteString(servertest.Encode(append([]string{"ACL", "DRYRUN", user}, args...)...))
			}
			c.Send(all.String())
			for range asked {
				replies = append(replies, newSentencesOn("u", c.Reply()))
			}
			return replies
		}
		theirReplies, ourReplies, copyReplies := dryRuns(theirs, "u"), dryRuns(ours, "u"), dryRuns(theirs, "copy")
		for i, args := range asked {
			a, b, c := theirReplies[i], ourReplies[i], copyReplies[i]
			// redis-server does not find the keys of a PFMERGE with one key, and so does not check them.
			keysNotFound := a != b && strings.HasPrefix(theirs.Do(append([]string{"COMMAND", "GETKEYS"}, args...)...), "-ERR Invalid arguments")
			if a != c || a != b && !keysNotFound {
				t.Errorf("round %d, %q, %q:\n ours         %q\n theirs       %q\n theirs of ours %q", round, list, args, b, a, c)
			}
		}
		if t.Failed() {
			return
		}
	}
}

var randomArgs = strings.Fields("k:1 k:22 x y r1 w1 b1 c c1 0 1 2 3 GET STORE BY KEYS STREAMS")

func fits(arity, n int) bool {
	return (&command.Command{Arity: arity}).ArityOK(n)
}

// TestACLRulesOfRedis8AndValkeyAreAccepted checks that ACL SETUSER accepts every command, subcommand and category of Redis 8 and Valkey,
// even those that Larder lacks.
func TestACLRulesOfRedis8AndValkeyAreAccepted(t *testing.T) {
	t.Parallel()
	for _, peer := range []redistest.Peer{redistest.Redis8, redistest.Valkey} {
		t.Run(peer.Name, func(t *testing.T) {
			theirs, ours := peer.Start(t).Dial(), start(t).dial()
			var rules []string
			for _, category := range redistest.Elements(theirs.Do("ACL", "CAT")) {
				rules = append(rules, "+@"+category, "-@"+category)
			}
			for _, name := range redistest.Elements(theirs.Do("COMMAND", "LIST")) {
				rules = append(rules, "+"+name, "-"+name)
				if theirs.Do("ACL", "SETUSER", "ada", "reset", "+"+name+"|first") == "+OK\r\n" {
					rules = append(rules, "+"+name+"|first")
				}
			}
			for some := range slices.Chunk(rules, 100) {
				if got := ours.Do(append([]string{"ACL", "SETUSER", "ada", "reset"}, some...)...); got != "+OK\r\n" {
					t.Error(got)
				}
			}
		})
	}
}
