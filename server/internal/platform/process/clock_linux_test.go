package process

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestStatesOfTimeServices(t *testing.T) {
	for name, c := range map[string]struct {
		state unix.Timex
		want  bool
	}{
		"no service":                 {unix.Timex{Status: unix.STA_UNSYNC, Maxerror: unsynchronizedError}, false},
		"chrony with rtcsync":        {unix.Timex{Maxerror: 20_000}, true},
		"chrony without rtcsync":     {unix.Timex{Status: unix.STA_UNSYNC, Maxerror: 20_000}, true},
		"ntpd before its first step": {unix.Timex{Status: unix.STA_UNSYNC | unix.STA_PLL, Maxerror: 16}, false},
		"ntpd or systemd-timesyncd":  {unix.Timex{Status: unix.STA_PLL | unix.STA_NANO, Maxerror: 20_000}, true},
	} {
		if got := isSynchronized(&c.state); got != c.want {
			t.Errorf("%s: isSynchronized returned %t, want %t", name, got, c.want)
		}
	}
}
