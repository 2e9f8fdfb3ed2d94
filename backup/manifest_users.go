package backup

import (
	"encoding/json"
	"fmt"

	"github.com/larder-db/larder/cluster/metadata"
)

// plainUsersFormat is the format of a manifest without SealedUsers.
const plainUsersFormat = 2

// sealUsers moves the ACL users of an encrypted backup from its Metadata to SealedUsers, because their password hashes
// are unsalted. It also sets the manifest's format.
func (k *keyring) sealUsers(m *Manifest) error {
	m.Format = plainUsersFormat
	if k.isPlaintext() || m.Metadata.Users == nil {
		return nil
	}
	text, err := json.Marshal(m.Metadata.Users)
	if err != nil {
		return err
	}
	if m.SealedUsers, err = k.pack(text); err != nil {
		return fmt.Errorf("encrypt the users: %w", err)
	}
	m.Format, m.Metadata.Users = Format, nil
	return nil
}

// Metadata returns a copy of the backup's cluster metadata, including any encrypted users.
func (p *Plan) Metadata() (metadata.Cluster, error) {
	m := p.Backup.Manifest
	d := m.Metadata.Clone()
	if len(m.SealedUsers) == 0 {
		return d, nil
	}
	name := "the users of backup " + m.Name
	text, err := p.location.keys.unpack(name, m.SealedUsers, metadata.MaxBytes)
	if err != nil {
		return d, err
	}
	if err = json.Unmarshal(text, &d.Users); err == nil {
		err = d.Validate()
	}
	if err != nil {
		return d, fmt.Errorf("%w: %s: %w", ErrDamaged, name, err)
	}
	return d, nil
}
