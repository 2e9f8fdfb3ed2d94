package server

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/config"
)

func TestUserDataIsHiddenFromTheLog(t *testing.T) {
	t.Parallel()
	text := strings.Join(memberLines(t, nil, "maxmemory 256mb", "log-segment-size 4mb"), "\n")
	c, _, err := config.Load(config.Options{Args: []string{"-"}, Stdin: strings.NewReader(text)})
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	srv, err := StartWith(t.Context(), c, slog.New(slog.NewTextHandler(file, nil)), Options{OneOfMany: true})
	if err != nil {
		t.Fatal(err)
	}
	defer (&testServer{Server: srv, t: t}).end(false)

	const attrs = 5
	for hides, want := range map[string]int{"no": attrs, "yes": 0} {
		if err := c.Set([]config.Pair{{Name: "hide-user-data-from-log", Value: hides}}, true); err != nil {
			t.Fatal(err)
		}
		const data = "c0ffee"
		cause := fmt.Errorf("on key %q: damaged", `a"b`+data)
		srv.host.Log.With("shard", 1).Warn("hides "+hides, "command", "set", "key", data, "channel", data, "arguments", data,
			"error", cause, "reason", "record key "+data)
		log, err := config.ReadText(file.Name())
		_, line, _ := strings.Cut(log, "hides "+hides)
		line, _, _ = strings.Cut(line, "\n")
		if err != nil || strings.Count(line, data) != want || !strings.Contains(line, "command=set") || !strings.Contains(line, "damaged") {
			t.Errorf("with %s the line is %q, %v; want the data %d times", hides, line, err, want)
		}
		if got := hideUserDataIn(cause, c).Error(); strings.Contains(got, data) != (want > 0) {
			t.Errorf("with %s the error is %q", hides, got)
		}
	}
}
