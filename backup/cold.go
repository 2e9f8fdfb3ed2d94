package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// Objects in cold storage, such as Glacier, are listed but cannot be read. The listing shows their storage class. It shows the same
// after they have been retrieved, and some stores serve such classes directly, so a read decides.

var errColdStorage = errors.New("it is in cold storage, such as Glacier: retrieve the objects first, and exempt the location from that lifecycle rule")

// isCold reports whether the object's storage class may require a retrieval before a read.
func (o Object) isCold() bool { return o.StorageClass == "GLACIER" || o.StorageClass == "DEEP_ARCHIVE" }

// probeCold reads the first and the last of some cold objects. Reading all would take as long as a restore.
func (p *Location) probeCold(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	for _, name := range slices.Compact([]string{names[0], names[len(names)-1]}) {
		if _, err := p.bucket.get(ctx, name, nil); err != nil {
			return fmt.Errorf("%d objects have a cold storage class: %w", len(names), err)
		}
	}
	return nil
}

// CheckStorage returns b.Fault, or an error if the backup's objects are in cold storage.
func (b *Backup) CheckStorage(ctx context.Context) error {
	if b.Fault != nil {
		return b.Fault
	}
	return b.location.probeCold(ctx, b.coldObjects)
}

// checkStorage is Backup.CheckStorage for all objects of a plan. It also notices a file system that was unmounted while the log was
// listed, which looks like a location without a log.
func (p *Plan) checkStorage(ctx context.Context) error {
	if err := cmp.Or(p.Backup.Reachable(ctx), p.Backup.CheckStorage(ctx)); err != nil {
		return fmt.Errorf("backup %s cannot be restored: %w", p.Backup.Name, err)
	}
	var cold []string
	for _, s := range p.Shards {
		for _, chunk := range s.Log {
			if chunk.isCold {
				cold = append(cold, chunk.Name())
			}
		}
	}
	if err := p.location.probeCold(ctx, cold); err != nil {
		return fmt.Errorf("the archived log cannot be restored: %w", err)
	}
	return nil
}
