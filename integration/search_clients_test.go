package integration

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// redisVLPython returns the Python interpreter that has RedisVL, or skips the test.
func redisVLPython(t *testing.T) string {
	t.Helper()
	python := os.Getenv("LARDER_REDISVL")
	if _, err := os.Stat(python); err != nil {
		t.Skip("RedisVL is not installed: set LARDER_REDISVL to a Python interpreter that has it")
	}
	return python
}

func TestRedisVL(t *testing.T) {
	t.Parallel()
	python := redisVLPython(t)
	runRedisVL(t, python, "standalone", startLarder(t))
}

func TestRedisVLInCluster(t *testing.T) {
	long.Test(t, "starts three nodes and waits for their shards to settle")
	t.Parallel()
	python := redisVLPython(t)
	runRedisVL(t, python, "cluster", startMembers(t, 3, "--cluster-enabled", "yes", "--shards", "3")[0])
}

func runRedisVL(t *testing.T, python, mode string, s *nodes.Server) {
	t.Helper()
	if out, err := runTool(python, "testdata/search/redisvl_suite.py", mode, s.Addr()); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestRedisOM(t *testing.T) {
	t.Parallel()
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "redis-om")); err != nil {
		t.Skip("Redis OM is not installed: set LARDER_IOREDIS to a directory whose node_modules has it")
	}
	if out, err := runTool("env", "NODE_PATH="+modules, "node", "testdata/search/redis_om.js", startLarder(t).Addr()); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
