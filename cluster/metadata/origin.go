package metadata

// Origin describes where a restored or recovered cluster has left the history of its predecessor. Until the cluster has a backup of its
// own, a shard is recovered from the predecessor's.
type Origin struct {
	Cluster string `json:"cluster"`
	// Shards has the last entry that each shard has taken over. It is nil if the shards have continued their logs.
	Shards map[uint32]Position `json:"shards,omitempty"`
}

// WithOrigin returns d with an origin, or with none if o names no cluster.
func (d Cluster) WithOrigin(o Origin) Cluster {
	d.Origin = nil
	if o.Cluster != "" {
		d.Origin = &o
	}
	return d
}

// KnownOrigin returns the cluster's origin. Without one in the metadata, that is stored, from the data directory. d may be nil.
func (d *Cluster) KnownOrigin(stored Origin) Origin {
	if d == nil || d.Origin == nil {
		return stored
	}
	return *d.Origin
}
