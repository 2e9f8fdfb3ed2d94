package main

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
)

// importProgressInterval is how often the import at the first start logs its progress.
const importProgressInterval = 10 * time.Second

// redisImporter returns the function for server.Options.ImportFile.
func redisImporter(v *config.Values, log *slog.Logger) func(*server.Server, string) error {
	return func(srv *server.Server, path string) error {
		log.Info("importing Redis's data", "path", path)
		logged := time.Now()
		done, err := transfer.Import{
			Path: path, To: "this server", Dialer: transfer.Dialer{Through: srv.Dial}, Existing: transfer.Refuse, Scratch: v.Dir,
			MaxMemory: v.MemoryBudget(),
			Progress: func(step string, read, size uint64, keys int64) {
				if time.Since(logged) >= importProgressInterval {
					logged = time.Now()
					log.Info("still importing Redis's data", "step", step, "bytes", read, "size", size, "keys", keys)
				}
			},
		}.Run()
		if err == nil && done.CutOff && !v.RedisFiles.LoadTruncated {
			err = errors.New("its last command is truncated, and aof-load-truncated is no")
		}
		if err != nil {
			return fmt.Errorf("cannot import %s: %w\nTo start without it, or to use the options of larder import, move it out of the data directory", path, err)
		}
		for _, text := range slices.Concat(done.Evictions, done.IndexWarnings, done.FeedWarnings) {
			log.Warn("not everything of Redis was imported", "detail", text)
		}
		log.Info("imported Redis's data", "keys", done.Keys, "libraries", done.Libraries, "expired", done.Due, "took", done.Took.Round(time.Millisecond))
		return nil
	}
}
