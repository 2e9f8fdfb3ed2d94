package transfer

import (
	"errors"
	"fmt"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/psync"
)

// Stage is the progress record of an import, which is stored on the target.
type Stage = psync.Stage

// errBadStage means that the stored stage was not written by this release.
var errBadStage = psync.ErrStage

// parseStage decodes a stored stage. It returns errBadStage if the stage's database is out of range.
func parseStage(text string) (*Stage, error) {
	s, err := psync.ParseStage(text)
	if err == nil && s.DB >= keyspace.Databases {
		return nil, errBadStage
	}
	return s, err
}

// stageKey returns the name under which the stage of slot 0 is stored. A standalone target uses the same name.
func stageKey() string { return keyspace.ProgressName(0) }

// stage returns the stage of slot 0, or nil if no import is in progress.
func (c *conn) stage() (*Stage, error) { return c.slotStage(0) }

// slotStage returns the stage stored for a slot, or nil.
func (c *conn) slotStage(slot uint16) (*Stage, error) {
	return parseStageReply(c.callStrings("IMPORT.GET", keyspace.ProgressName(slot)))
}

// parseStageReply parses a reply to IMPORT.GET. It passes on a non-nil err, and returns nil for a null reply.
func parseStageReply(r reply, err error) (*Stage, error) {
	if err != nil || r.null {
		return nil, err
	}
	return parseStage(string(r.text))
}

// Underway returns the stage of the import into the server at address, or nil if none is in progress. The importer may
// be another process, or may have died.
func Underway(d *Dialer, address string) (*Stage, error) {
	t, err := Connect(d, address)
	if t == nil {
		return nil, err
	}
	defer t.Close()
	return t.stage()
}

// stage returns the stage of slot 0, or nil if no import is in progress.
func (t *Target) stage() (*Stage, error) { return t.slotStage(0) }

// slotStage returns the stage stored for a slot, or nil.
func (t *Target) slotStage(slot uint16) (s *Stage, err error) {
	err = t.withControlConn(t.nodeAt(t.addressOf(slot)), 0, func(c *conn) error {
		s, err = c.slotStage(slot)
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
	_, _, err := t.Ask(0, true, []byte("IMPORT.SET"), []byte(keyspace.ProgressName(slot)), []byte(text))
	return err
}

// storeSlotStages stores a stage for every slot of a cluster except slot 0, which the caller must store last because an
// import resumes from it. It does nothing for a standalone target. The connections must be in importer mode, except
// when the stages are deleted at the end of an import.
func (t *Target) storeSlotStages(text func(slot uint16) string) error {
	if !t.isCluster() {
		return nil
	}
	t.onReply = func(key []byte, _ reply, refused ServerError, _ bool) {
		if refused != "" {
			t.fail(fmt.Errorf("%s: %w", key, refused))
		}
	}
	for slot := 1; slot < keyspace.SlotCount; slot++ {
		if err := t.Send(0, []byte("IMPORT.SET"), []byte(keyspace.ProgressName(uint16(slot))), []byte(text(uint16(slot)))); err != nil {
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

// endImport disables import-mode, so that keys expire again, and deletes the stages.
func (f *follower) endImport() error {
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

// GiveUp abandons the import into the server at address, even if its importer is still running. Keys expire again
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
