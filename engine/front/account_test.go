package front

import "testing"

func TestCountedAccountRevealsAnUnrecordedChange(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	fillClean(t, f, sp, number(0), "stored")
	put(t, f, sp, number(1), []byte("old"))
	w := f.BeginView([]*Space{sp})
	defer w.End()
	put(t, f, sp, number(1), []byte("new"))
	if recorded, counted := f.recordedAccount(), f.countBlocks(); recorded != counted || counted.entries != 2 {
		t.Fatalf("recorded %+v, counted %+v, want 2 entries in both", recorded, counted)
	}
	l := locate(f, sp, number(0))
	f.arena.setMeta(l.ref, withTag(f.arena.meta(l.ref), f.cur))
	if recorded, counted := f.recordedAccount(), f.countBlocks(); counted.dirtyKeys[f.cur] != recorded.dirtyKeys[f.cur]+1 {
		t.Errorf("recorded %+v, counted %+v, want one more dirty key", recorded, counted)
	}
}
