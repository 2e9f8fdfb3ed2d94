package node

import (
	"cmp"
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/reply"
)

// ErrShardGone reports that a request had no effect, because the local replica is closing or has met damage. Another shard or
// node serves its keys now.
var ErrShardGone = errors.New("the shard is closing")

// WhileOpen keeps the shard open while it calls read, which may wait for the disk. It returns read's error, or ErrShardGone.
func (sh *Shard) WhileOpen(read func() error) error {
	if !sh.Use() {
		return ErrShardGone
	}
	defer sh.Unuse()
	if err := read(); !sh.FailsOver(err) {
		return err
	}
	return ErrShardGone
}

// Read calls engine.Engine.Read while the shard is open. It supplies the seed, and the current time unless o has one.
func (sh *Shard) Read(c engine.Call, o engine.ReadOptions, w reply.Writer) (outcome engine.Outcome, err error) {
	err = sh.WhileOpen(func() error {
		o.Now, o.Seed = cmp.Or(o.Now, sh.Group.ReadClock()), sh.Node.Random()
		outcome, err = sh.Engine.Read(c, o, w)
		return err
	})
	return outcome, err
}

// ReadSince is Read for a request that was admitted when Keyspace.Anew returned resets. If the replica has returned to an earlier
// state since then, as a former leader does to undo a long script, the result is ErrShardGone. The request needs a new admission.
func (sh *Shard) ReadSince(resets uint64, c engine.Call, o engine.ReadOptions, w reply.Writer) (engine.Outcome, error) {
	outcome, err := sh.Read(c, o, w)
	if sh.Engine.Keys().Anew() != resets {
		err = ErrShardGone
	}
	return outcome, err
}
