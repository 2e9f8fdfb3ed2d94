package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/config"
)

// Export holds the options for writing a server's data to an RDB file.
type Export struct {
	Path   string // an existing file is replaced only when the new one is complete
	From   string // HOST:PORT
	Dialer Dialer
	// Databases selects and renumbers the databases to export. If it is nil, the file has all.
	Databases DatabaseMap
	// EncryptTo lists age public keys, or paths of files with such keys. If it is empty, the file is not encrypted.
	EncryptTo []string
	// ForValkey selects the format of Valkey 9. SkipUnsupported omits the keys that the file cannot hold, instead of failing.
	ForValkey       bool
	SkipUnsupported bool
	// Progress, if set, is called about once per second.
	Progress func(step string, written, size uint64, keys int64)
}

// Exported is the result of an Export.
type Exported struct {
	Keys  int64
	Bytes uint64
	Nodes int // number of nodes or shards read; each snapshot is of a different point in time
	Took  time.Duration

	// IndexCommands has the commands that create Larder's search indexes and aliases, in the syntax of redis-cli. Only
	// larder import creates them from the file.
	IndexCommands []string
	// OmittedIndexes names the search indexes of a Redis or Valkey cluster, which the file lacks.
	OmittedIndexes []string
	// Skipped counts the keys that SkipUnsupported has omitted, by reason.
	Skipped map[string]int64
	// ValkeyLibraries names the function libraries that use the Lua global server, which Redis lacks.
	ValkeyLibraries []string
	// Requirements tells which servers load the file.
	Requirements rdb.Requirements
}

// exporter is the state of a running Export.
type exporter struct {
	*Export
	withoutKeys   bool          // request only functions and index definitions
	indexes       *indexTracker // the indexes of the snapshots that have been read
	feeds         []rdb.Feed    // likewise
	sourceVersion int           // of the last snapshot that has been read
	sourceCluster string        // likewise; "" unless the source is Larder
	result        Exported
	lastReport    time.Time
}

// Run writes the file under a temporary name and renames it to o.Path when it is complete, so a failed export leaves an
// existing file intact. If a node meets damage, the export starts over once, when an intact replica has taken over.
func (o Export) Run() (*Exported, error) {
	result, err := o.attempt()
	if errors.Is(err, errNodeDamaged) {
		time.Sleep(handoverDelay)
		return o.attempt()
	}
	return result, err
}

// handoverDelay is how long a damaged node is given to transfer its leaderships.
const handoverDelay = time.Second

var errNodeDamaged = errors.New("the node has damaged files")

// explainBreak returns the error for a snapshot that has broken off. The RDB format cannot carry the cause, so it asks
// the node whether it has found damage.
func (x *exporter) explainBreak(n snapshotPart, err error) error {
	c, dialErr := x.Dialer.dial(n.address)
	if dialErr != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	info, infoErr := c.callStrings("INFO", "persistence")
	if infoErr != nil {
		return err
	}
	switch damage, repairs := infoField(string(info.text), "larder_damage"), infoField(string(info.text), "larder_repairs"); {
	case damage != "":
		return fmt.Errorf("%w: %s", errNodeDamaged, damage)
	case repairs != "" && repairs != "0":
		return fmt.Errorf("%w; %w, or has just repaired them", err, errNodeDamaged)
	}
	return err
}

// attempt is one attempt of Run.
func (o Export) attempt() (*Exported, error) {
	begun := time.Now()
	x := &exporter{Export: &o, indexes: newIndexTracker(nil), lastReport: begun}
	keys, err := backup.ParsePublicKeys(o.EncryptTo)
	if err != nil {
		return nil, err
	}
	t, err := Connect(&o.Dialer, o.From)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	file, partPath, err := createPart(o.Path)
	if err != nil {
		return nil, err
	}
	defer func() {
		_ = file.Close() // a complete file has been synced
		_ = os.Remove(partPath)
	}()
	out, err := newExportWriter(file, keys)
	if err != nil {
		return nil, err
	}
	parts, verify, err := t.snapshotParts()
	isUnchanged := len(parts) == 1 && parts[0].shard == "" && !o.ForValkey && o.Databases == nil
	switch {
	case err != nil:
	case isUnchanged:
		err = x.exportNode(out, parts[0])
	default:
		err = x.exportMerged(out, parts, verify)
	}
	if err == nil {
		err = out.finish(x.result.Bytes)
	}
	if err == nil {
		err = file.Sync()
	}
	if err == nil {
		err = os.Rename(partPath, o.Path)
	}
	if err == nil {
		err = config.SyncFolder(filepath.Dir(o.Path))
	}
	if err != nil {
		return nil, err
	}
	x.result.IndexCommands, x.result.OmittedIndexes = x.indexes.createCommands()
	if isUnchanged {
		x.result.OmittedIndexes = nil
	}
	x.result.Took = time.Since(begun)
	return &x.result, nil
}

