package integration

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// smallDisk mounts a file system of the given size, and returns its directory.
func smallDisk(t *testing.T, size string) string {
	dir := t.TempDir()
	if err := syscall.Mount("larder-test", dir, "tmpfs", 0, "size="+size); err != nil {
		t.Skipf("no small disk can be mounted: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// occupyDisk fills a disk with another file, except for the given number of bytes.
func occupyDisk(t *testing.T, disk string, leave int64) {
	f, err := os.Create(filepath.Join(disk, "other"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	size, _ := io.Copy(f, rand.NewChaCha8([32]byte{})) // ends with ENOSPC
	if err := f.Truncate(size - leave); err != nil {
		t.Fatal(err)
	}
}

func randomValue(size int) string {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte([]byte(fmt.Sprintf("%032d", rand.Int64())))).Read(value) // it never fails
	return string(value)
}

// keysPerBatch is the number of keys that one command of setBatches or deleteBatches covers.
const keysPerBatch = 200

// setBatches writes batches of keys until one is refused or limit is reached, and returns the number written.
func setBatches(t *testing.T, conn *respConn, valueSize, limit int) int {
	for batch := range limit {
		args := []string{"MSET"}
		for i := range keysPerBatch {
			args = append(args, fmt.Sprint("key:", batch, ":", i), randomValue(valueSize))
		}
		if reply := conn.do(t, args...); reply != "+OK\r\n" {
			if !strings.HasPrefix(reply, "-MISCONF") && !strings.HasPrefix(reply, "-INDETERMINATE") {
				t.Fatalf("MSET returned %q, want OK, MISCONF or INDETERMINATE", reply)
			}
			return batch
		}
	}
	return limit
}

// deleteCommand returns the command that deletes a batch.
func deleteCommand(batch int) []string {
	args := []string{"DEL"}
	for i := range keysPerBatch {
		args = append(args, fmt.Sprint("key:", batch, ":", i))
	}
	return args
}

func deleteBatches(t *testing.T, conn *respConn, count int) {
	for batch := range count {
		eventually(t, "DEL is accepted", func() bool { return conn.do(t, deleteCommand(batch)...)[0] == ':' })
	}
}

// awaitWritable waits until the server accepts a megabyte of writes and can take a checkpoint.
func awaitWritable(t *testing.T, conn *respConn) {
	eventually(t, "writes are accepted again", func() bool {
		return conn.do(t, "SET", "new", randomValue(1<<20)) == "+OK\r\n" && conn.do(t, "SAVE") == "+OK\r\n"
	})
}

func TestDeletingKeysRecoversAFullDisk(t *testing.T) {
	long.Test(t, "fills disks")
	for name, valueSize := range map[string]int{"value files": 2000, "tables": 200} {
		for _, otherFiles := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", other files: ", otherFiles), func(t *testing.T) {
				disk := smallDisk(t, "96m")
				s := startLarderIn(t, filepath.Join(disk, "data"), "--maxmemory", "32mb")
				conn := connect(t, s)
				batches := 0
				if otherFiles {
					batches = setBatches(t, conn, valueSize, 20<<20/keysPerBatch/valueSize)
					conn.want(t, "+OK\r\n", "SAVE")
					occupyDisk(t, disk, 0)
				}
				for range 3 { // a checkpoint frees log space, so the first refusal is not final
					batches = max(batches, setBatches(t, conn, valueSize, 1<<20))
					conn.do(t, "SAVE")
				}
				if otherFiles && name == "tables" { // the tombstones of so many keys exceed the reserve of so small a disk
					for batch := 0; batch < batches && conn.do(t, deleteCommand(batch)...)[0] == ':'; batch++ {
					}
					conn.want(t, "+OK\r\n", "FLUSHALL")
					awaitWritable(t, conn)
					return
				}
				deleteBatches(t, conn, batches*9/10)
				awaitWritable(t, conn)
				conn.want(t, ":1\r\n", "EXISTS", fmt.Sprint("key:", batches-1, ":0"))
			})
		}
	}
}

// The spill file of a large copy takes the space that its checkpoint needs.
func TestDeletingASpilledKeyRecoversAFullDisk(t *testing.T) {
	long.Test(t, "fills a disk")
	disk := smallDisk(t, "200m")
	s := startLarderIn(t, filepath.Join(disk, "data"), "--maxmemory", "16mb")
	conn := connect(t, s)
	for range 40 {
		args := []string{"RPUSH", "list"}
		for range 333 {
			args = append(args, randomValue(3000))
		}
		conn.do(t, args...)
	}
	conn.want(t, "+OK\r\n", "SAVE")
	occupyDisk(t, disk, 50<<20)
	eventually(t, "COPY is accepted", func() bool { return conn.do(t, "COPY", "list", "copy") == ":1\r\n" })
	conn.do(t, "SAVE")
	s.Kill()
	s.Start()
	conn = connect(t, s)
	conn.do(t, "SAVE")
	conn.want(t, ":1\r\n", "DEL", "copy")
	awaitWritable(t, conn)
}

// startOnSmallDisks starts three nodes, of which the first leads.
func startOnSmallDisks(t *testing.T, sizes [3]string) (members []*nodes.Server) {
	for _, size := range sizes {
		members = append(members, newLarder(t, filepath.Join(smallDisk(t, size), "data"), "--maxmemory", "32mb"))
	}
	return formCluster(t, members)
}

// awaitKey waits until a node's own replica has a key.
func awaitKey(t *testing.T, s *nodes.Server, key string) {
	conn := connect(t, s)
	eventually(t, s.Addr()+" has caught up", func() bool {
		conn.do(t, "CONFIG", "SET", "linearizable-replica-reads", "no")
		conn.do(t, "READONLY")
		return conn.do(t, "EXISTS", key) == ":1\r\n"
	})
}

func TestDeletingKeysRecoversFullReplicas(t *testing.T) {
	long.Test(t, "fills three disks")
	for name, sizes := range map[string][3]string{
		"all":          {"64m", "64m", "64m"},
		"followers":    {"256m", "64m", "64m"},
		"one follower": {"96m", "96m", "40m"},
	} {
		t.Run(name, func(t *testing.T) {
			members := startOnSmallDisks(t, sizes)
			conn := connect(t, members[0])
			deleteBatches(t, conn, setBatches(t, conn, 2000, 1<<20)*9/10)
			awaitWritable(t, conn)
			for _, s := range members {
				awaitKey(t, s, "new")
			}
		})
	}
}

func TestRetainedLogFitsTheDisk(t *testing.T) {
	long.Test(t, "writes 120 MB to three nodes")
	conn := connect(t, startOnSmallDisks(t, [3]string{"64m", "64m", "64m"})[0])
	for i := range 300 {
		if setBatches(t, conn, 2000, 1) != 1 {
			t.Fatalf("overwrite %d of the same keys was refused", i)
		}
	}
}

func TestSnapshotReplacesACopyThatFillsMostOfTheDisk(t *testing.T) {
	long.Test(t, "fills three disks")
	members := startOnSmallDisks(t, [3]string{"128m", "128m", "64m"})
	conn := connect(t, members[0])
	setBatches(t, conn, 2000, 90)
	conn.want(t, "+OK\r\n", "SET", "old", "x")
	awaitKey(t, members[2], "old")
	members[2].Terminate()
	setBatches(t, conn, 2000, 50)
	awaitWritable(t, conn)
	members[2].Start()
	awaitKey(t, members[2], "new")
	members[2].AwaitOutput(t, "outdated copy")
}

// Some deletions reach the log in another form than the client's command, and must be accepted in that form too.
func TestIndirectDeletionsOnAFullDisk(t *testing.T) {
	long.Test(t, "fills a disk")
	disk := smallDisk(t, "96m")
	s := startLarderIn(t, filepath.Join(disk, "data"))
	runCommands(t, connect(t, s), `FEED.CREATE changes PREFIX key:
SET key:# value 3
HSET doc:# a 1 3
FT.CREATE index# PREFIX 1 doc:# SCHEMA a NUMERIC 3
FT.SEARCH index# * TIMEOUT 0 3`)
	s.Terminate()
	occupyDisk(t, disk, 0)
	s.Start()
	conn := connect(t, s)
	eventually(t, "only deletions are accepted", func() bool { return strings.HasPrefix(conn.do(t, "PERSIST", "key:0"), "-MISCONF ") })

	conn.want(t, "+OK\r\n", "MULTI")
	conn.want(t, "+QUEUED\r\n", "GET", "key:0")
	conn.want(t, "+QUEUED\r\n", "DEL", "key:0")
	conn.want(t, "*2\r\n"+bulk("value")+":1\r\n", "EXEC")
	conn.want(t, "+OK\r\n", "FEED.DROP", "changes")
	conn.want(t, "+OK\r\n", "FT.DROPINDEX", "index0")
	conn.want(t, "+OK\r\n", "FT.DROPINDEX", "index1", "DD")
	conn.want(t, "+OK\r\n", "FT.DROP", "index2")
	conn.want(t, ":3\r\n", "EXISTS", "key:1", "key:2", "doc:0")
	conn.want(t, ":3\r\n", "DBSIZE")
}

// Pebble retries a failed automatic compaction before it starts a requested one. While the former cannot fit, COMPACT must
// end, and the node must keep taking the checkpoints that make room.
func TestFlushAllRecoversFromACompactionThatNeverFits(t *testing.T) {
	long.Test(t, "fills a disk")
	t.Parallel()
	const started = "+Background compaction started\r\n"
	disk := smallDisk(t, "96m")
	s := startLarderIn(t, filepath.Join(disk, "data"))
	conn := connect(t, s)
	setBatches(t, conn, 200, 1)
	conn.want(t, "+OK\r\n", "SAVE") // the first table goes to the last level, and later ones to level 0
	setBatches(t, conn, 200, 350)   // more than the reserve, in too few checkpoints to start a compaction
	conn.want(t, "+OK\r\n", "SAVE")
	s.Terminate()
	occupyDisk(t, disk, 0)
	s.Start()
	conn = connect(t, s)
	for batch := range 40 { // each checkpoint adds a sublevel to level 0, until its compaction is due
		eventually(t, "a deletion is checkpointed", func() bool {
			return conn.do(t, deleteCommand(batch)...)[0] == ':' && conn.do(t, "SAVE") == "+OK\r\n"
		})
	}
	eventually(t, "compactions keep failing", func() bool { return strings.Count(s.Output(), "compaction failed") >= 5 })

	conn.want(t, started, "COMPACT")
	s.AwaitOutput(t, "the disk has no room for a compaction")
	conn.want(t, "+OK\r\n", "FLUSHALL")
	awaitWritable(t, conn)
}
