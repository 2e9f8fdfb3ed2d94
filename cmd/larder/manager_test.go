package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestAQuickStopIsTold: systemd gets STOPPING=1 even if the server has ended before the manager looks again.
func TestAQuickStopIsTold(t *testing.T) {
	dir, err := os.MkdirTemp("", "") // the name of a socket has to be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	for i := range 20 { // select chooses by chance
		m := manager{socket: filepath.Join(dir, fmt.Sprint(i)), watchdog: 3 * time.Millisecond}
		systemd, err := net.ListenPacket("unixgram", m.socket)
		if err != nil {
			t.Fatal(err)
		}
		ready, stopping, ended := make(chan serverState, 1), make(chan struct{}), make(chan struct{})
		ready <- serverState{stopping: stopping, progressing: sync.OnceValue(func() bool {
			close(stopping)
			close(ended)
			return false
		})}
		m.run(ready, ended)
		m.notify("END")
		for message, text := make([]byte, 1024), ""; !strings.HasPrefix(text, "STOPPING=1"); {
			_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
			n, _, err := systemd.ReadFrom(message)
			if text = string(message[:n]); err != nil || text == "END" {
				t.Fatalf("STOPPING=1 was not sent: %v", err)
			}
		}
		_ = systemd.Close()
	}
}