// exportWriteStep is the number of bytes that an export hands to the device at a time. One long sync at its end would delay the log
// of a server on the same disk.
const exportWriteStep = 256 << 10

// createPart creates the temporary file that will become path. Only its owner may read it.
func createPart(path string) (file vfs.File, partPath string, err error) {
	reserved, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.part")
	if err != nil {
		return nil, "", err
	}
	partPath = reserved.Name()
	_ = reserved.Close() // nothing has been written
	if file, err = vfs.Default.OpenReadWrite(partPath, vfs.WriteCategoryUnspecified); err != nil {
		return nil, "", errors.Join(err, os.Remove(partPath))
	}
	return vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: exportWriteStep, NoSyncOnClose: true}), partPath, nil
}

// exportNode copies the RDB snapshot of a single node to file unchanged.
func (x *exporter) exportNode(file *exportWriter, n snapshotPart) (err error) {
	x.result.Nodes = 1
	x.result.Bytes, err = x.readSnapshot(n, file, func(_ *rdb.File, it *rdb.Item) error {
		x.noteExported(it)
		return nil
	})
	x.result.Requirements.Version = x.sourceVersion
	return err
}

// exportMerged merges the snapshots of one or more masters or shards into a new file; see Target.snapshotParts.
func (x *exporter) exportMerged(file *exportWriter, parts []snapshotPart, verify func() error) error {
	var out *rdb.FileWriter
	libraries := map[string]bool{}
	for _, n := range parts {
		if !x.selectsFrom(n) {
			continue
		}
		x.result.Nodes++
		_, err := x.readSnapshot(n, nil, func(f *rdb.File, it *rdb.Item) (err error) {
			if out == nil {
				if out, err = x.beginFile(file, f.Version, f.Cluster); err != nil {
					return err
				}
			}
			if it.Library != nil {
				name := libraryName(it.Library)
				if libraries[name] {
					return nil
				}
				libraries[name] = true
			}
			return x.copyItem(out, it)
		})
		if err != nil {
			return err
		}
	}
	if err := verify(); err != nil {
		return err
	}
	if out == nil {
		var err error
		if out, err = x.beginFile(file, rdb.FileVersion, x.sourceCluster); err != nil {
			return err
		}
	}
	if err := errors.Join(x.indexes.writePending(out), writeFeeds(out, x.feeds), out.Close()); err != nil {
		return err
	}
	x.result.Bytes = file.size()
	return nil
}

// selectsFrom reports whether a snapshot may have keys to export.
func (x *exporter) selectsFrom(n snapshotPart) bool {
	for db := range n.databases.OrAll().All() {
		if _, selected := x.Databases.target(db); selected {
			return true
		}
	}
	return false
}

// beginFile returns the writer of a merged file, in Valkey's version if that was requested. The file names the source's cluster,
// if that is known, so that a node does not take its own export for newer data of Redis.
func (x *exporter) beginFile(file io.Writer, version int, cluster string) (*rdb.FileWriter, error) {
	if x.ForValkey {
		version = rdb.ValkeyVersion
	}
	x.result.Requirements.Version = version
	out := rdb.NewFileWriter(file, version)
	if cluster == "" {
		return out, nil
	}
	return out, out.Cluster(cluster)
}

// copyItem adds an item to a merged file, or records that it was skipped.
func (x *exporter) copyItem(out *rdb.FileWriter, it *rdb.Item) error {
	err := out.Copy(it)
	if !errors.Is(err, rdb.ErrKind) {
		x.noteExported(it)
		return err
	}
	if !x.SkipUnsupported {
		return fmt.Errorf("key %.100q of database %d: %w; --skip-unsupported omits such keys", it.Key, it.DB, err)
	}
	if x.result.Skipped == nil {
		x.result.Skipped = map[string]int64{}
	}
	x.result.Skipped[strings.TrimPrefix(err.Error(), rdb.ErrKind.Error()+": ")]++
	if it.Key != nil && !it.Further {
		x.result.Keys--
	}
	return nil
}

