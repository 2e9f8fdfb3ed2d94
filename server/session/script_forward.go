package session

import (
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/scriptcache"
)

// Each node has its own script cache. A client whose server fails loses its connection and then loads its scripts
// again. A client of a follower, however, does not notice a failover, so libraries that use EVALSHA in a transaction,
// or load their scripts only once, would get NOSCRIPT.
//
// A node therefore caches the scripts that it forwards, and records which leader has them. Before it sends an EVALSHA
// to a different leader, it loads the script there. Scripts removed by SCRIPT FLUSH are not resent.
//
// Leaders are identified by an era: a counter (Scripts.Era) that this node increments whenever the leader changes or a
// link to it is lost. With several shards there are several leaders, so each link loads the scripts that it needs.
//
// A follower does not learn of a SCRIPT FLUSH on its leader. Yet a client that has just sent a script's source relies on its hash,
// also if the follower has answered. Each link therefore loads such a script again before it next sends the hash.

// forwardedScripts lists the hashes of the scripts that a forwarded call involves.
type forwardedScripts struct {
	byHash []string // scripts that the call runs by hash
	loaded []string // scripts that the leader has once it has replied
}

// maxLoadedScripts limits how many scripts a session remembers having loaded at the leader. Beyond it, they are loaded
// again.
const maxLoadedScripts = 1000

// record notes the scripts that a forwarded command runs or loads, and mirrors its effect on the local script cache.
func (x *forwardedScripts) record(h *Host, e *Entry, args [][]byte) {
	switch {
	case e.Own == nil && e.Descriptor.BySHA() && len(args) > 1:
		if hash := h.Scripts.HashOf(args[1]); hash != "" {
			x.byHash = append(x.byHash, hash)
		}
	case e.Own == nil && e.Descriptor.HasSource() && len(args) > 1:
		x.addSource(h, args[1], scriptcache.Evaluated)
	case e.Name == "script|load":
		x.addSource(h, args[2], scriptcache.Loaded)
	case e.Name == "script|flush":
		h.Scripts.Flush()
		h.Node.FlushCompiledScripts()
	}
}

// addSource adds a script to the local cache and to x.loaded. It ignores a script that does not compile.
func (x *forwardedScripts) addSource(h *Host, source []byte, origin scriptcache.Origin) {
	if p := script.ProgramOf(source); p.Wrong == "" {
		h.Scripts.Add(p.Hash, p.Source(), origin)
		x.loaded = append(x.loaded, p.Hash)
	}
}

// scriptsToLoad returns the sources that must be sent ahead of c: of each script that c runs by hash, unless the current leader
// already has it or it is not cached locally.
func (u *upstream) scriptsToLoad(c *forwardedCall) (sources []string) {
	for _, hash := range c.scripts.byHash {
		known := u.session.host.Scripts.Peek(hash)
		if known.Source == "" || u.leaderHas(known) {
			continue
		}
		if u.remote.loadedScripts == nil || len(u.remote.loadedScripts) >= maxLoadedScripts {
			u.remote.loadedScripts = map[string]int64{}
		}
		u.remote.loadedScripts[hash] = known.LocalRuns
		sources = append(sources, known.Source)
		c.scripts.loaded = append(c.scripts.loaded, hash)
	}
	return sources
}

// markScriptsLoaded records the scripts that the leader has received with a call that it has run.
func (u *upstream) markScriptsLoaded(c *forwardedCall) {
	if u.remote.namedShard == 0 {
		u.session.host.Scripts.MarkLoaded(c.scripts.loaded, u.remote.era)
	}
}

// leaderHas reports whether the link's leader has received a script since a client last sent its source.
func (u *upstream) leaderHas(known scriptcache.Script) bool {
	if loadedAt, ok := u.remote.loadedScripts[known.Hash]; ok {
		return loadedAt == known.LocalRuns
	}
	return known.LocalRuns == 0 && known.Era >= u.remote.era && u.remote.namedShard == 0
}

// scriptFetchTimeout limits how long a shard that does not answer delays a script that no other one has.
const scriptFetchTimeout = time.Second

var forScript = &waitKind{name: "work", charged: waits.Leader, running: true, poll: func(_ *session, until any, now time.Time) bool { return now.After(until.(time.Time)) }}

// fetchScript asks the leaders of a spread database for a script that this node lacks, because its EVAL has reached only one of
// them. The first that has it ends the wait. It reports whether the request, which names the script by its hash, must be retried.
func (s *session) fetchScript(r *request) bool {
	h, rt := s.host, s.host.Node.Routing.Load()
	if !s.forwards() || rt.IsWhole(s.nextDB()) || r.fetchedScript || h.Scripts.Knows(r.args[1]) {
		return false
	}
	if s.unfinished() > 0 {
		return true
	}
	r.fetchedScript = true
	owners := rt.OwnersOf(keyspace.DatabasesOf(s.nextDB()))
	w, waiting := s.block(forScript, time.Now().Add(scriptFetchTimeout)), len(owners)
	onReply := func(reply []byte) {
		_, source := redcon.ReadNextRESP(reply)
		if source.Type == redcon.Bulk && !w.ended() {
			new(forwardedScripts).addSource(h, source.Data, scriptcache.Evaluated)
		}
		if waiting--; waiting == 0 || source.Type == redcon.Bulk {
			s.loop.transport.Post(w.end)
		}
	}
	for _, o := range owners {
		c := newHiddenCall(r.caller, "SCRIPT", "SHOW", string(r.args[1]))
		c.part, c.generation, c.onReply = &part{PartHeader: partHeader{ForShard: true}}, rt.Generation(), onReply
		s.upstreamTo(o.Shard).enqueue(c)
	}
	return true
}
