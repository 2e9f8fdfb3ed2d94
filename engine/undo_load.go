package engine

import "bytes"

// A redo begins with an empty front, and holds the lock for one log entry throughout, so Apply's preparation does not run. It therefore
// collects entries, loads their cold data together, and then applies them.

// redoWindow holds consecutive entries of a redo. Its limits are those of WarmTogether.
type redoWindow struct {
	engine  *Engine
	entries []redoEntry
	bytes   int // of entries

	commands []byte // encoded; their data has not been loaded yet
	count    int    // of commands
	stamp    int64  // of the last entry that has contributed to commands
}

type redoEntry struct {
	index, term uint64
	data        []byte
}

// add appends an entry of a History, and applies the window once it is full.
func (w *redoWindow) add(index, term uint64, entry []byte) error {
	w.collect(entry)
	w.bytes += len(entry)
	if w.count < maxCommandsTogether && w.bytes < maxBytesTogether {
		w.entries = append(w.entries, redoEntry{index, term, bytes.Clone(entry)})
		return nil
	}
	w.entries = append(w.entries, redoEntry{index, term, entry})
	return w.apply()
}

// collect adds the commands of an entry to those of the next load. It skips a malformed entry, which reapply reports.
func (w *redoWindow) collect(entry []byte) {
	h, rest, err := DecodeHeader(entry)
	if err != nil {
		return
	}
	if h.followed {
		wrapper, _ := decodeFollowEntry(rest)
		for _, x := range wrapper.entries {
			w.collect(x.Data)
		}
		return
	}
	_ = eachCommand(rest, &w.engine.warmer.args, func(queuedCommand) error { w.count++; return nil }) // never fails
	if len(w.commands) == 0 && len(rest) >= maxBytesTogether {
		w.commands = rest[:len(rest):len(rest)] // a large entry is not copied, because it fills the window
	} else {
		w.commands = append(w.commands, rest...)
	}
	w.stamp = w.engine.stampOf(h)
}

// load loads the cold keys and nodes of the collected commands. It ignores errors, which a command meets again if it needs the data.
func (w *redoWindow) load() {
	e := w.engine
	e.warmer.trials.SetInEntry(true)
	defer e.warmer.trials.SetInEntry(false)
	e.coldScripts.trials.SetInEntry(true)
	defer e.coldScripts.trials.SetInEntry(false)

	e.keys.LoadDuringRedo(func() {
		e.needs.ofEntry(w.commands, e.keys, false, e.keys.DefersLookups())
		if e.keys.Fetch(e.needs.values) == nil && e.keys.FetchHeads(e.needs.heads) == nil {
			_ = e.runTrials(w.stamp, w.commands, nil)
		}
	})
	w.commands, w.count = nil, 0
}

// apply loads the data of the window's entries, applies them, and empties the window.
func (w *redoWindow) apply() error {
	w.load()
	for _, x := range w.entries {
		if err := w.engine.reapply(x.index, x.term, x.data); err != nil {
			return err
		}
	}
	w.entries, w.bytes = nil, 0
	return nil
}
