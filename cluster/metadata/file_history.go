package metadata

import (
	"maps"
	"slices"

	"github.com/zeebo/xxh3"
)

// FileHistoryLevel is the feature level from which the metadata has a FileHistory.
const FileHistoryLevel = 15

// Limits on a FileHistory. The oldest contents of an item are dropped.
const (
	maxFileItems    = 2 * maxSettings
	maxFileContents = 16
)

// FileHistory lists the contents that the nodes' files have had, so that the cluster applies an edit once, although each node
// finds it only at its own next start. It has the digests of each item, such as a directive, in the order in which they were last
// applied. It is never modified in place.
type FileHistory map[string][]uint32

// FileEdit is a change of an item in one node's files, as the digests of its contents.
type FileEdit struct {
	From uint32 `json:"from"`
	To   uint32 `json:"to"`
}

// NewFileEdit returns the edit between two contents.
func NewFileEdit(from, to string) FileEdit {
	return FileEdit{From: uint32(xxh3.HashString(from)), To: uint32(xxh3.HashString(to))}
}

// Has reports whether the cluster has applied the new content since it applied the old one. That is not so if a file is
// changed back, because the old content is then the later one.
func (h FileHistory) Has(item string, e FileEdit) bool {
	return slices.Index(h[item], e.To) > slices.Index(h[item], e.From)
}

// RecordFileEdits adds edits that have been applied to the FileHistory, by item.
type RecordFileEdits struct {
	Edits map[string]FileEdit `json:"edits"`
}

// Apply implements Op.
func (o RecordFileEdits) Apply(d Cluster) (Cluster, error) {
	if err := d.RequireLevel(FileHistoryLevel, "the history of configuration files"); err != nil {
		return d, err
	}
	next := FileHistory{}
	maps.Copy(next, d.FileHistory)
	for item, e := range o.Edits {
		contents := slices.DeleteFunc(slices.Clone(next[item]), func(digest uint32) bool { return digest == e.To })
		if e.From != e.To && !slices.Contains(contents, e.From) {
			contents = slices.Insert(contents, 0, e.From)
		}
		contents = append(contents, e.To)
		next[item] = contents[max(len(contents)-maxFileContents, 0):]
	}
	if len(next) > maxFileItems {
		return d, Refuse("the configuration has more than %d shared items", maxFileItems)
	}
	if !maps.EqualFunc(next, d.FileHistory, slices.Equal) {
		d.FileHistory = next
	}
	return d, nil
}
