package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// fieldModel is a hash with the semantics of Redis 8.0. Expiry times are in Unix milliseconds, and 0 means no TTL.
type fieldModel struct {
	values   map[string]string
	expiries map[string]int64
}

func (m *fieldModel) remove(field string) {
	delete(m.values, field)
	delete(m.expiries, field)
}

// allows reports whether a condition of HPEXPIREAT permits the new expiry time.
func (m *fieldModel) allows(field, condition string, at int64) bool {
	old := m.expiries[field]
	switch condition {
	case "NX":
		return old == 0
	case "XX":
		return old != 0
	case "GT":
		return old != 0 && at > old
	case "LT":
		return old == 0 || at < old
	}
	return true
}

// each returns an array reply with one element per field, as most commands with FIELDS do.
func each(fields []string, answer func(field string) string) string {
	reply := fmt.Sprintf("*%d\r\n", len(fields))
	for _, f := range fields {
		reply += answer(f)
	}
	return reply
}

func intReply(n int64) string { return fmt.Sprintf(":%d\r\n", n) }

// fieldTest generates commands on one hash, and predicts Redis's replies.
type fieldTest struct {
	*fieldModel
	r      *rand.Rand
	absent string // the null reply
}

const (
	futureExpiry = 4102444800000 // in the year 2100
	pastExpiry   = 1000
)

func (x *fieldTest) field() string { return "f" + strconv.Itoa(x.r.IntN(12)) }

func (x *fieldTest) fields() (list []string) {
	for range 1 + x.r.IntN(4) {
		if f := x.field(); !slices.Contains(list, f) {
			list = append(list, f)
		}
	}
	return list
}

func (x *fieldTest) value(field string) string {
	if v, ok := x.values[field]; ok {
		return servertest.Bulk(v)
	}
	return x.absent
}

func named(fields []string) string {
	return fmt.Sprintf("FIELDS %d %s", len(fields), strings.Join(fields, " "))
}

// setExpiry applies HPEXPIREAT to one field, and returns its reply.
func (x *fieldTest) setExpiry(field, condition string, at int64) int64 {
	_, exists := x.values[field]
	switch {
	case !exists:
		return -2
	case !x.allows(field, condition, at):
		return 0
	case at == pastExpiry:
		x.remove(field)
		return 2
	}
	x.expiries[field] = at
	return 1
}

// next returns a random command and its expected reply.
func (x *fieldTest) next() (command, reply string) {
	fields, f := x.fields(), x.field()
	at := futureExpiry + x.r.Int64N(5)
	if x.r.IntN(8) == 0 {
		at = pastExpiry
	}
	v := strconv.Itoa(x.r.IntN(100))
	switch x.r.IntN(14) {
	case 0, 1:
		_, exists := x.values[f]
		x.values[f] = v
		delete(x.expiries, f)
		return "HSET h " + f + " " + v, intReply(int64(1 - count(exists)))
	case 2, 3:
		condition := []string{"", "", "NX", "XX", "GT", "LT"}[x.r.IntN(6)]
		command = fmt.Sprintf("HPEXPIREAT h %d %s %s", at, condition, named(fields))
		return command, each(fields, func(f string) string { return intReply(x.setExpiry(f, condition, at)) })
	case 4:
		return "HPEXPIRETIME h " + named(fields), each(fields, func(f string) string {
			if _, exists := x.values[f]; !exists {
				return intReply(-2)
			}
			if at := x.expiries[f]; at != 0 {
				return intReply(at)
			}
			return intReply(-1)
		})
	case 5:
		return "HPERSIST h " + named(fields), each(fields, func(f string) string {
			_, exists := x.values[f]
			old := x.expiries[f]
			delete(x.expiries, f)
			return intReply(map[bool]int64{true: 1, false: -1 - int64(1-count(exists))}[old != 0])
		})
	case 6:
		return "HGETDEL h " + named(fields), each(fields, func(f string) string { defer x.remove(f); return x.value(f) })
	case 7:
		option := []string{"", "PERSIST", fmt.Sprint("PXAT ", at)}[x.r.IntN(3)]
		return "HGETEX h " + option + " " + named(fields), each(fields, func(f string) string {
			got := x.value(f)
			switch {
			case option == "PERSIST":
				delete(x.expiries, f)
			case option != "":
				x.setExpiry(f, "", at)
			}
			return got
		})
	case 8, 9:
		return x.setEx(fields, at, v)
	case 10:
		n, _ := strconv.Atoi(x.values[f])
		x.values[f] = strconv.Itoa(n + 5)
		return "HINCRBY h " + f + " 5", intReply(int64(n + 5))
	case 11:
		_, exists := x.values[f]
		x.remove(f)
		return "HDEL h " + f, intReply(int64(count(exists)))
	case 12:
		return "HMGET h " + strings.Join(fields, " "), each(fields, x.value)
	}
	return "HLEN h", intReply(int64(len(x.values)))
}

