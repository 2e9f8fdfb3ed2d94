package waits

import (
	"time"

	"github.com/larder-db/larder/server/internal/work"
)

// Client identifies a connection as the slow log does.
type Client struct{ Addr, Name string }

// Command describes a command without its values.
type Command struct {
	Name   string
	Script string // the hash of its script or the name of its function, or ""
	DB     int
	Key    []byte // the beginning of its first key, or nil
	Client Client
}

// MinLongCommand is the execution time from which a command may be a culprit.
const MinLongCommand = 5 * time.Millisecond

// LongCommand is a command that may have delayed others.
type LongCommand struct {
	Command
	Took      time.Duration
	Ended     time.Duration `json:"-"`
	Alongside time.Duration `json:"-"` // the total time of the other long commands in its batch
	InLog     bool          // it has held its shard, and not only a CPU
}

// Load is an amount of requests.
type Load struct{ Commands, Bytes int64 }

// Add adds another amount.
func (l *Load) Add(other Load) {
	l.Commands += other.Commands
	l.Bytes += other.Bytes
}

// Weight makes loads comparable. A command costs about as much as 256 bytes.
func (l Load) Weight() int64 { return l.Bytes + 256*l.Commands }

// ClientLoad is the load that one client has caused.
type ClientLoad struct {
	Client
	Load
}

// Culprits are the likely causes of a slow response. Each may be zero.
type Culprits struct {
	Command LongCommand
	Busiest ClientLoad
	Share   float64 // of Busiest in the node's load
	Tasks   work.KindSet
}

// Activity describes an event loop since its previous report.
type Activity struct {
	Classes [classes]ClassActivity
	Tasks   work.KindSet // the background work of the whole node

	at time.Duration
}

// ClassActivity describes the requests of one class.
type ClassActivity struct {
	Total   Load
	Busiest ClientLoad
	Remote  time.Duration // the latest Times.Remote above 0, if there was one
}

const (
	maxLongCommands = 64
	maxActivities   = 512
	// activityDelay is how long after an event its Activity may be reported.
	activityDelay = 200 * time.Millisecond
	// loadMemory is how long a load can delay later requests.
	loadMemory = time.Second
	// A client is a culprit from minCulpritWeight and minCulpritShare on.
	minCulpritWeight = 512 << 10
	minCulpritShare  = 0.1
)

// NoteCommand records a command that has taken at least MinLongCommand. Its victims may be recorded before or after it.
func (rec *Recorder) NoteCommand(c LongCommand) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.mu.commands.add(c, maxLongCommands)
	for _, list := range rec.mu.periods {
		for _, p := range list {
			p.suspect(&c)
		}
	}
}

// suspect makes a command the period's culprit if it can cause that wait, and explains more of it than the present one.
func (p *Period) suspect(c *LongCommand) {
	overlap := c.overlap(p.slowest)
	canCause := false
	switch p.Wait {
	case OtherCommand:
		canCause = c.InLog
	case Execution:
		canCause = c.Client == p.Example.Client
	case CPU, DiskRead:
		canCause = c.Client != p.Example.Client
	}
	if !canCause || overlap == 0 {
		return
	}
	p.inLongCommands += overlap + c.Alongside
	if overlap > p.Command.overlap(p.slowest) {
		p.Command = *c
	}
}

func (c *LongCommand) overlap(s span) time.Duration {
	return s.overlap(span{c.Ended - c.Took, c.Ended})
}

// NoteActivity records the report that each event loop makes about ten times per second.
func (rec *Recorder) NoteActivity(a Activity, now time.Duration) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if a != (Activity{}) {
		a.at = now
		rec.mu.activity.add(a, maxActivities)
		for c := range a.Classes {
			rec.mu.trips[c].sample(a.Classes[c].Remote, now)
		}
	}
	rec.explainLocked(now)
}

// explainLocked finds the clients and tasks of the periods that are not settled.
func (rec *Recorder) explainLocked(now time.Duration) {
	for _, list := range rec.mu.periods {
		for _, p := range list {
			if !p.settled {
				p.explain(rec.mu.activity.items)
				p.settled = now > p.slowest.to+activityDelay
			}
		}
	}
}

// explain finds the busiest client and the background tasks around the period's slowest response.
func (p *Period) explain(activity []Activity) {
	relevant := []Class{Write}
	switch p.Wait {
	case ClientOutput, Execution: // the example's own client is the cause
		return
	case CPU, DiskRead:
		relevant = []Class{Read, Write}
	}
	var total Load
	var busiest ClientLoad
	loads := map[Client]Load{}
	for i := range activity {
		a := &activity[i]
		if a.at < p.slowest.from-loadMemory || a.at > p.slowest.to+activityDelay {
			continue
		}
		if a.at >= p.slowest.from {
			p.Tasks |= a.Tasks
		}
		for _, class := range relevant {
			total.Add(a.Classes[class].Total)
			sum := a.Classes[class].Busiest
			sum.Add(loads[sum.Client])
			loads[sum.Client] = sum.Load
			if sum.Weight() > busiest.Weight() {
				busiest = sum
			}
		}
	}
	share := float64(busiest.Weight()) / float64(max(total.Weight(), 1))
	if busiest.Weight() >= minCulpritWeight && share >= minCulpritShare {
		p.Busiest, p.Share = busiest, share
	}
}
