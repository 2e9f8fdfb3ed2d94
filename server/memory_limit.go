package server

import (
	"context"
	"errors"
	"math"
	"os"
	"time"

	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	lowMemoryThreshold = 1 << 30 // with at least this many bytes of memory, proto-max-bulk-len is not lowered
	bulkMemoryDivisor  = 16      // otherwise an argument, which is briefly held in several copies, may use 1/16 of memory

	memoryLimitInterval = 5 * time.Second // between reads of the machine's memory limit
)

// fitMaxBulkLen lowers proto-max-bulk-len while the machine has little memory.
func (srv *Server) fitMaxBulkLen() error {
	memory, fit := srv.host.Config.Memory(), int64(math.MaxInt64)
	if memory > 0 && memory < lowMemoryThreshold {
		fit = max(memory/bulkMemoryDivisor, 1<<20)
	}
	lowered, err := srv.host.Config.Fit("proto-max-bulk-len", fit)
	if lowered {
		srv.host.Log.Warn("reduced proto-max-bulk-len because the memory limit is low; give the process at least 1 GB to allow larger arguments", "memory", memory, "proto-max-bulk-len", fit)
	}
	return err
}

// followMemoryLimit adapts the configuration when the container is resized, until ctx is done. Cgroups have no
// notification for that.
func (srv *Server) followMemoryLimit(ctx context.Context) {
	c := srv.host.Config
	for range background.Every(ctx, memoryLimitInterval, nil) {
		changed, err := c.RefreshMemory(os.DirFS("/"))
		if changed {
			srv.host.Log.Info("the memory limit has changed", "memory", c.Memory(), "maxmemory", c.Load().MaxMemory.Bytes)
			err = errors.Join(err, srv.fitMaxBulkLen())
		}
		if err != nil {
			srv.host.Log.Warn("the configuration does not fit the new memory limit", "error", err)
		}
	}
}
