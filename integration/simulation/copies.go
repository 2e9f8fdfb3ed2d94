package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

// A copy is a cluster that is made from the source's backups and archived log: a standby that is promoted after the
// faults, or a restore to that point in time.

// clockMargin exceeds the time by which the clock fault can move a shard's clock.
const clockMargin = 10 * time.Second

func (r *Run) backupLocation() string { return filepath.Join(r.Dir, "bucket") }

// archiveDirectives returns the directives with which the source takes backups and archives its log. Either backups
// coincide with the faults, or all faults are in the log after the first backup.
func (r *Run) archiveDirectives() []string {
	if !r.Features["archive"] {
		return nil
	}
	return []string{"--backup-to", r.backupLocation(), "--backup-log-interval", "1", "--backup-interval", pick(newRand(r.Seed, "backups"), "8", "3600", "3600")}
}

func startBackup(c *Cluster, s history.Step, _ *rand.Rand) error {
	return c.adminNode(s).call(http.MethodPost, "/v1/backups", nil, nil)
}

// awaitArchive waits until the backup location has all writes of the source. Gaps in the archive cause only one automatic
// backup per hour, so it requests one if the status reports a gap.
func (r *Run) awaitArchive() error {
	n := r.source.Members[0]
	return eventually("the archive is incomplete", func() error {
		report, err := n.status()
		if err != nil {
			return err
		}
		if report.Backups == nil || report.Backups.LastOK == 0 || len(report.Logs) < len(report.Groups)-1 {
			return fmt.Errorf("the backups are %+v, and the logs %+v", report.Backups, report.Logs)
		}
		for _, log := range report.Logs {
			if log.Behind > 0 || log.Error != "" || log.Needs > 0 {
				err = fmt.Errorf("%+v", log)
			}
		}
		if slices.ContainsFunc(report.Logs, func(log status.ArchivedLog) bool { return log.Needs > 0 }) {
			_ = n.call(http.MethodPost, "/v1/backups", nil, nil) // one may be running
			time.Sleep(time.Second)
		}
		return errors.Join(err, r.planRestore(time.Now()))
	})
}

func (r *Run) openBackupLocation() (*backup.Location, error) {
	bucket, err := backup.At(r.backupLocation(), func() uint64 { return 0 })
	if err != nil {
		return nil, err
	}
	return backup.Open(context.Background(), bucket)
}

// planRestore returns an error unless the backup location can be restored to the present.
func (r *Run) planRestore(at time.Time) error {
	ctx := context.Background()
	location, err := r.openBackupLocation()
	if err != nil {
		return err
	}
	catalog, err := location.Catalog(ctx, "", "")
	if err == nil {
		_, _, err = planTrueTime(catalog, backup.Target{At: at, Now: at})
	}
	if errors.Is(err, backup.ErrIncomplete) { // no restore point has followed the time yet
		_, err = catalog.Plan(ctx, backup.Target{})
	}
	return err
}

// planTrueTime plans a restore to a time that a correct clock has shown, and returns its value for restore-at. If steps of the
// cluster's clock make the time ambiguous, it takes the last choice that is not known to be a mistake.
func planTrueTime(h *backup.History, target backup.Target) (plan *backup.Plan, restoreAt string, err error) {
	restoreAt = target.At.UTC().Format(time.RFC3339Nano)
	plan, err = h.Plan(context.Background(), target)
	if ambiguous, is := errors.AsType[*backup.AmbiguousError](err); is {
		for i, c := range ambiguous.Choices {
			if !c.Mistaken {
				target.Choice = i + 1
			}
		}
		restoreAt += "#" + strconv.Itoa(target.Choice)
		plan, err = h.Plan(context.Background(), target)
	}
	return plan, restoreAt, err
}

// restoreTrueTime returns the value of restore-at for a time that a correct clock has shown.
func (r *Run) restoreTrueTime(at time.Time) (string, error) {
	h, err := r.readArchive()
	if err != nil {
		return "", err
	}
	_, restoreAt, err := planTrueTime(h, backup.Target{At: at})
	return restoreAt, err
}

// newCopy creates a cluster with the source's configuration. A copy of several shards has fewer nodes for the same data,
// so it gets no limits on its nodes.
func (r *Run) newCopy(name string, nodes int, directives ...string) *Cluster {
	if !r.isSharded() {
		directives = append(directives, r.settings.nodeLimits()...)
	}
	return r.newCluster(name, nodes, directives...)
}

func (r *Run) startStandby() error {
	if !r.Features["standby"] {
		return nil
	}
	if err := r.awaitArchive(); err != nil {
		return err
	}
	nodes := 1
	if r.Features["standby-damage"] {
		nodes = 3
	}
	r.standby = r.newCopy("standby", nodes, "--follow-from", r.backupLocation())
	return r.standby.start()
}

// standbyTime returns the time up to which all shards of a standby have the writes of its source, in Unix milliseconds.
// It returns 0 if a shard reports none.
func standbyTime(report *status.Report) int64 {
	if len(report.Standby) == 0 || len(report.Standby) != len(report.Groups)-1 {
		return 0
	}
	return slices.MinFunc(report.Standby, func(a, b metadata.StandbyShard) int { return cmp.Compare(a.Moment, b.Moment) }).Moment
}

