package session

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/traffic"
)

// During the check before a move or a spread of databases, sessions classify their requests. The client's node examines the
// arguments. The keys that a script uses are known only while it runs, so the node that runs it examines its calls.

// keySpan records whether some keys share a slot.
type keySpan struct {
	slot         uint16
	any, several bool
}

func (k *keySpan) add(key []byte) {
	slot := keyspace.Slot(key)
	if !k.any {
		k.slot, k.any = slot, true
	}
	k.several = k.several || slot != k.slot
}

// addKeysOf adds the keys of a command, whose arity is valid.
func (k *keySpan) addKeysOf(e *Entry, args [][]byte) {
	if e.Own != nil {
		if e.Own.KeysOf != nil {
			for _, key := range e.Own.KeysOf(args) {
				k.add(key)
			}
		}
		return
	}
	positions, _ := e.Row.KeyPositions(args, nil) // a command with invalid arguments fails in any case
	for _, i := range positions {
		k.add(args[i])
	}
}

// trafficKeys describes the keys of the client's WATCH commands during a watch of the traffic.
type trafficKeys struct {
	during *traffic.Watch
	db     int
	keys   keySpan
}

// trafficProbe counts the dependencies of one request, each once. The goroutine that runs the request uses it.
type trafficProbe struct {
	watch     *traffic.Watch
	db        int
	user      string
	command   string
	declared  keySpan
	databases cluster.DatabaseSet // those of the declared commands
	counted   []cluster.TrafficClass
}

// observeTraffic classifies an admitted request. Queued commands are classified with their EXEC.
func (s *session) observeTraffic(w *traffic.Watch, r *request) {
	e := r.entry
	if r.observed || s.multi != nil && !r.isExec() && e.Row.Name != "DISCARD" {
		return
	}
	r.observed = true
	p := &trafficProbe{watch: w, db: s.db, user: s.userName(), command: commandLabel(e), databases: keyspace.DatabasesOf(s.db)}
	switch watched := s.trafficKeys; {
	case r.isExec() && s.multi != nil && !s.multi.failed:
		p.examineTransaction(s)
		if s.trafficKeys = nil; s.multi.flags&command.RunsScript != 0 {
			r.probe = p
		}
	case r.isExec() || e.Row.Name == "DISCARD" || e.Row.Name == "UNWATCH" || e.Row.Name == "RESET":
		s.trafficKeys = nil
	case e.Row.Name == watchName:
		if watched == nil || watched.during != w {
			s.trafficKeys = &trafficKeys{during: w, db: s.db}
		}
		s.trafficKeys.keys.addKeysOf(e, r.args)
		fallthrough
	default:
		p.declared.addKeysOf(e, r.args)
		if s.origin == nil {
			p.examineCommand(e, r.args)
		}
		if e.Row.Flags&command.RunsScript != 0 {
			r.probe = p
		}
	}
	if s.origin == nil && (e.AtLeader() || r.isExec()) {
		w.CountRequest(s.db)
	}
}

// commandLabel returns a command's name as operators write it.
func commandLabel(e *Entry) string { return strings.ToUpper(strings.ReplaceAll(e.Name, "|", " ")) }

// count counts a dependency of the request, unless it has done so before.
func (p *trafficProbe) count(d cluster.Dependency, command string, db, otherDB int) {
	c := cluster.TrafficClass{Dependency: d, DB: db, OtherDB: otherDB, Command: command, User: p.user}
	if !slices.Contains(p.counted, c) {
		p.counted = append(p.counted, c)
		p.watch.Count(c)
	}
}

// examineCommand counts the dependencies of a command outside transactions and scripts.
func (p *trafficProbe) examineCommand(e *Entry, args [][]byte) {
	switch {
	case !p.declared.several:
	case e.splitRule != nil && e.splitRule.reach == byKeys:
		p.count(cluster.SplitCommand, p.command, p.db, 0)
	default:
		p.count(cluster.CrossSlotCommand, p.command, p.db, 0)
	}
	p.examineArguments(e, p.db, args, p.command)
}

