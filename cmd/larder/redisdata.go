package main

import (
	"log/slog"
	"os"

	"github.com/larder-db/larder/server/config"
)

// warnOfRedisData logs a warning for each redis-server data file in the working directory. Larder does not load them,
// so their keys would be missing after a switch from redis-server.
func warnOfRedisData(c *config.Config, log *slog.Logger) {
	for _, directive := range []string{"dbfilename", "appendfilename", "appenddirname"} {
		for _, name := range c.Get(directive) {
			if info, err := os.Stat(name.Value); err != nil || info.Mode().IsRegular() && info.Size() == 0 {
				continue
			}
			log.Warn("ignoring a redis-server data file in dir: load it with larder import, then remove it", "name", name.Value)
		}
	}
}
