package keyspace

import (
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Both kinds of pass over the front compute the average deadline, and Survey counts the expired keys.
func TestAverageDeadline(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const n = 5000
	h.set("forever", "v", 0)
	for i := range n {
		h.set(strconv.Itoa(i), "v", h.now+1000*int64(i+1))
	}
	mean := h.now + 1000*(n+1)/2
	for name, pass := range map[string]func(){
		"Due":    func() { h.dueKeys() },
		"Survey": func() { h.Survey(h.now, 1000) },
	} {
		for range 50 { // several complete passes, and part of another
			pass()
		}
		s := h.Stats()
		if s.Due[0] < mean-1 || s.Due[0] > mean+1 || s.Due[1] != 0 || s.Stale != 0 || s.Looked != n {
			t.Errorf("%s: the average is %d, want %d; %d stale keys of %d", name, s.Due[0], mean, s.Stale, s.Looked)
		}
	}
	h.now += 1000*n/2 + 1
	for range 50 {
		h.Survey(h.now, 1000)
	}
	if s := h.Stats(); s.Stale != n/2 || s.Looked != n || s.Due[0] < h.now {
		t.Errorf("%d of %d keys are stale and the average deadline is %d at %d, want half stale and a future average", s.Stale, s.Looked, s.Due[0], h.now)
	}
}

// Saving reports a checkpoint's progress, and the memory for old versions of keys that are overwritten during it.
func TestSavingReportsCheckpointProgress(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const n = 8 * walkStep
	for i := range n {
		h.set(strconv.Itoa(i), "old", 0)
	}
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	before, peak := int64(-1), int64(0)
	c.Pace = func() {
		if m, _ := h.store.Meta(); m.Index != 0 {
			return
		}
		s := h.Saving()
		if !s.Running || s.Total != n || s.Done < before || s.Done > n {
			t.Errorf("Saving() = %+v, want a running checkpoint with at least %d done", s, before)
		}
		if before < 0 {
			for i := range n {
				h.set(strconv.Itoa(i), "new", 0)
			}
		}
		before, peak = s.Done, max(peak, s.Aside)
	}
	if err := c.Commit(1, 1, nil, 0); err != nil {
		t.Fatal(err)
	}
	if s := h.Saving(); s.Running || s.Done != n || s.Aside != 0 || s.Most != peak || peak == 0 {
		t.Errorf("Saving() = %+v after the checkpoint, want it finished with a nonzero peak of %d bytes", s, peak)
	}
}

// Keys with one hash tag fill large segments, which a survey must read less often.
func TestSurveyIsPacedByEntries(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	const n, steps = 5000, 40
	for i := range n {
		h.set("{tag}"+strconv.Itoa(i), "v", h.now+1000)
	}
	for range steps {
		h.Survey(h.now, surveyStep)
	}
	if got := h.Stats().Looked; got < steps*surveyEntries/2 || got >= n {
		t.Errorf("%d steps have read %d of %d keys, want about %d", steps, got, n, steps*surveyEntries)
	}
}
