package governor

import "time"

// Whatever fills the disk, clients can delete keys, and that frees space. A deletion needs space itself: in the log, for
// a checkpoint, and for the compaction that rewrites the remaining data. Writes that add data therefore stop early. If
// other files take that space, deletions and the work that follows them use the reserve.

// FreeSpace is the part of an observation that concerns the file system.
type FreeSpace struct {
	Known bool  // otherwise the previous decision stands
	Free  int64 // including files that are about to be deleted, and the headroom

	Stored     int64 // size of the stores
	ValueFiles int64 // the part of Stored that is in value files
	Level0     int64 // size of the largest level 0 of any store
	Log        int64
	Dirty      int64 // changes that the next checkpoints will write

	BoundFollows bool // the node evicts, and has no maxdisk, so its bound leaves enough free space
}

// planFreeSpace compares the free space with the needs of the next checkpoints and of a compaction.
func (d *Decision) planFreeSpace(o *FreeSpace) {
	d.CheckpointEarly, d.plentyOfSpace = false, true
	if !o.Known {
		return
	}
	d.Capacity = o.Free + o.Stored + o.Log
	if o.BoundFollows {
		d.LowOnSpace = false
		return
	}
	need := o.Dirty + valueRoom(o.ValueFiles) + o.Level0 + min((o.Stored-o.ValueFiles)/tableRoomDivisor, compactionRoom)
	d.LowOnSpace = o.Free < need
	d.CheckpointEarly = o.Free < need+o.Dirty && o.Dirty >= minEarlyCheckpoint
	d.plentyOfSpace = o.Free >= need+plentyOfSpace
}

// valueRoom returns the room that garbage collection needs, given the size of the value files.
func valueRoom(valueFiles int64) int64 { return min(valueFiles/valueRoomDivisor, maxValueRoom) }

// FreeSpacePoll returns the time until Observation.FreeSpace must be renewed.
func (d *Decision) FreeSpacePoll() time.Duration {
	if d.plentyOfSpace {
		return MaxDiskPoll
	}
	return fastFreeSpacePoll
}

// Reserve is the state of the placeholder files that a node deletes when a write finds the disk full.
type Reserve struct {
	InUse            bool // a write has found the disk full, and the reserve has not been refilled
	TableWriteFailed bool // a checkpoint or compaction has found the disk full, and checkpoints have not recovered
}

// OutOfSpace reports whether a write has failed for lack of space, and the node has not recovered from that yet.
func (r Reserve) OutOfSpace() bool { return r.InUse || r.TableWriteFailed }

// ShortOfSpace reports whether the file system is full or nearly full. The node then frees all the space that it can, and
// reports the shortage to the leaders of its shards.
func (d *Decision) ShortOfSpace(r Reserve) bool { return d.LowOnSpace || r.OutOfSpace() }

// ReserveFileSize returns the size of one reserve file, given that of the file system, which is 0 if unknown.
func ReserveFileSize(disk int64) int64 {
	size := int64(maxReserveBytes / ReserveFiles)
	if disk > 0 {
		size = min(size, disk/reserveDivisor/ReserveFiles)
	}
	return size
}

// MinReserveFileSize returns the least result of Space.ReserveFile for a file system of the given size.
func MinReserveFileSize(disk int64) int64 {
	return min(ReserveFileSize(disk), reserveStep/ReserveFiles)
}

// ReserveFile returns the size of one reserve file for a node that uses the given bytes. Freeing space rewrites at most the
// node's own files, so a small node needs less than ReserveFileSize, as long as there is room to grow the reserve later.
func (s Space) ReserveFile(used int64) int64 {
	size := ReserveFileSize(s.Size)
	if !s.FreeKnown || s.Free < plentyOfSpace {
		return size
	}
	return min(size, (reserveUsageFactor*used/reserveStep+1)*reserveStep/ReserveFiles)
}

// CheckpointReserveFloor returns the number of reserve files that a checkpoint of dirty bytes must leave.
func CheckpointReserveFloor(dirty, fileSize int64) int32 {
	if dirty > fileSize*ReserveFiles/smallCheckpointShare {
		return checkpointReserveFloor
	}
	return TransientReserveFloor
}
