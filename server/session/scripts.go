package session

import (
	"container/list"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/lock"
)

// Scripts are the sources that EVALSHA knows by their hashes: those that this node has been given by EVAL or SCRIPT LOAD. As in Redis they
// are each node's own and end with the process, and clients send a script again where it is not known. The log always has the source.
type Scripts struct {
	Evicted atomic.Int64 // scripts that were dropped because of maxScripts

	era atomic.Int64 // grows whenever the next connection may lead to a leader that has none of them
	mu  struct {
		lock.Leaf
		byHash map[string]*list.Element
		recent list.List // of *knownScript, the one used last first
		bytes  int
	}
}

type knownScript struct {
	hash, source string
	era          int64 // of the leader that has it (scripts_forwarded.go); 0: none is known to
}

const (
	// maxScripts bounds what the scripts take, bytes. Beyond it those go that were not used for longest.
	maxScripts = 64 << 20
	// knownSize is what one takes beside its source: its hash, and its places in the map and in the list.
	knownSize = 384
)

func (k *knownScript) size() int { return knownSize + len(k.source) }

// Load remembers a script.
func (x *Scripts) Load(p *script.Program) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.mu.byHash[p.Hash]; e != nil {
		x.mu.recent.MoveToFront(e)
		return
	}
	if x.mu.byHash == nil {
		x.mu.byHash = map[string]*list.Element{}
	}
	known := &knownScript{hash: p.Hash, source: p.Source()}
	x.mu.byHash[known.hash] = x.mu.recent.PushFront(known)
	x.mu.bytes += known.size()
	for x.mu.bytes > maxScripts && x.mu.recent.Len() > 1 {
		old, _ := x.mu.recent.Remove(x.mu.recent.Back()).(*knownScript)
		delete(x.mu.byHash, old.hash)
		x.mu.bytes -= old.size()
		x.Evicted.Add(1)
	}
}

// Program is the script of a hash, in any case; nil: it is not known.
func (x *Scripts) Program(hash []byte) *script.Program {
	if known := x.find(hash); known != nil {
		return script.KeptProgram(known.hash, known.source)
	}
	return nil
}

// Knows says whether the script of a hash is known.
func (x *Scripts) Knows(hash []byte) bool { return x.find(hash) != nil }

func (x *Scripts) find(hash []byte) *knownScript {
	var lower [40]byte
	if len(hash) != len(lower) {
		return nil
	}
	for i, c := range hash {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.mu.byHash[string(lower[:])]
	if e == nil {
		return nil
	}
	x.mu.recent.MoveToFront(e)
	known, _ := e.Value.(*knownScript)
	return known
}

// Flush forgets all scripts.
func (x *Scripts) Flush() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.byHash = nil
	x.mu.recent.Init()
	x.mu.bytes = 0
}

// Figures is how many there are, and how many bytes they take.
func (x *Scripts) Figures() (count, bytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.mu.recent.Len(), x.mu.bytes
}

// scripted is a command that runs p, a script, as the log has it: with its source in place of the hash, and with what the script has to know
// of this node. p is nil for a function, and for a script that is not known: the engine says so. brief is what briefly returns, or 0.
func (s *session) scripted(ls *loopShard, row *command.Command, args [][]byte, p *script.Program, brief command.ScriptOptions) (*command.Command, [][]byte) {
	if row.Do == nil || len(args) < 3 {
		return row, args
	}
	o := brief | ls.shard.ScriptOptions()
	if s.inCluster() {
		o |= command.InCluster
	}
	row, args = command.LoggedScript(row, args, p, o, s.scriptLimits())
	v := s.host.Config.Load()
	return row, command.WithScriptBudget(args, v.ScriptMaxSteps, v.ScriptMemory())
}

// briefly says whether an entry that a client's hash leads to has the hash, too, since the shard's state keeps the script, or is to have
// it kept. Transactions always have the source: by the time of EXEC it may not be kept any more.
func (s *session) briefly(ls *loopShard, row *command.Command, p *script.Program) command.ScriptOptions {
	switch {
	case !row.BySHA() || p == nil || !command.MayKeep(p):
		return 0
	case ls.shard.Engine.KeepsScript(p.Hash):
		return command.ByHash
	}
	return command.Keeps
}
