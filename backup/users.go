package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// restorePointTrailer carries the ACL users, which are cluster metadata and so appear in no shard's log. Each restore
// point has all users in a second JSON value after its own:
//
//	{"users": base64 of the gzip of (uvarint length, line) for each user; encrypted like the log}
//
// Readers that do not know the second value ignore it.
type restorePointTrailer struct {
	Users []byte `json:"users"`
	// Databases has the limits and policies of databases, which are cluster metadata too.
	Databases []metadata.DatabaseConfig `json:"databases,omitempty"`
	// These are the fields of metadata.Cluster.
	SplitTransactions    metadata.DatabaseSet `json:"split_transactions,omitzero"`
	SplitAllTransactions metadata.DatabaseSet `json:"split_all_transactions,omitzero"`
	Version              uint64               `json:"version,omitempty"`
}

// maxUserBytes limits the decompressed size of a restore point's users. It exceeds the limit in the cluster metadata.
const maxUserBytes = 4 << 20

// SetUsers compresses and encrypts the users that are stored with a restore point, each a metadata.User.Line.
func (p *Location) SetUsers(m *RestorePoint, users [][]byte) (err error) {
	var raw []byte
	for _, line := range users {
		raw = append(binary.AppendUvarint(raw, uint64(len(line))), line...)
	}
	m.users, err = p.keys.pack(raw)
	return err
}

// pack compresses and encrypts a list of users.
func (k *keyring) pack(raw []byte) ([]byte, error) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(raw)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return k.encrypt(packed.Bytes())
}

// unpack reverses pack, for a result of up to maxBytes. name is used in errors.
func (k *keyring) unpack(name string, object []byte, maxBytes int) (raw []byte, err error) {
	packed, err := k.decrypt(name, object)
	if err != nil {
		return nil, err
	}
	r, err := gzip.NewReader(packed)
	if err == nil {
		raw, err = io.ReadAll(io.LimitReader(r, int64(maxBytes)+1))
	}
	if err != nil || len(raw) > maxBytes {
		return nil, errors.Join(fmt.Errorf("%w: %s cannot be decompressed", ErrDamaged, name), err)
	}
	return raw, nil
}

// HasUsers reports whether the restore point carries users. Those written by releases before 0.4.0 do not.
func (m *RestorePoint) HasUsers() bool { return len(m.users) > 0 }

// UsersOf decrypts and decodes the users of a restore point for which HasUsers is true.
func (p *Location) UsersOf(m *RestorePoint) (users [][]byte, err error) {
	name := "the users of the restore point at " + Moment(m.Time)
	raw, err := p.keys.unpack(name, m.users, maxUserBytes)
	if err != nil {
		return nil, err
	}
	for len(raw) > 0 {
		size, rest, err := readUvarint(raw)
		if err != nil || size > uint64(len(rest)) {
			return nil, fmt.Errorf("%w: %s are truncated", ErrDamaged, name)
		}
		users, raw = append(users, rest[:size:size]), rest[size:]
	}
	return users, nil
}

// Users returns the users at the restored point in time. found is false if the backup's manifest has the newest known ones.
func (p *Plan) Users(ctx context.Context) (users [][]byte, found bool, err error) {
	m, err := p.restorePointWithMetadata(ctx)
	if m == nil {
		return nil, false, err
	}
	users, err = p.location.UsersOf(m)
	return users, err == nil, err
}

// Databases is like Users, for the limits and policies of databases.
func (p *Plan) Databases(ctx context.Context) (list []metadata.DatabaseConfig, found bool, err error) {
	m, err := p.restorePointWithMetadata(ctx)
	if m == nil {
		return nil, false, err
	}
	return m.databases, true, nil
}

// SplitTransactions is like Users, for metadata.Cluster.SplitTransactions.
func (p *Plan) SplitTransactions(ctx context.Context) (databases metadata.DatabaseSet, found bool, err error) {
	m, err := p.restorePointWithMetadata(ctx)
	if m == nil {
		return databases, false, err
	}
	return m.splitTransactions, true, nil
}

// SplitAllTransactions is like Users, for metadata.Cluster.SplitAllTransactions.
func (p *Plan) SplitAllTransactions(ctx context.Context) (databases metadata.DatabaseSet, found bool, err error) {
	m, err := p.restorePointWithMetadata(ctx)
	if m != nil {
		databases = m.SplitAllTransactions
	}
	return databases, m != nil, err
}

// restorePointWithMetadata returns the restore point whose users the goal names, or nil if the backup's are to be used.
func (p *Plan) restorePointWithMetadata(ctx context.Context) (m *RestorePoint, err error) {
	b := p.Backup.Manifest
	switch {
	case p.Goal.UsersMark != "":
		m, err = p.location.readRestorePoint(ctx, restorePointName(p.Backup.Cluster, p.Goal.UsersMark))
	case p.Goal.UsersAt != 0:
		m, err = p.location.readComplete(ctx, p.Backup.Cluster, min(p.Goal.UsersAt, maxRestorePointTime))
	}
	if errors.Is(err, ErrNotFound) { // it was pruned since, or a release before 0.10.0 has stored the target's time in the goal
		since := min(b.Ended, p.Goal.UsersAt-dateTolerance.Milliseconds())
		m, err = p.location.Complete(ctx, p.Backup.Cluster, time.UnixMilli(since), time.UnixMilli(p.Goal.UsersAt))
	}
	if err != nil || m == nil || !m.HasUsers() || !m.follows(b) {
		return nil, err
	}
	// The backup has the users of its end, so it is too recent for a named restore point that was made while it ran.
	if p.Goal.UsersMark == "" && !m.supersedes(b) {
		return nil, nil
	}
	return m, nil
}

// SetDatabases sets the limits and policies of databases that PutCompleteWithUsers stores with the restore point.
func (m *RestorePoint) SetDatabases(list []metadata.DatabaseConfig) { m.databases = list }

// Databases returns the limits and policies of databases at a complete restore point.
func (m *RestorePoint) Databases() []metadata.DatabaseConfig { return m.databases }

// SetSplitTransactions is like SetDatabases, for metadata.Cluster.SplitTransactions.
func (m *RestorePoint) SetSplitTransactions(databases metadata.DatabaseSet) {
	m.splitTransactions = databases
}

// SplitTransactions returns metadata.Cluster.SplitTransactions at a complete restore point.
func (m *RestorePoint) SplitTransactions() metadata.DatabaseSet { return m.splitTransactions }
