package node

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// A shard's only voter keeps its engine.ReplayHints in a file of the shard's directory. The file is overwritten in place, and never
// synced. If it is missing, damaged or behind the log, a restart only takes longer.

const (
	replayHintsName = "replay-hints"
	// replayHintsInterval is the least time between two writes. A restart applies the entries of that time before it serves clients.
	replayHintsInterval = 10 * time.Millisecond
	// replayHintsPause replaces it after an error, and while the shard has other voters.
	replayHintsPause = time.Second
)

// replayHintsPath returns the path of a shard's hints, or "" if it keeps none.
func (n *Node) replayHintsPath(o *ShardOptions) string {
	if o.isMeta {
		return ""
	}
	return filepath.Join(n.config.Load().Dir, o.dirName, replayHintsName)
}

// loadReplayHints passes the hints of the previous process to the engine, if they are about the log that the shard has now.
func (sh *Shard) loadReplayHints(path string) {
	if path == "" {
		return
	}
	if err := sh.readReplayHints(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		sh.Node.log.Debug("the log is replayed without hints", "shard", sh.ID, "error", err)
	}
}

func (sh *Shard) readReplayHints(path string) error {
	f, err := sh.Node.files().Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	encoded, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	hints, err := sh.Engine.DecodeReplayHints(encoded)
	if err != nil {
		return err
	}
	index, term := hints.LastEntry()
	if durable, _, _, _, _ := sh.Engine.Durable(); index <= durable {
		return nil
	}
	var last raft.Log
	if err := sh.raftLog.GetHead(index, &last); err != nil {
		return err
	}
	if last.Term != term {
		return errors.New("the log has lost their entries")
	}
	sh.Engine.UseReplayHints(hints)
	return nil
}

// saveReplayHints writes the hints whenever they are due, until the shard closes.
func (sh *Shard) saveReplayHints(path string) {
	var encoded []byte
	for {
		select {
		case <-sh.Ctx.Done():
			return
		case <-sh.replayHintsDue:
		}
		encoded = sh.Engine.AppendReplayHints(encoded[:0])
		delay := replayHintsInterval
		if !sh.Group.IsSoleVoter() {
			delay = replayHintsPause
		} else if err := overwriteFile(sh.Node.files(), path, encoded); err != nil {
			sh.Node.log.Debug("cannot save the hints for a replay", "shard", sh.ID, "error", err)
			delay = replayHintsPause
		}
		select {
		case <-sh.Ctx.Done():
			return
		case <-time.After(delay):
		}
	}
}

// overwriteFile writes the start of a file. It does not truncate the file, after which some file systems flush it.
func overwriteFile(files vfs.FS, path string, b []byte) error {
	f, err := files.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	return errors.Join(err, f.Close())
}
