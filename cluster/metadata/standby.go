package metadata

// A standby cluster follows another cluster (server/internal/storage/standby). Its metadata names the restore point that all
// shards advance to, and no shard goes beyond it (standby_shards.go). Any node can promote the standby to a normal
// cluster:
//
//	hold      the node asks all nodes to complete one more search for a newer restore point, and to report their shards
//	promote   once all shards are at the metadata's restore point and no newer one is reachable, the promotion is
//	          recorded in the metadata, unless the restore point has changed in the meantime
//	end       each shard's leader stops following, and the source is then removed from the metadata
//
// The last step needs neither the source nor the node that received the request.

// Promotion records the point in the source's history at which a standby became a normal cluster.
type Promotion struct {
	Moment int64 `json:"moment" doc:"Unix milliseconds; the cluster has all of the source's writes up to this time"`
	// Force is set if the shards were not all at the same restore point.
	Force bool `json:"force,omitempty" doc:"Some shards may also have later writes; if false, none has"`
}

// StandbyShard is the status of a standby cluster's shard, as its leader reports it.
type StandbyShard struct {
	Shard  uint32 `json:"shard"`
	Source string `json:"source" doc:"ID of the source cluster"`
	Moment int64  `json:"moment" doc:"The shard has all of the source's writes up to this time, in Unix milliseconds"`
	Beyond bool   `json:"beyond,omitempty" doc:"The shard also has some later writes"`
	Ended  bool   `json:"ended,omitempty" doc:"The shard has stopped following, or has not started yet"`
	Error  string `json:"error,omitempty" doc:"Error of the last attempt to follow"`

	Next    int64 `json:"next,omitempty" doc:"Time of the newest restore point up to which the shard's log is archived"`
	Looking bool  `json:"looking,omitempty" doc:"No search for a newer restore point has succeeded since the promotion began"`
	Failing bool  `json:"failing,omitempty" doc:"The last attempt to catch up for the promotion has failed"`

	NextIsEarlier bool `json:"next_is_earlier,omitempty" doc:"That restore point follows the current one, but the source's clock was set back in between"`

	Unreachable string `json:"unreachable,omitempty" doc:"The newest restore point, and the part of the log that is missing before it"`
	UsersError  string `json:"users_error,omitempty" doc:"Why ACL users do not follow the source"`

	Slots      []Range         `json:"slots" doc:"The slots that the shard owns"`
	OtherSlots []DatabaseSlots `json:"other_slots,omitempty" doc:"The slots that it owns in the databases that differ from database 0"`
	Imports    []StandbyImport `json:"imports,omitempty" doc:"The slots that were migrating to the shard at the source"`
	LastID     uint64          `json:"last_id,omitempty" doc:"The highest migration ID that the shard knows"`

	OmitsKeys bool `json:"omits_keys,omitempty" doc:"The source's backups omit the keys of the shard, so the standby lacks them"`
}

// Promote is the Op that records a promotion, after which the shards stop following and the users copied from the
// source become the cluster's own. It has no effect on a promoted cluster, and is refused if the metadata's restore
// point is no longer RestorePoint.
type Promote struct {
	Promotion
	RestorePoint int64 `json:"mark"` // timestamp of the metadata's restore point that the decision is based on
}

// Apply implements Op.
func (o Promote) Apply(d Cluster) (Cluster, error) {
	switch {
	case d.Promoted != nil:
	case d.Source == "":
		return d, ErrNoStandby
	case d.RestorePoint.Moment() != o.RestorePoint:
		return d, errOtherRestorePoint
	default:
		d.Promoted, d.Users = &o.Promotion, withoutFollowed(d.Users)
	}
	return d, nil
}
