package transfer

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"

	"github.com/larder-db/larder/internal/psync"
)

// The final pass of a scan would undo the writes of other clients. A scan therefore claims the target as the initial
// copy of a Follow does (claim.go), and its databases reply READONLY until the scan ends.

// scanMark is the suffix of Stage.Source for an import by scan.
const scanMark = "#scan"

// errScanSuspended is the advice when a scan has kept its claim.
var errScanSuspended = errors.New("the import is unfinished: run it again with --existing replace" + expiryNote)

func isScan(s *psync.Stage) bool { return strings.HasSuffix(s.Source, scanMark) }

// planClaim checks that the scan may claim its databases, and returns the follower with which it does so. It changes
// nothing. The caller must close the follower's target, unless there is an error.
func (o *Scan) planClaim(all []*scanner) (f *follower, err error) {
	f = &follower{Follow: &Follow{Import: o.Import}, importDialer: o.Dialer, masters: []*master{{}}, scans: true}
	f.importDialer.Importing = true
	if f.target, err = Connect(&f.Dialer, o.To); f.target == nil {
		return nil, err
	}
	inUse := map[int]keyCounts{}
	for _, s := range all {
		maps.Copy(inUse, s.initialDatabases)
	}
	if err == nil {
		err = f.locate(func() (map[int]keyCounts, error) { return inUse, nil })
	}
	if err == nil && f.claims == nil {
		err = f.checkPlacement()
	}
	if err == nil {
		err = f.prepareCopy()
	}
	if err != nil {
		f.target.Close()
		return nil, err
	}
	return f, nil
}

// claimForScan makes the import's databases reject the writes of other clients, and puts the scanners' connections in
// importer mode. It calls onLost if the claim disappears. The caller must call release at the end, unless there is an error.
func (f *follower) claimForScan(ctx context.Context, all []*scanner, onLost func()) (release func(keepClaim bool) error, err error) {
	if err := f.beginImportMode(); err != nil {
		return nil, err
	}
	if err := f.claim(ctx); err != nil {
		return nil, errors.Join(err, f.release())
	}
	for _, s := range all {
		s.targetDialer, s.claims, s.isAlone = &f.importDialer, f.claims, f.stage.Alone
		s.closeTarget()
	}
	watching, stopWatching := context.WithCancel(context.Background())
	var watch sync.WaitGroup
	isLost := false
	watch.Go(func() {
		f.watchClaim(watching, f.stage.String(), func() {
			isLost = true
			onLost()
		})
	})
	return func(keepClaim bool) error {
		stopWatching()
		watch.Wait()
		if keepClaim && !isLost {
			return errScanSuspended
		}
		return f.endScan()
	}, nil
}

// endScan makes the target writable again, unless another importer has claimed it. It returns errImportLost if the
// claim has not lasted.
func (f *follower) endScan() error {
	now, err := f.target.stage()
	if err != nil { // the connection has been idle since the claim
		now, err = f.target.stage()
	}
	switch {
	case err == nil && now == nil && f.claims != nil:
		return errImportLost
	case err == nil && now == nil:
		return errors.Join(errImportLost, f.endImport())
	case err == nil && now.String() != f.stage.String():
		return errImportLost
	}
	return errors.Join(f.claims.checkNotSpread(), f.endImport())
}
