package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
)

// memberFile holds a MemberState with a checksum. Releases up to 0.8.0 ignore it. Its name makes it part of the node's data (IsData).
const memberFile = IdentityFile + "-member"

// MemberState is what a member must know before it can read the cluster metadata.
type MemberState struct {
	// Node and Cluster are the identity to which the state belongs. A recovery changes that.
	Node    string `json:"node"`
	Cluster string `json:"cluster"`
	// Generation is at least the node's metadata.Node.Generation, unless the directory is an outdated copy.
	Generation int64 `json:"generation,omitempty"`
	// Refusal is the error with which the directory was refused as a copy, and RefusalID a random name for that event.
	Refusal   string `json:"refusal,omitempty"`
	RefusalID string `json:"refusal_id,omitempty"`
	// WasElected is set if other nodes have chosen this one to create the cluster, and so will join it.
	WasElected bool `json:"was_elected,omitempty"`
	// WasCalled is set if the node has stopped because another cluster has a member at its address.
	WasCalled bool `json:"was_called,omitempty"`
	// ImportedFiles has the versions of the files of Redis that the node has imported at its first start.
	ImportedFiles []string `json:"imported_files,omitempty"`
	// NamesExports is set if the node has created its cluster with a release whose exports name their cluster.
	NamesExports bool `json:"names_exports,omitempty"`
	// Peers are the cluster addresses of the other nodes, as of version PeersVersion of the metadata.
	Peers        map[metadata.NodeID]string `json:"peers,omitempty"`
	PeersVersion uint64                     `json:"peers_version,omitempty"`
	// PeerGenerations has the generations of those nodes that have restarted, as of the same version.
	PeerGenerations map[metadata.NodeID]int64 `json:"peer_generations,omitempty"`
	// Steps rises every few seconds while the node applies entries. PeerProgress has what other nodes have reported of theirs.
	Steps        int64                                `json:"steps,omitempty"`
	PeerProgress map[metadata.NodeID]control.Progress `json:"peer_progress,omitempty"`
}

// LoadMemberState returns the state that a data directory has for an identity. It is empty if there is none, or if the file
// is damaged.
func LoadMemberState(dir string, id Identity) (s MemberState, damaged bool) {
	content, err := os.ReadFile(filepath.Join(dir, memberFile))
	if json.Unmarshal(verifiedText(content), &s) != nil {
		return MemberState{}, !errors.Is(err, fs.ErrNotExist)
	}
	if s.Node != id.Node || s.Cluster != id.Cluster {
		return MemberState{}, false
	}
	return s, false
}

// Save atomically and durably writes the state to a data directory.
func (s MemberState) Save(dir string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return config.ReplaceFile(filepath.Join(dir, memberFile), string(withChecksum(append(text, '\n'))))
}
