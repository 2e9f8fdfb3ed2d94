package server

import (
	"github.com/larder-db/larder/server/internal/commands"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// This file gives cmd/larder the few names that it needs from the server's internal packages.

// RedisVersion is the version of Redis whose behaviour clients may expect.
const RedisVersion = commands.RedisVersion

// HeapLimit returns the Go heap limit for the given maxmemory and machine memory, or 0 if there is no limit.
func HeapLimit(maxmemory, machine int64) int64 { return governor.HeapLimit(maxmemory, machine) }