// catchUp waits until the standby has all writes of the source. Faults of the source can leave a gap in the archive. A
// standby that reports one is replaced, as the manual advises.
func (r *Run) catchUp() error {
	now, replaced := time.Now().UnixMilli(), false
	return eventually("the standby does not catch up", func() error {
		status, err := r.standby.Members[0].status()
		if err != nil || standbyTime(&status) > now {
			return err
		}
		if !replaced && slices.ContainsFunc(r.standby.Members, reportsArchiveGap) {
			r.standby.close()
			r.addEvent(history.Event{From: r.history.Now(), Description: "replace the standby"})
			r.standby, replaced = r.newCopy("new-standby", 1, "--follow-from", r.backupLocation()), true
			err = r.standby.start()
		}
		return errors.Join(err, fmt.Errorf("%+v", status.Standby))
	})
}

func reportsArchiveGap(n *Node) bool {
	text := n.info("standby_last_error")
	return strings.Contains(text, backup.ErrLogHole.Error()) || strings.Contains(text, backup.ErrLaterBackup.Error())
}

// promoteStandby checks that the standby recovers and reaches the source's data, and then promotes it.
func (r *Run) promoteStandby() error {
	if r.standby == nil {
		return nil
	}
	if err := r.standby.awaitRecovery(); err != nil {
		return fmt.Errorf("standby: %w", err)
	}
	if err := r.awaitArchive(); err != nil {
		return err
	}
	if err := r.catchUp(); err != nil {
		return err
	}
	if err := awaitSameData(slices.Concat(r.source.Members, r.standby.Members)); err != nil {
		return fmt.Errorf("standby: %w", err)
	}
	return eventually("the standby cannot be promoted", func() error {
		return r.standby.Members[0].call(http.MethodPost, "/v1/promote", admin.PromoteRequest{KeepSource: true}, nil)
	})
}

// chooseRestoreTime returns a restorable point in time at which the source has the data that the workloads have verified.
func (r *Run) chooseRestoreTime() (at time.Time, err error) {
	if !r.Features["archive"] {
		return at, nil
	}
	if err := r.awaitArchive(); err != nil || !r.Features["restore"] {
		return at, err
	}
	margin := 2 * time.Second
	if r.Features["clock"] {
		margin = clockMargin
	}
	time.Sleep(margin)
	at = time.Now()
	time.Sleep(margin)
	return at, nil
}

// readArchive returns the contents of the backup location.
func (r *Run) readArchive() (*backup.History, error) {
	location, err := r.openBackupLocation()
	if err != nil {
		return nil, err
	}
	return location.History(context.Background(), "", "")
}

// plansPerSpan is the number of times in each restorable interval that verifyArchive checks.
const plansPerSpan = 50

// verifyArchive cuts the power of the backup location, and verifies its log. It then plans restores to times that larder backup list
// shows as restorable, which is much cheaper than restoring them.
func (r *Run) verifyArchive() error {
	if !r.Features["archive"] {
		return nil
	}
	server := mounted.Load()
	server.reboot(server.disk.Load(), 0, 0)
	h, err := r.readArchive()
	if err != nil {
		return err
	}
	if len(h.Spans()) == 0 {
		return errors.New("no time is restorable")
	}
	if err := h.Verify(context.Background()); err != nil {
		return err
	}
	if err := h.CheckEnd(context.Background()); err != nil && len(h.Holes()) == 0 {
		return err
	}
	if err := h.CheckHoles(context.Background()); err != nil {
		return err
	}
	if r.Features.hasAny("clock", "wrong-start", "reset-clock", "clock-offset", "ordinary-day") { // a date may then be ambiguous
		return nil
	}
	for _, span := range h.Spans() {
		for at := span.From; at <= span.To; at += (span.To-span.From)/plansPerSpan + 1 {
			plan, err := h.Plan(context.Background(), backup.Target{At: time.UnixMilli(at)})
			if err != nil {
				return err
			}
			if err := plan.Fault(); err != nil {
				return err
			}
			for _, s := range plan.Shards {
				if s.EndsBefore != 0 {
					return fmt.Errorf("a restore to %s ends at %s in shard %d, before migration %d", backup.Moment(at), backup.Moment(s.Clock), s.State.ID, s.EndsBefore)
				}
			}
		}
	}
	return nil
}

// verifyCopies stops the source and restores it. All copies must have the verified data and settings, and keep them.
func (r *Run) verifyCopies(restoreAt time.Time) error {
	r.source.close()
	if err := r.verifyArchive(); err != nil {
		return fmt.Errorf("the archive after a power failure: %w", err)
	}
	if r.standby != nil {
		if err := r.verifyCopy(r.standby); err != nil {
			return fmt.Errorf("promoted standby: %w", err)
		}
	}
	if r.Features["restore"] {
		at, err := r.restoreTrueTime(restoreAt)
		if err != nil {
			return err
		}
		restored := r.newCopy("restored", 1, "--restore-from", r.backupLocation(), "--restore-at", at)
		if err = restored.start(); err == nil {
			err = r.verifyCopy(restored)
		}
		if err != nil {
			return fmt.Errorf("restored cluster: %w", err)
		}
	}
	if r.ledger != nil && r.Features["archive"] {
		return r.ledger.verifyRestores()
	}
	return nil
}

// verifyCopy checks a copy twice, and stops it. Idle nodes take much of a run's CPU time, so a copy with several nodes is
// observed for a shorter time.
func (r *Run) verifyCopy(c *Cluster) error {
	defer c.close()
	for _, delay := range []time.Duration{0, r.CopyObservation / time.Duration(len(c.Members))} {
		time.Sleep(delay)
		err := r.settings.verifyCopy(c)
		if err == nil {
			err = r.eachWorkload(func(w workload) error { return w.verifyCopy(c) })
		}
		if err != nil {
			return fmt.Errorf("after a delay of %v: %w", delay, err)
		}
	}
	return nil
}
