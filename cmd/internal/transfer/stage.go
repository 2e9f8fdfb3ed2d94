package transfer

import (
	"errors"
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
)

// errBadStage means that the stored stage was not written by this release.
var errBadStage = psync.ErrStage

// parseStage decodes a stored stage. It returns errBadStage if the stage's databases are invalid.
func parseStage(text string) (*psync.Stage, error) {
	s, err := psync.ParseStage(text)
	if err != nil {
		return nil, err
	}
	if _, err := ParseDatabaseMap(s.Databases); err != nil || s.DB > maxSourceDatabase {
		return nil, errBadStage
	}
	return s, nil
}

// stageLocation is where an import stores its stages. The zero value is that of an import into the whole server.
type stageLocation struct {
	claimed bool // the stages are the claims of db
	db      int  // the database to select
}

// name returns the name under which the stage of a slot is stored. A standalone target uses that of slot 0.
func (at stageLocation) name(slot uint16) []byte {
	if at.claimed {
		return []byte(keyspace.ClaimName(slot))
	}
	return []byte(keyspace.ProgressName(slot))
}

// stage returns the stage stored for a slot, or nil.
func (c *conn) stage(at stageLocation, slot uint16) (*psync.Stage, error) {
	if err := c.selectDB(at.db); err != nil {
		return nil, err
	}
	return parseStageReply(c.call([]byte("IMPORT.GET"), at.name(slot)))
}

// parseStageReply parses a reply to IMPORT.GET. It passes on a non-nil err, and returns nil for a null reply.
func parseStageReply(r reply, err error) (*psync.Stage, error) {
	if err != nil || r.null {
		return nil, err
	}
	if _, isMember := parseMemberClaim(string(r.text)); isMember { // no importer takes this for its own stage
		return &psync.Stage{Source: string(r.text)}, nil
	}
	return parseStage(string(r.text))
}

// stage returns the stage of slot 0, or nil if no import is in progress.
func (t *Target) stage() (*psync.Stage, error) { return t.slotStage(0) }

// slotStage returns the stage stored for a slot, or nil.
func (t *Target) slotStage(slot uint16) (*psync.Stage, error) {
	return t.readStage(t.dialer.location, slot)
}

// readStage is slotStage for any import.
func (t *Target) readStage(at stageLocation, slot uint16) (s *psync.Stage, err error) {
	err = t.withControlConn(t.nodeAt(t.addressOf(slot)), at.db, func(c *conn) error {
		s, err = c.stage(at, slot)
		return err
	})
	var refused ServerError
	if errors.As(err, &refused) && strings.Contains(string(refused), "unknown command") {
		err = fmt.Errorf("%s cannot store an import's progress; it must run the same Larder release as this program: %w", t.seed, refused)
	}
	return s, err
}

// storeStage stores the encoded stage of a slot. An empty text deletes the stage.
func (t *Target) storeStage(slot uint16, text string) error {
	at := t.dialer.location
	_, _, err := t.Ask(at.db, true, []byte("IMPORT.SET"), at.name(slot), []byte(text))
	return err
}

// storeSlotStages stores a stage for every slot of a cluster except slot 0, which the caller must store last because an
// import resumes from it. It does nothing for a standalone target. The connections must be in importer mode, except
// when the stages are deleted at the end of an import.
func (t *Target) storeSlotStages(text func(slot uint16) string) error {
	if !t.isCluster() {
		return nil
	}
	return t.storeInOtherSlots(stageLocation{}, text)
}

// storeInOtherSlots stores a text for every slot except slot 0.
func (t *Target) storeInOtherSlots(at stageLocation, text func(slot uint16) string) error {
	t.onReply = func(key []byte, _ reply, refused ServerError, _ bool) {
		if refused != "" {
			t.fail(fmt.Errorf("%s: %w", key, refused))
		}
	}
	for slot := 1; slot < keyspace.SlotCount; slot++ {
		if err := t.Send(at.db, []byte("IMPORT.SET"), at.name(uint16(slot)), []byte(text(uint16(slot)))); err != nil {
			return err
		}
	}
	return t.Settle()
}

// slotOffsets returns the replication offset in the stage of each slot of a cluster.
func (t *Target) slotOffsets() ([]uint64, error) {
	offsets := make([]uint64, keyspace.SlotCount)
	t.onReply = func(key []byte, r reply, refused ServerError, _ bool) {
		var err error
		if refused != "" {
			err = refused
		}
		s, err := parseStageReply(r, err)
		if err == nil && (s == nil || s.Copies()) {
			err = errImportLost
		}
		if err != nil {
			t.fail(fmt.Errorf("%s: %w", key, err))
			return
		}
		offsets[keyspace.Slot(key)] = s.Offset // needs no lock: each slot gets one reply
	}
	for slot := range offsets {
		if err := t.Send(0, []byte("IMPORT.GET"), []byte(keyspace.ProgressName(uint16(slot)))); err != nil {
			return nil, err
		}
	}
	return offsets, t.Settle()
}

// endImport deletes the stages, so that clients can write and keys expire again.
func (f *follower) endImport() error {
	if f.claims != nil {
		return f.claims.release(f.masters)
	}
	if err := f.target.setImportMode(false); err != nil {
		return err
	}
	if !f.target.isCluster() {
		for _, m := range f.masters[1:] {
			if err := f.target.storeStage(m.home, ""); err != nil {
				return err
			}
		}
	}
	return f.target.deleteStages()
}

// deleteStages deletes the stages of all slots of a cluster, or the stage of slot 0 of a standalone target. With
// import-mode off, the target would soon delete them itself.
func (t *Target) deleteStages() error {
	if err := t.storeSlotStages(func(uint16) string { return "" }); err != nil {
		return err
	}
	return t.storeStage(0, "")
}

// GiveUp abandons an import into the whole server at address, even if its importer is still running. Keys expire again
// afterwards.
func GiveUp(d *Dialer, address string) error {
	t, err := Connect(d, address)
	if err != nil {
		return err
	}
	defer t.Close()
	if err := t.setImportMode(false); err != nil {
		return err
	}
	return t.deleteStages()
}
