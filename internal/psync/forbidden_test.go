package psync

import (
	"errors"
	"io"
	"testing"
)

// TestForbidden: what services say to PSYNC is told apart from what passes, and from what the user can mend.
func TestForbidden(t *testing.T) {
	for reply, forbidden := range map[string]bool{
		"-ERR unknown command 'PSYNC', with args beginning with: '?' '-1' \r\n":         true,
		"-ERR unknown command `PSYNC`, with args beginning with: `?`, `-1`, \r\n":       true,
		"-ERR Command is not available: 'PSYNC'. See the documentation for details\r\n": true,
		"-ERR Command disallowed\r\n":                                         true,
		"-ERR Unsupported command: psync ? -1\r\n":                            true,
		"-ERR command psync not support for normal user\r\n":                  true,
		"-NOPERM this user has no permissions to run the 'psync' command\r\n": true,
		"$1000\r\n": true,
		"-NOMASTERLINK Can't SYNC while not connected with my master\r\n":                       false,
		"-LOADING Redis is loading the dataset in memory\r\n":                                   false,
		"-ERR Larder does not replicate as Redis does\r\n":                                      false,
		"-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n": false,
	} {
		o := source(t, func(p *peer) {
			p.want("PSYNC ? -1")
			p.say(reply)
		})
		if l, err := Follow(t.Context(), o); err == nil {
			l.Close()
			t.Errorf("%q is taken", reply)
		} else if errors.Is(err, ErrForbidden) != forbidden {
			t.Errorf("%q: %v", reply, err)
		}
	}
}

// TestRenamedPsync: a source that has another name for PSYNC is followed by that, and after a lost connection too.
func TestRenamedPsync(t *testing.T) {
	o := source(t, func(p *peer) {
		p.want("xhma21psync ? -1")
		p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfilefirst ")
		p.want("REPLCONF ACK 0")
	}, func(p *peer) {
		p.want("xhma21psync " + history + " 7")
		p.say("+CONTINUE\r\nlast")
		p.untilClosed()
	})
	o.Command = "xhma21psync"
	l, err := Follow(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	got := make([]byte, len("first last"))
	if _, err := io.ReadFull(l.Stream(), got); err != nil || string(got) != "first last" {
		t.Errorf("got %q, %v", got, err)
	}
}
