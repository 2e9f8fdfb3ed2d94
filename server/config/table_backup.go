package config

import (
	"errors"
	"math"
	"strings"
	"time"
)

// Backup is what a cluster does of its backups by itself. All nodes are to have the same.
type Backup struct {
	To          string        // a place for backups; "" is none
	Interval    time.Duration // between backups; 0: none are taken
	LogInterval time.Duration // between parts of the log; 0: the log is not kept there
	Retention   time.Duration // back to which any moment can be restored; 0: forever
	EncryptTo   []string      // public keys
	Bandwidth   int64         // bytes a second; 0 is no bound
	RestoreFrom string        // a place for backups, for a new cluster; "" is none
	RestoreAt   string        // a moment, as larder restore --at takes it; "": the newest state
	FollowFrom  string        // a place with the backups and log of the cluster that a standby cluster follows; "": it follows none
	FollowDelay time.Duration // by which it stays behind
}

// Founding is the place that a new cluster takes its data from; "": it begins empty.
func (b *Backup) Founding() string {
	if b.FollowFrom != "" {
		return b.FollowFrom
	}
	return b.RestoreFrom
}

// FoundingName is the directive that says so.
func (b *Backup) FoundingName() string {
	if b.FollowFrom != "" {
		return "follow-from"
	}
	return "restore-from"
}

var backupTable = []Directive{
	{Name: "backup-to", Flags: Mutable | Protected, Default: `""`, About: "Where the cluster keeps its backups: a folder that all nodes see, or s3://BUCKET/PREFIX. Empty is nowhere.",
		setting: at(anyText{checkPlace}, func(v *Values) *string { return &v.Backup.To })},
	{Name: "backup-interval", Flags: Mutable, Default: "86400", About: "Seconds between backups; 0 takes none.",
		setting: at(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.Interval })},
	{Name: "backup-log-interval", Flags: Mutable, Default: "10", About: "Seconds after which new writes are kept there too; 0: only backups are.",
		setting: at(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.LogInterval })},
	{Name: "backup-retention", Flags: Mutable, Default: "604800", About: "Seconds back that any moment can be restored; 0 deletes nothing.",
		setting: at(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.Retention })},
	{Name: "backup-encrypt-to", Flags: Mutable | Protected, Default: `""`, About: "Public keys of age that backups are encrypted for; empty is none.",
		setting: at(textList{}, func(v *Values) *[]string { return &v.Backup.EncryptTo })},
	{Name: "backup-bandwidth", Flags: Mutable, Default: "0", About: "Bytes a second that a node sends to backup-to; 0 is no bound.",
		setting: at(memory{0, math.MaxInt64}, func(v *Values) *int64 { return &v.Backup.Bandwidth })},
	{Name: "restore-from", Default: `""`, About: "Where a new cluster takes its data from, also one that several nodes found together; if that fails, there is none. A folder with data is left as it is.",
		setting: at(anyText{checkPlace}, func(v *Values) *string { return &v.Backup.RestoreFrom })},
	{Name: "restore-at", Default: `""`, About: "The moment to restore, such as 2026-12-18 03:40:00; empty is the newest state.",
		setting: at(anyText{}, func(v *Values) *string { return &v.Backup.RestoreAt })},
	{Name: "follow-from", Flags: Mutable | Protected, Default: `""`, About: "The backup-to of another cluster, or larder://HOST:PORT of its admin API: this cluster follows it as its standby. A node of a normal cluster refuses it.",
		setting: at(anyText{checkPlace}, func(v *Values) *string { return &v.Backup.FollowFrom })},
	{Name: "follow-delay", Flags: Mutable, Default: "0", About: "Seconds by which a standby cluster stays behind the one that it follows.",
		setting: at(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.FollowDelay })},
}

// checkPlace refuses credentials in a place for backups: others see what a directive says.
func checkPlace(place string) error {
	_, rest, isURL := strings.Cut(place, "://")
	path, _, _ := strings.Cut(rest, "?")
	if isURL && strings.Contains(path, "@") {
		return errors.New("credentials are not part of the URL: they are taken from the environment")
	}
	return nil
}
