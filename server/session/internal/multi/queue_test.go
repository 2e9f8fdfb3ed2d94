package multi

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/heapsize"
)

type queue = Queue[*command.Command]

var unlimited = Limits{Entry: math.MaxInt32}

func open(a *Account) *queue {
	q := new(queue)
	q.Open(a, 0)
	return q
}

// add queues a command, and reports whether it fits.
func add(q *queue, line string, p *script.Program, limits Limits) bool {
	args := bytes.Fields([]byte(line))
	defer func() {
		for _, a := range args {
			clear(a)
		}
	}()
	return q.Add(nil, args, p, &Description{Logged: args}, limits) != nil
}

func TestQueueOwnsItsArguments(t *testing.T) {
	var lines []string
	for i := range 20 { // more than the storage holds
		lines = append(lines, fmt.Sprintf("SET key%d %s", i, strings.Repeat("v", 1+i*10)))
	}
	q, a := new(queue), new(Account)
	for range 2 {
		q.Open(a, 0)
		for _, line := range lines {
			add(q, line, nil, unlimited)
		}
		q.Close()
		if len(q.Commands) != len(lines) {
			t.Fatalf("%d commands are queued, want %d", len(q.Commands), len(lines))
		}
		for i, c := range q.Commands {
			if got := string(bytes.Join(c.Args, []byte(" "))); got != lines[i] {
				t.Errorf("command %d = %q, want %q", i, got, lines[i])
			}
		}
		q.Reset()
	}
}

func TestQueueStaysWithinItsLimits(t *testing.T) {
	for _, limits := range []Limits{{Entry: 10_000}, {Entry: math.MaxInt32, Arguments: 1000}} {
		a := new(Account)
		q := open(a)
		for add(q, "SET key value", nil, limits) {
		}
		count, memory := len(q.Commands), a.Bytes()
		if count == 0 || q.EntrySize() > limits.Entry+headerBytes || limits.Arguments > 0 && int64(q.Bytes()) > limits.Arguments {
			t.Errorf("%+v: %d commands have %d bytes, and %d in an entry", limits, count, q.Bytes(), q.EntrySize())
		}
		if add(q, "SET key value", nil, limits) || len(q.Commands) != count || a.Bytes() != memory {
			t.Errorf("%+v: a refused command has changed the queue", limits)
		}
	}
}

func TestScriptsReserveRoomForSubscribers(t *testing.T) {
	q := open(new(Account))
	q.Add(nil, nil, nil, &Description{UsesPubSub: true}, unlimited)
	if q.EntrySize() < command.MaxAudienceBytes || q.Bytes() != 0 {
		t.Errorf("%d bytes, and %d in an entry; want 0, and at least %d", q.Bytes(), q.EntrySize(), command.MaxAudienceBytes)
	}
}

func TestSummaryCoversAllCommands(t *testing.T) {
	q := open(new(Account))
	for _, s := range []Summary{
		{Flags: command.Write, HasData: true, NeedsLeader: true},
		{ServerSteps: BlockingSteps},
		{Flags: command.Fast, Publishes: true, ServerSteps: PublishingSteps},
	} {
		q.Add(nil, nil, nil, &Description{Summary: s}, unlimited)
	}
	if want := (Summary{command.Write | command.Fast, true, true, true, BlockingSteps}); q.Summary != want {
		t.Errorf("summary = %+v, want %+v", q.Summary, want)
	}
}

func TestDataCommandsMayNotOvertakeAccesses(t *testing.T) {
	get, set := command.Lookup([]byte("GET")), command.Lookup([]byte("SET"))
	reads, writes := &command.Command{Name: "reads"}, &command.Command{Name: "writes", Flags: command.Write}
	q := open(new(Account))
	for i, step := range []struct{ added, forGet, forSet *command.Command }{
		{nil, nil, nil},
		{reads, nil, reads},
		{writes, writes, writes},
		{reads, writes, writes},
	} {
		q.Add(nil, nil, nil, &Description{DataAccess: step.added}, unlimited)
		if q.Conflict(get) != step.forGet || q.Conflict(set) != step.forSet {
			t.Errorf("step %d: conflicts %v and %v, want %v and %v", i, q.Conflict(get), q.Conflict(set), step.forGet, step.forSet)
		}
	}
}

func TestMemoryMatchesTheHeap(t *testing.T) {
	const commands = 20_000
	var a Account
	var q *queue
	words := func(line string) func() {
		return func() {
			q = open(&a)
			for range commands {
				add(q, line, nil, unlimited)
			}
		}
	}
	scripts := func(distinct int) func() {
		return func() {
			q = open(&a)
			programs := make([]*script.Program, distinct)
			for i := range programs {
				programs[i] = script.ProgramOf(fmt.Appendf(nil, "return redis.call('GET', 'user:%d')", i))
			}
			for i := range commands {
				add(q, "EVALSHA "+strings.Repeat("0", 40)+" 0", programs[i%distinct], unlimited)
			}
		}
	}
	end := func() {
		q.Close()
		q = nil
	}
	compiled := script.CacheTables()[0]
	script.FlushCompiled()
	compiled.SetLimit(1) // only the queue holds the programs
	defer compiled.SetLimit(0)
	heapsize.Check(t, a.Bytes,
		words("PING"), end,
		words("SET key "+strings.Repeat("v", 300)), end,
		words("DEL"+strings.Repeat(" k", 20)), end,
		scripts(2), end,
		scripts(commands/4), end)
}

func TestQueuesShareTheMemoryOfAProgram(t *testing.T) {
	a, program := new(Account), script.ProgramOf([]byte("return '"+strings.Repeat("x", 64<<10)+"'"))
	var queues []*queue
	for range 10 {
		q := open(a)
		add(q, "EVALSHA", program, unlimited)
		add(q, "EVALSHA", program, unlimited)
		queues = append(queues, q)
	}
	size := int64(program.Size())
	for i, q := range queues {
		if got := a.Bytes(); got < size || got >= 2*size {
			t.Fatalf("%d queues with one program of %d bytes count as %d", len(queues)-i, size, got)
		}
		q.Close()
	}
	if got := a.Bytes(); got != 0 {
		t.Errorf("%d bytes remain after the last queue has closed", got)
	}
}