func (x *fieldTest) setEx(fields []string, at int64, v string) (command, reply string) {
	condition := []string{"", "", "FNX", "FXX"}[x.r.IntN(4)]
	option := []string{"", "KEEPTTL", fmt.Sprint("PXAT ", at)}[x.r.IntN(3)]
	command = fmt.Sprintf("HSETEX h %s %s FIELDS %d", condition, option, len(fields))
	allowed := true
	for _, f := range fields {
		command += " " + f + " " + v
		_, exists := x.values[f]
		allowed = allowed && (condition == "" || exists == (condition == "FXX"))
	}
	if !allowed {
		return command, intReply(0)
	}
	for _, f := range fields {
		x.values[f] = v
		if option != "KEEPTTL" {
			delete(x.expiries, f)
		}
		if strings.HasPrefix(option, "PXAT") {
			x.setExpiry(f, "", at)
		}
	}
	return command, intReply(1)
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}

// TestHashFieldTTLCommandsMatchModel checks that random hash commands with field TTLs get the replies of a model of Redis 8.0, in RESP2
// and RESP3, while some fields expire.
func TestHashFieldTTLCommandsMatchModel(t *testing.T) {
	t.Parallel()
	ts := start(t)
	now := ts.host.Node.Local()[0].Group.Now
	for proto, absent := range map[string]string{"2": "$-1\r\n", "3": "_\r\n"} {
		c := ts.dial()
		c.Do("HELLO", proto)
		x := &fieldTest{&fieldModel{map[string]string{}, map[string]int64{}}, rand.New(rand.NewPCG(18, 5)), absent}
		for range 10 {
			var commands, wanted []string
			for range 300 {
				command, want := x.next()
				commands, wanted = append(commands, command), append(wanted, want)
			}
			c.Send(servertest.Pipeline(strings.Join(commands, "\n")))
			for i, want := range wanted {
				if got := c.Reply(); got != want {
					t.Fatalf("RESP%s, command %d: %s\nanswers %q\nwant    %q", proto, i, commands[i], got, want)
				}
			}
			fields := x.fields() // these expire, and must disappear from all reads
			c.Do(strings.Fields("HPEXPIRE h 1 " + named(fields))...)
			ended := now() + 60
			servertest.Eventually(t, "the fields expire", func() bool { return now() > ended })
			for _, f := range fields {
				x.remove(f)
			}
		}
		c.Do("DEL", "h")
	}
}

// TestLongReadHidesExpiredFields checks that HKEYS of a large hash, which runs on a worker, omits expired fields although
// active expiry is off.
func TestLongReadHidesExpiredFields(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	c.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	const fields, ending = 30000, 3000
	for from := 0; from < fields; from += 1000 {
		words := []string{"HSET", "h"}
		for i := range 1000 {
			words = append(words, fmt.Sprint("field ", from+i), strings.Repeat("v", 50))
		}
		c.Do(words...)
	}
	words := []string{"HPEXPIRE", "h", "1", "FIELDS", strconv.Itoa(ending)}
	for i := range ending {
		words = append(words, fmt.Sprint("field ", i))
	}
	c.Do(words...)
	now := ts.host.Node.Local()[0].Group.Now
	ended := now() + 2
	servertest.Eventually(t, "the fields expire", func() bool { return now() > ended })
	if n := len(servertest.Elements(c.Do("HKEYS", "h"))); n != fields-ending {
		t.Errorf("HKEYS has %d fields, want %d", n, fields-ending)
	}
	c.Must("HLEN h", intReply(fields-ending))
	c.Must("DEBUG SET-ACTIVE-EXPIRE 1", "+OK\r\n")
	servertest.Eventually(t, "the fields are removed", func() bool { return !ts.host.Node.Local()[0].Engine.Keys().TimedFields() })
	c.Must("HLEN h", intReply(fields-ending))
}

// TestFieldExpiryDoesNotStallKeyExpiry checks that one round of active expiry keeps deleting many expired keys, although some of its
// hashes lose only fields and remain.
func TestFieldExpiryDoesNotStallKeyExpiry(t *testing.T) {
	t.Parallel()
	ts := start(t, "hz 1")
	sh, off := ts.host.Node.Sole(), &ts.host.Node.ExpireOff
	off.Store(true)
	c := ts.dial()
	const keys, hashes, fields = 6000, 8, 1500
	for i := range hashes {
		set, expire := []string{"HSET", fmt.Sprint("hash ", i)}, []string{"HPEXPIRE", fmt.Sprint("hash ", i), "1", "FIELDS", strconv.Itoa(fields)}
		for f := range fields {
			set, expire = append(set, strconv.Itoa(f), "v"), append(expire, strconv.Itoa(f))
		}
		c.Do(append(set, "stays", "v")...)
		c.Do(expire...)
	}
	var sets strings.Builder
	for i := range keys {
		fmt.Fprintf(&sets, "SET key:%d v PX 1\n", i)
	}
	c.Send(servertest.Pipeline(sets.String()))
	for range keys {
		c.Want("+OK\r\n")
	}
	ended := sh.Group.Now() + 2
	servertest.Eventually(t, "all TTLs have passed", func() bool { return sh.Group.Now() > ended })
	left := func() int { return int(sh.Engine.Keys().Stats().Keys[0]) }
	off.Store(false)
	servertest.Eventually(t, "the removal begins", func() bool { return left() < keys+hashes })
	off.Store(true) // the running round continues
	servertest.Eventually(t, "most keys are removed", func() bool { return left() < keys/2 })
}
