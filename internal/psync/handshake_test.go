package psync

import (
	"io"
	"testing"
)

// TestNamesItsVersion: a Valkey sends hashes whose fields have deadlines only to a replica that names a version. Others refuse to hear of one,
// which ends nothing.
func TestNamesItsVersion(t *testing.T) {
	for _, answer := range []string{"+OK\r\n", "-ERR Unrecognized REPLCONF option: version\r\n"} {
		o := source(t, func(p *peer) {
			for _, c := range [][2]string{{"PING", "+PONG\r\n"}, {"REPLCONF version " + valkeyVersion, answer}, {"REPLCONF capa eof capa psync2", "+OK\r\n"}} {
				if got := p.command(); got != c[0] {
					t.Errorf("got %q, not %q", got, c[0])
				}
				p.say(c[1])
			}
			p.want("PSYNC ? -1")
			p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfile")
			p.untilClosed()
		})
		l, err := Follow(t.Context(), o)
		if err != nil {
			t.Fatalf("after %q: %v", answer, err)
		}
		if got, err := io.ReadAll(l.File().Reader()); err != nil || string(got) != "file" {
			t.Errorf("the file is %q, %v", got, err)
		}
		l.Close()
	}
}

// TestScratchFolder: a container's image may have the program alone, and no folder for temporary files.
func TestScratchFolder(t *testing.T) {
	there := t.TempDir()
	for folder, want := range map[string]string{there: there, there + "/none": "."} {
		t.Setenv("TMPDIR", folder)
		if got := ScratchFolder(); got != want {
			t.Errorf("with %s: %s", folder, got)
		}
	}
}
