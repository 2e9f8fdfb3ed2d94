package node

import "encoding/binary"

// A replica reports each script that a limit has stopped after a write once. It keeps the log index of the last one in raft.db, as a
// uvarint. Ignoring all replayed entries would not do: a node that is restarted during an endless script first stops it in the replay.

var keyUnfinishedScript = []byte("UnfinishedScript")

// restoreUnfinishedScripts is called before the replay. An unreadable record counts as empty, and scrubbing reports it.
func (sh *Shard) restoreUnfinishedScripts(lastIndex uint64) {
	b, _ := sh.Node.data.stable.Group(sh.ID).Get(keyUnfinishedScript)
	index, _ := binary.Uvarint(b)
	sh.Engine.Keys().LongScripts().ReportedUpTo.Store(min(index, lastIndex)) // the log may have lost its end
}

// saveUnfinishedScripts is called between entries.
func (sh *Shard) saveUnfinishedScripts() {
	scripts := sh.Engine.Keys().LongScripts()
	index := scripts.UnfinishedAt.Load()
	if index <= scripts.ReportedUpTo.Load() {
		return
	}
	scripts.ReportedUpTo.Store(index)
	if err := sh.Node.data.stable.Group(sh.ID).Set(keyUnfinishedScript, binary.AppendUvarint(nil, index)); err != nil {
		sh.Node.log.Warn("cannot record an unfinished script, so a restart may report it again", "shard", sh.ID, "error", err)
	}
}
