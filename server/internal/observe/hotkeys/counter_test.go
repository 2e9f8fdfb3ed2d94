package hotkeys

import (
	"fmt"
	"testing"
	"time"
)

// countSecond counts one second of commands with the default settings. One in five reads the key "hot", and the others read
// keys that do not recur.
func countSecond(commands int) Window {
	var settings Settings
	settings.Configure(16, 0.01, time.Second)
	now := time.Unix(1e9, 0)
	c := NewCounter(&settings, func() time.Time { return now })
	c.Turn()
	for i := range commands {
		if modes := c.Wants(); modes != 0 {
			key := "hot"
			if i%5 != 0 {
				key = fmt.Sprint(i)
			}
			c.Add(modes, 0, [][]byte{[]byte(key)}, []int{0}, Cost{})
		}
	}
	now = now.Add(time.Second)
	return c.LastWindow()
}

func TestLightTrafficIsCountedExactly(t *testing.T) {
	list := Hottest(16, []Window{countSecond(1000)})
	if list[0] != (Count{Key: "hot", Least: 200_000}) || list[1].Least != 1000 {
		t.Errorf("got %v, want hot with 200 per second, and the others with 1", list)
	}
}

func TestHeavyTrafficListsOnlyReliableCounts(t *testing.T) {
	const commands, want = 1_000_000, 200_000_000
	w := countSecond(commands)
	if w.Samples > commands/40 {
		t.Errorf("%d of %d commands were sampled", w.Samples, commands)
	}
	// The margin is ten standard deviations.
	if list := Hottest(16, []Window{w}); len(list) != 1 || list[0].Least < want*8/10 || list[0].Least > want*12/10 {
		t.Errorf("got %v, want only hot, with about %d", list, want)
	}
}
