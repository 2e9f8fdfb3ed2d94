package session

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/hotkeys"
	"github.com/larder-db/larder/server/internal/observe/stats"
)

// ConfigureHotKeys applies the hotkeys directives.
func (h *Host) ConfigureHotKeys(v *config.Values) {
	h.HotKeys.Configure(v.HotkeysTopK, float64(v.HotkeysSamplingPercentage)/100, v.HotkeysWindow)
}

// countKeys adds the keys of a completed command to the hot key counters selected by counts. reply is the size of the
// reply in bytes.
func (l *Loop) countKeys(counts uint32, db int, e *Entry, args [][]byte, took time.Duration, reply int) {
	if e.Descriptor.Has(command.InspectsKey) {
		counts &^= hotkeys.Used
	}
	l.keyIndexes.Invalidate()
	places, whole := l.keyIndexes.Lookup(e.Descriptor, args)
	if !whole {
		return
	}
	l.hotKeys.Add(counts, db, args, places, hotkeys.Cost{Time: took, Bytes: uint64(stats.EncodedSize(args)) + uint64(reply)})
}

// HotKeysWindow returns the loop's last window of key counts. It must run on the loop.
func (l *Loop) HotKeysWindow() hotkeys.Window { return l.hotKeys.LastWindow() }

// ResetHotKeys clears the loop's key counts. It must run on the loop.
func (l *Loop) ResetHotKeys() { l.hotKeys.Reset() }

// HotKeysShare returns the loop's counts for a HOTKEYS session. It must run on the loop.
func (l *Loop) HotKeysShare(s *hotkeys.Session) hotkeys.Share { return l.hotKeys.Share(s) }