// examineArguments counts the other databases and the key patterns that a command names.
func (p *trafficProbe) examineArguments(e *Entry, db int, args [][]byte, label string) {
	switch {
	case e.Own != nil:
	case e.namesDatabases:
		uses := e.Row.DatabaseAccess(args, db, keyspace.Databases, nil)
		for _, use := range uses {
			if use.DB != uses[0].DB {
				p.count(cluster.CrossDatabase, label, uses[0].DB, use.DB)
			}
		}
	case command.DeniedInCluster(e.Row, args) != "":
		p.count(cluster.KeyPatterns, label, db, 0)
	}
}

// examineNested counts the dependencies of a command inside a transaction or script, apart from the slots of its keys.
func (p *trafficProbe) examineNested(e *Entry, db int, args [][]byte) {
	if (e.splitRule == nil || e.splitRule.reach == byKeys) && !e.differsInCluster {
		return
	}
	label := commandLabel(e) + " in " + p.command
	p.examineArguments(e, db, args, label)
	switch {
	case e.Row.StaysInDatabase():
		p.count(cluster.NestedWholeCommand, label, db, 0)
	case e.splitRule != nil && e.splitRule.reach >= toAllShards:
		p.count(cluster.NestedGlobalCommand, label, 0, 0)
	}
}

// examineTransaction records the keys and databases of the session's transaction, and on the client's node counts its dependencies.
func (p *trafficProbe) examineTransaction(s *session) {
	direct, simple, selected := s.origin == nil, true, s.db
	p.databases = cluster.DatabaseSet{}
	use := func(db int) {
		if p.databases.IsZero() {
			p.db = db
		}
		if p.databases = p.databases.Union(keyspace.DatabasesOf(db)); direct && db != p.db {
			p.count(cluster.CrossDatabase, "SELECT in "+p.command, p.db, db)
		}
	}
	if w := s.trafficKeys; w != nil && w.during == p.watch {
		p.declared, simple = w.keys, false
		use(w.db)
	}
	for _, q := range s.multi.queue {
		switch e := q.entry; {
		case e.Row.Has(command.SelectsDatabase):
			if n, errText := s.parseDBIndex(q.args[1]); errText == "" {
				selected = n
			}
		case e.databases == firstDatabase:
			use(keyspace.IndexedDB)
		case e.Own == nil:
			use(selected)
			if p.declared.addKeysOf(e, q.args); direct {
				p.examineNested(e, selected, q.args)
			}
		}
		simple = simple && q.entry.splitsInExec
	}
	switch {
	case !direct || !p.declared.several:
	case simple:
		p.count(cluster.SimpleTransaction, p.command, p.db, 0)
	default:
		p.count(cluster.CrossSlotExec, p.command, p.db, 0)
	}
}

// examineScriptCall counts the dependencies of a command that a script has run in a database.
func (p *trafficProbe) examineScriptCall(e *Entry, db int, args [][]byte) {
	if e.Own != nil {
		return
	}
	if !p.databases.Has(db) {
		p.count(cluster.CrossDatabase, "SELECT in "+p.command, p.db, db)
		return
	}
	p.examineNested(e, db, args)
	keys := p.declared
	if keys.addKeysOf(e, args); keys.any && !p.declared.several && (keys.several || !p.declared.any) {
		p.count(cluster.UndeclaredKeys, p.command, db, 0)
	}
}

// Traffic answers a request for the node's counts, and adds its Redis replicas. It must not be called on a loop.
func (d nodeSessions) Traffic(q cluster.TrafficRequest) cluster.NodeTraffic {
	h := d[0].host
	t := h.traffic.Answer(q)
	replicas := Ask(h, func(l *Loop) (list []cluster.TrafficCount) {
		for _, s := range l.sessions {
			if s.replicaGone != nil {
				list = append(list, cluster.TrafficCount{TrafficClass: cluster.TrafficClass{Dependency: cluster.RedisReplica, Command: "PSYNC", User: s.userName()}, Count: 1})
			}
		}
		return list
	})
	t.Counts = append(t.Counts, slices.Concat(replicas...)...)
	return t
}
