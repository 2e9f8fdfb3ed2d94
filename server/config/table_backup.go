package config

import (
	"errors"
	"math"
	"strings"
	"time"

	urlredact "github.com/larder-db/larder/internal/redact"
)

// Backup holds the settings for automatic backups, restores and standbys. They should be the same on all nodes.
type Backup struct {
	To          string        // backup location; "" for none
	Interval    time.Duration // time between backups; 0 disables them
	LogInterval time.Duration // time between log uploads; 0 disables log archiving
	Retention   time.Duration // point-in-time restore window; 0 means forever
	EncryptTo   []string      // public keys
	Bandwidth   int64         // bytes per second; 0 means no limit
	RestoreFrom string        // backup location to bootstrap a new cluster from; "" for none
	RestoreAt   string        // point in time, as for larder restore --at; "" for the latest state
	FollowFrom  string        // backup location of the cluster that this standby follows; "" for none
	FollowDelay time.Duration // how far the standby stays behind
}

// Founding returns the backup location that a new cluster is bootstrapped from, or "" if it starts empty.
func (b *Backup) Founding() string {
	if b.FollowFrom != "" {
		return b.FollowFrom
	}
	return b.RestoreFrom
}

// FoundingName returns the name of the directive that Founding's result comes from.
func (b *Backup) FoundingName() string {
	if b.FollowFrom != "" {
		return "follow-from"
	}
	return "restore-from"
}

var backupTable = []Directive{
	{Name: "backup-to", Flags: Mutable | Protected, Default: `""`, About: "Backup location: a directory that all nodes share, or s3://BUCKET/PREFIX. Empty disables automatic backups.",
		setting: bindField(anyText{checkBackupLocation}, func(v *Values) *string { return &v.Backup.To })},
	{Name: "backup-interval", Flags: Mutable, Default: "86400", About: "Seconds between automatic backups; 0 disables them.",
		setting: bindField(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.Interval })},
	{Name: "backup-log-interval", Flags: Mutable, Default: "10", About: "Seconds between uploads of new log entries to the backup location; 0 disables log archiving.",
		setting: bindField(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.LogInterval })},
	{Name: "backup-retention", Flags: Mutable, Default: "604800", About: "Seconds for which any point in time stays restorable; 0 keeps everything.",
		setting: bindField(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.Retention })},
	{Name: "backup-encrypt-to", Flags: Mutable | Protected, Default: `""`, About: "Public age keys to encrypt backups for; empty disables encryption.",
		setting: bindField(textList{}, func(v *Values) *[]string { return &v.Backup.EncryptTo })},
	{Name: "backup-bandwidth", Flags: Mutable, Default: "0", About: "Maximum bytes per second that each node sends to the backup location; 0 means no limit.",
		setting: bindField(memory{0, math.MaxInt64}, func(v *Values) *int64 { return &v.Backup.Bandwidth })},
	{Name: "restore-from", Default: `""`, About: "Backup location from which a new cluster is restored, including one that several nodes bootstrap together. If the restore fails, no cluster is created. A data directory that has data is left unchanged.",
		setting: bindField(anyText{checkBackupLocation}, func(v *Values) *string { return &v.Backup.RestoreFrom })},
	{Name: "restore-at", Default: `""`, About: "Point in time to restore, such as 2026-12-18 03:40:00 (UTC); empty means the latest state.",
		setting: bindField(anyText{}, func(v *Values) *string { return &v.Backup.RestoreAt })},
	{Name: "follow-from", Flags: Mutable | Protected, Default: `""`, About: "Makes this cluster a standby of another: that cluster's backup-to, or larder://HOST:PORT of its admin API (larders:// for its tls-admin-port). A node of a normal cluster rejects it.",
		setting: bindField(anyText{checkBackupLocation}, func(v *Values) *string { return &v.Backup.FollowFrom })},
	{Name: "follow-delay", Flags: Mutable, Default: "0", About: "Seconds by which a standby deliberately lags behind its source.",
		setting: bindField(number[time.Duration]{0, maxInt, time.Second}, func(v *Values) *time.Duration { return &v.Backup.FollowDelay })},
}

// redactedValue returns the value of a directive without the parts of a location that may be secret.
func redactedValue(name, value string) string {
	if name == "backup-to" || name == "restore-from" || name == "follow-from" || name == "jwt-keys" ||
		name == "jwt-issuer" && strings.Contains(value, "://") {
		return urlredact.Location(value)
	}
	return value
}

// IsSecret reports whether logs must hide an argument of CONFIG SET, given the name before it.
func IsSecret(name, value string) bool {
	d := Lookup(strings.ToLower(name))
	if d == nil {
		return secretPattern.MatchString(name + " " + value)
	}
	return d.Flags&Sensitive != 0 || redactedValue(d.Name, value) != value
}

// checkBackupLocation rejects credentials in a backup location, because the directive's value is not kept secret.
func checkBackupLocation(location string) error {
	scheme, rest, isURL := strings.Cut(location, "://")
	path, _, hasQuery := strings.Cut(rest, "?")
	if isURL && strings.Contains(path, "@") {
		return errors.New("the URL must not contain credentials: set them in the environment")
	}
	if isURL && (scheme == "larder" || scheme == "larders") && hasQuery { // the errors of net/http would quote it
		return errors.New("a " + scheme + ":// URL takes no parameters: set credentials in the environment")
	}
	return nil
}
