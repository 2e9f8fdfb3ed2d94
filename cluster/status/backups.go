package status

// The meta group's leader takes the cluster's backups (server/internal/storage/archiver/scheduler.go). Other nodes forward backup requests
// from their admin API to it, and receive the backup status from it every second (Pong).

// BackupStatus is the status of the cluster's automatic backups.
type BackupStatus struct {
	To      string          `json:"to" doc:"The backup location"`
	Last    string          `json:"last,omitempty" doc:"Name of the newest known complete backup"`
	LastOK  int64           `json:"last_ok,omitempty" doc:"Start time of that backup in Unix milliseconds; 0 if none is known"`
	Late    bool            `json:"late,omitempty" doc:"The next backup is overdue by a quarter of backup-interval"`
	Error   string          `json:"error,omitempty" doc:"Error of the last attempt"`
	Running *BackupProgress `json:"running,omitempty" doc:"The backup in progress"`
	Queued  string          `json:"queued,omitempty" doc:"Name of the requested backup that starts after the one in progress"`
	Gaps    *ArchiveGaps    `json:"gaps,omitempty" doc:"Absent until the backup location has been listed"`

	Canceled   string `json:"canceled,omitempty" doc:"Name of the last backup that was canceled on request, until another one starts"`
	Unfinished string `json:"unfinished,omitempty" doc:"Name of the newest backup that was started or queued, until it or a retry is complete"`
}

// ArchiveGaps lists the gaps in the archived logs that no backup covers.
type ArchiveGaps struct {
	Needs map[uint32]uint64 `json:"needs,omitempty" doc:"By shard, the index that the next backup must reach"`
}

// BackupProgress is the progress of a running backup.
type BackupProgress struct {
	Name   string `json:"name"`
	Begun  int64  `json:"begun" doc:"Unix milliseconds"`
	Shards int    `json:"shards" doc:"Total number of shards"`
	Done   int    `json:"done" doc:"Number of shards stored so far"`
	Bytes  int64  `json:"bytes" doc:"Bytes stored so far"`

	Estimate *Estimate `json:"estimate,omitempty"`
}

// ArchivedLog is the archiving status of a shard's log.
type ArchivedLog struct {
	Shard  uint32 `json:"shard"`
	Index  uint64 `json:"index" doc:"Index of the last archived entry"`
	Time   int64  `json:"time,omitempty" doc:"Time of that entry in Unix milliseconds"`
	Behind int64  `json:"behind" doc:"Age of the oldest unarchived write in seconds; 0 if all are archived"`
	Term   uint64 `json:"term,omitempty" doc:"Term of the leader that archives the log; 0 until it has started"`
	Needs  uint64 `json:"needs,omitempty" doc:"The archive has a gap before this entry; later writes can be restored only after the next backup"`
	Error  string `json:"error,omitempty" doc:"Error of the last attempt"`
}

// BackupReport describes a backup at the backup location.
type BackupReport struct {
	Name     string          `json:"name"`
	Begun    int64           `json:"begun,omitempty" doc:"Unix milliseconds"`
	Shards   int             `json:"shards"`
	Keys     int64           `json:"keys"`
	Bytes    int64           `json:"bytes" doc:"Bytes stored"`
	State    string          `json:"state" enum:"whole,running,faulty,ended"`
	Fault    string          `json:"fault,omitempty"`
	Progress *BackupProgress `json:"progress,omitempty"`
}

// BackupsReport is the status of backups and log archiving.
type BackupsReport struct {
	Backups *BackupStatus `json:"backups,omitempty" doc:"Absent if the cluster takes no automatic backups"`
	Logs    []ArchivedLog `json:"logs" doc:"Log archiving status of the shards whose leaders answer"`
}
