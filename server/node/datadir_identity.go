package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/larder-db/larder/backup"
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
	// Backs is the node that this node has promised to accept as the founder (member_bootstrap.go).
	Backs string `json:"backs,omitempty"`
	// Recovering is set while package recovery turns this node into the only member of a new cluster.
	Recovering bool `json:"recovering,omitempty"`
	// Restoring names the backup that is being restored into the data directory. No server can serve the data until it
	// is cleared.
	Restoring string `json:"restoring,omitempty"`
	// Goal is the target state of that restore. If it is nil, the target is the state of the backup itself.
	Goal *backup.Goal `json:"goal,omitempty"`
}

const identityFile = "node.json"

// RandomHex returns a random ID of 40 hexadecimal digits.
func RandomHex() string {
	return fmt.Sprintf("%016x%016x%08x", RandomID(), RandomID(), uint32(RandomID()))
}

// LoadIdentity reads node.json from a data directory. ok is false if the file does not exist.
func LoadIdentity(dir string) (id Identity, ok bool, err error) {
	path := filepath.Join(dir, identityFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return id, false, nil
	}
	if err != nil {
		return id, false, fmt.Errorf("cannot read the node's identity: %w", err)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&id); err != nil || !isHex40(id.Node) || id.Cluster != "" && !isHex40(id.Cluster) {
		return id, false, fmt.Errorf("%s is not a valid node identity: it is damaged or from another release; %s: %w", path, raftfsm.ReplaceDataDirectory, errors.Join(err, errDamagedIdentity))
	}
	return id, true, nil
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

// Save atomically and durably writes node.json in a data directory.
func (id Identity) Save(dir string) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err == nil {
		err = config.ReplaceFile(filepath.Join(dir, identityFile), string(append(b, '\n')))
	}
	if err != nil {
		return fmt.Errorf("cannot write the node's identity: %w", err)
	}
	return nil
}

// RandomID returns a random 64-bit number.
func RandomID() uint64 { return rand.Uint64() }
