package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// Identity is the content of node.json. It identifies the node for the lifetime of its data directory. A node with a
// wiped directory gets a new ID, so that no other node relies on its earlier votes.
type Identity struct {
	Node    string `json:"node"`              // 40 hexadecimal digits
	Cluster string `json:"cluster,omitempty"` // 40 hexadecimal digits; "" until the node has joined
	Seed    uint64 `json:"seed,omitempty"`    // key hash seed, the same throughout the cluster
	Founder bool   `json:"founder,omitempty"` // this node created the cluster
	// Members are the cluster addresses of the other nodes when this node joined. They are used until it learns newer
	// ones.
	Members []string `json:"members,omitempty"`
	// Backs is the node that this node has promised to accept as the founder of a new cluster.
	Backs string `json:"backs,omitempty"`
	// Recovering is set while package recovery turns this node into the only member of a new cluster.
	Recovering bool `json:"recovering,omitempty"`
	// Provisional is set while the data may be deleted: until an import of Redis's files is complete, and during Dir.Reset.
	Provisional bool `json:"provisional,omitempty"`
	// Restoring names the backup that is being restored into the data directory. No server can serve the data until it
	// is cleared.
	Restoring string `json:"restoring,omitempty"`
	// Goal is the target state of that restore. If it is nil, the target is the state of the backup itself.
	Goal *backup.Goal `json:"goal,omitempty"`
}

// node.json has no checksum, because earlier releases reject unknown fields, so it has a copy with one. The copy is
// outdated after a crash in Save, or if an earlier release has changed the identity. A valid node.json therefore prevails,
// unless it differs in a single byte, which no change of the identity does.
const (
	IdentityFile     = "node.json"
	identityCopyFile = IdentityFile + "-copy" // the name makes it part of the node's data (IsData)
)

// RandomHex returns a random ID of 40 hexadecimal digits.
func RandomHex() string {
	return fmt.Sprintf("%016x%016x%08x", rand.Uint64(), rand.Uint64(), rand.Uint32())
}

// LoadIdentity reads node.json from a data directory, or its copy if the file is damaged. ok is false if neither exists.
func LoadIdentity(dir string) (id Identity, ok bool, err error) {
	path := filepath.Join(dir, IdentityFile)
	text, err := os.ReadFile(path)
	if err == nil {
		if id, err = decodeIdentity(text); err != nil {
			err = fmt.Errorf("%s is not a valid node identity: it is damaged or from another release; %s: %w", path, raftfsm.ReplaceDataDirectory, err)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("cannot read the node's identity: %w", err)
	}
	if copied := readIdentityCopy(dir); copied != nil && (err != nil || differInOneByte(text, copied)) {
		if id, err := decodeIdentity(copied); err == nil {
			return id, true, nil
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return id, false, nil
	}
	return id, err == nil, err
}

func decodeIdentity(text []byte) (id Identity, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&id); err != nil || !isHex40(id.Node) || id.Cluster != "" && !isHex40(id.Cluster) {
		return id, errors.Join(err, errDamagedIdentity)
	}
	return id, nil
}

// withChecksum returns a line with the checksum of text, followed by text.
func withChecksum(text []byte) []byte {
	return fmt.Appendf(nil, "%08x\n%s", crc32.ChecksumIEEE(text), text)
}

// readIdentityCopy returns the text in identityCopyFile, or nil if that is missing or damaged.
func readIdentityCopy(dir string) []byte {
	content, _ := os.ReadFile(filepath.Join(dir, identityCopyFile))
	return verifiedText(content)
}

// verifiedText reverses withChecksum. It returns nil if content is damaged.
func verifiedText(content []byte) []byte {
	if _, text, _ := bytes.Cut(content, []byte("\n")); bytes.Equal(content, withChecksum(text)) {
		return text
	}
	return nil
}

func differInOneByte(a, b []byte) bool {
	differences := 0
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			differences++
		}
	}
	return len(a) == len(b) && differences == 1
}

var errDamagedIdentity = errors.New("node and cluster must have 40 hexadecimal digits")

// isHex40 reports whether s consists of 40 lowercase hexadecimal digits.
func isHex40(s string) bool {
	if len(s) != 40 {
		return false
	}
	for _, c := range s {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// identityFileContent is a file of the identity, and the content that it must have.
type identityFileContent struct {
	name    string
	content []byte
}

func (id Identity) files() ([]identityFileContent, error) {
	text, err := json.MarshalIndent(id, "", "  ")
	text = append(text, '\n')
	return []identityFileContent{{IdentityFile, text}, {identityCopyFile, withChecksum(text)}}, err
}

// Save atomically and durably writes node.json in a data directory, and then its copy.
func (id Identity) Save(dir string) error {
	files, err := id.files()
	for _, f := range files {
		if err == nil {
			err = config.ReplaceFile(filepath.Join(dir, f.name), string(f.content))
		}
	}
	if err != nil {
		return fmt.Errorf("cannot write the node's identity: %w", err)
	}
	return nil
}

// Scrub verifies node.json and its copy on the disk, and rewrites a file that does not have this identity. damage then
// describes what was found.
func (id Identity) Scrub(dir string) (damage, err error) {
	files, err := id.files()
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		found, failure := uncached.Compare(vfs.Default, path, f.content, func(int) error { return nil })
		if found != nil {
			failure = config.ReplaceFile(path, string(f.content))
		}
		if failure != nil {
			err = errors.Join(err, fmt.Errorf("cannot verify or rewrite the node's identity: %w", failure))
		} else if found != nil {
			damage = errors.Join(damage, fmt.Errorf("%s: %w; it has been rewritten", path, found))
		}
	}
	return damage, err
}