// noteExported records what a server needs to load an item.
func (x *exporter) noteExported(it *rdb.Item) {
	x.result.Requirements.Add(it)
	if it.Library == nil {
		return
	}
	if p := script.LibraryOf(it.Library); p.Proto != nil && p.Proto.ReadsGlobal("server") {
		x.result.Requirements.UsesServerAPI = true
		x.result.ValkeyLibraries = append(x.result.ValkeyLibraries, p.Name)
	}
}

// timeoutReader reads from a connection, and fails if no data arrives for replyTimeout.
type timeoutReader struct{ *conn }

func (p timeoutReader) Read(b []byte) (int, error) {
	if err := p.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
		return 0, err
	}
	return p.in.Read(b)
}

// readSnapshot requests a node's RDB snapshot with SYNC, validates it to the end, and calls visit for each item. If
// copies is not nil, it receives all bytes read, of which the first size bytes are the RDB file.
func (x *exporter) readSnapshot(n snapshotPart, copies io.Writer, visit func(f *rdb.File, it *rdb.Item) error) (size uint64, err error) {
	c, err := x.Dialer.dial(n.address)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	options := [][]string{{"REPLCONF", "capa", "eof"}, {"REPLCONF", "rdb-only", "1"}}
	if x.withoutKeys {
		options = append(options, []string{"REPLCONF", "rdb-filter-only", "functions"})
	}
	if n.shard != "" {
		options = append(options, []string{"REPLCONF", "rdb-shard", n.shard})
	}
	if set, err := databaseSetOf(slices.Collect(maps.Keys(x.Databases))...); err == nil && !set.IsZero() {
		options = append(options, []string{"REPLCONF", "rdb-databases", set.String()}) // other servers send all
	}
	for _, option := range options {
		var refused ServerError
		// Redis before 7.0 rejects options that it does not know
		if _, err := c.callStrings(option...); err != nil && !errors.As(err, &refused) {
			return 0, err
		}
	}
	if _, err := c.Write(replyio.AppendCommand(nil, []byte("SYNC"))); err != nil {
		return 0, err
	}
	in, mark, err := readSnapshotHeader(c)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", n.address, err)
	}
	if copies != nil {
		in = io.TeeReader(in, copies)
	}
	f, err := rdb.NewFile(in)
	var renumbered rdb.Item
	for err == nil {
		var it *rdb.Item
		if it, err = f.Next(); err != nil {
			break
		}
		x.reportProgress(f.Offset())
		if it = x.Databases.item(it, &renumbered); it == nil {
			continue
		}
		if !it.Further && it.Key != nil {
			x.result.Keys++
		}
		err = visit(f, it)
	}
	if !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("%s: %w", n.address, x.explainBreak(n, err))
	}
	size, x.sourceVersion, x.sourceCluster = f.Offset(), f.Version, f.Cluster
	if x.Databases.keepsIndexes() {
		x.indexes.addFile(&f.Search)
	}
	x.feeds = rdb.MergeFeeds(x.feeds, x.Databases.feeds(f.Feeds)...)
	if mark != nil {
		got := make([]byte, len(mark))
		if _, err := io.ReadFull(f.Rest(), got); err != nil || !bytes.Equal(got, mark) {
			return 0, fmt.Errorf("%s: the EOF marker after the snapshot is missing: %w", n.address, errors.Join(errBadReply, err))
		}
	}
	return size, nil
}

// reportProgress calls x.Progress, at most once per second.
func (x *exporter) reportProgress(written uint64) {
	if x.Progress != nil && time.Since(x.lastReport) >= time.Second {
		x.lastReport = time.Now()
		x.Progress("exporting", written, 0, x.result.Keys)
	}
}

// readSnapshotHeader reads the header of a snapshot, which has either its length or the marker that ends it. It returns
// a reader for the snapshot, and the marker if there is one.
func readSnapshotHeader(c *conn) (in io.Reader, mark []byte, err error) {
	size, mark, err := psync.FileHeader(func() ([]byte, error) {
		if err := c.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
			return nil, err
		}
		return c.in.ReadSlice('\n')
	})
	if err != nil || mark != nil {
		return timeoutReader{c}, mark, err
	}
	return io.LimitReader(timeoutReader{c}, size), nil, nil
}
