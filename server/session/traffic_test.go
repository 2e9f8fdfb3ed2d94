package session

import "testing"

func TestRDBBackupsAreRecognized(t *testing.T) {
	for _, c := range []struct {
		command string
		file    FileWishes
		want    bool
	}{
		{"SYNC", FileWishes{}, true},
		{"SYNC", FileWishes{OpenEnd: true, Alone: true}, true},
		{"PSYNC", FileWishes{OpenEnd: true, Alone: true}, true},
		{"SYNC", FileWishes{OpenEnd: true, Alone: true, Shard: 1}, false},
		{"PSYNC", FileWishes{}, false},
		{"GET", FileWishes{Alone: true}, false},
	} {
		if got := c.file.isBackup(c.command); got != c.want {
			t.Errorf("%s with %+v: isBackup = %t, want %t", c.command, c.file, got, c.want)
		}
	}
}
