package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// asynqApp is an application that enqueues asynq tasks and processes them.
type asynqApp struct {
	t         *testing.T
	client    *redis.Client
	enqueuer  *asynq.Client
	inspector *asynq.Inspector
	completed atomic.Int64
}

func newAsynqApp(t *testing.T, members []*nodes.Server) *asynqApp {
	client := sentinelClientOf(t, members)
	return &asynqApp{t: t, client: client, enqueuer: asynq.NewClientFromRedisClient(client), inspector: asynq.NewInspectorFromRedisClient(client)}
}

// ProcessTask processes a task, whose payload is the time at which it is due.
func (app *asynqApp) ProcessTask(ctx context.Context, task *asynq.Task) error {
	retried, _ := asynq.GetRetryCount(ctx)
	switch task.Type() {
	case "delayed":
		var due time.Time
		if err := due.UnmarshalBinary(task.Payload()); err != nil || time.Now().Unix() < due.Unix() { // asynq has a resolution of one second
			app.t.Errorf("a task ran at %v, want it to wait until %v (%v)", time.Now(), due, err)
		}
	case "flaky":
		if retried < 2 {
			return errors.New("temporary failure")
		}
	case "blocking":
		<-ctx.Done()
		return ctx.Err()
	}
	if _, err := task.ResultWriter().Write([]byte("done: " + task.ResultWriter().TaskID())); err != nil {
		return err
	}
	app.completed.Add(1)
	return nil
}

// startWorkers starts workers. The returned function stops them, and waits for their running tasks.
func (app *asynqApp) startWorkers() (stop func()) {
	app.t.Helper()
	workers := asynq.NewServerFromRedisClient(app.client, asynq.Config{
		Concurrency: 8, TaskCheckInterval: 10 * time.Millisecond, DelayedTaskCheckInterval: 10 * time.Millisecond,
		RetryDelayFunc:  func(int, error, *asynq.Task) time.Duration { return 0 },
		ShutdownTimeout: waitTimeout, LogLevel: asynq.FatalLevel,
	})
	if err := workers.Start(app); err != nil {
		app.t.Fatal(err)
	}
	stop = sync.OnceFunc(workers.Shutdown)
	app.t.Cleanup(stop)
	return stop
}

// enqueue enqueues a task, and retries on errors. The task's ID prevents duplicates.
func (app *asynqApp) enqueue(ctx context.Context, id, kind string, options ...asynq.Option) error {
	due := time.Now()
	if kind == "delayed" {
		due = due.Add(time.Second)
	}
	payload, err := due.MarshalBinary()
	if err != nil {
		return err
	}
	options = append([]asynq.Option{asynq.TaskID(id), asynq.ProcessAt(due), asynq.MaxRetry(100), asynq.Retention(time.Hour)}, options...)
	return retryUntilSuccess(ctx, func() error {
		_, err := app.enqueuer.EnqueueContext(ctx, asynq.NewTask(kind, payload), options...)
		if errors.Is(err, asynq.ErrTaskIDConflict) {
			return nil
		}
		return err
	})
}

// awaitCompleted waits until a task has completed and its result is stored.
func (app *asynqApp) awaitCompleted(id string) {
	app.t.Helper()
	eventually(app.t, "the task "+id+" is done", func() bool {
		info, err := app.inspector.GetTaskInfo("default", id)
		return err == nil && info.State == asynq.TaskStateCompleted && string(info.Result) == "done: "+id
	})
}

// The leader is killed while plain, delayed and retried tasks are processed. Every task must complete and store its result.
func TestAsynqAcrossFailover(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	members := startMembers(t, 3, failover)
	app := newAsynqApp(t, members)
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitTimeout)
	defer cancel()
	stopWorkers := app.startWorkers()

	// A unique task blocks duplicates until it has completed.
	unique := func(id string) error {
		_, err := app.enqueuer.EnqueueContext(ctx, asynq.NewTask("unique", nil), asynq.TaskID(id), asynq.Unique(time.Hour),
			asynq.ProcessIn(time.Hour), asynq.Retention(time.Hour))
		return err
	}
	if err := unique("first"); err != nil {
		t.Fatal(err)
	}

	var enqueued []string
	var producer sync.WaitGroup
	stop := make(chan struct{})
	producer.Go(func() {
		for i := 0; ; i++ {
			for _, kind := range []string{"plain", "delayed", "flaky"} {
				select {
				case <-stop:
					return
				default:
				}
				id := fmt.Sprint(kind, i)
				if err := app.enqueue(ctx, id, kind); err != nil {
					t.Errorf("enqueueing %s: %v", id, err)
					return
				}
				enqueued = append(enqueued, id)
			}
		}
	})
	stopProducer := sync.OnceFunc(func() { close(stop); producer.Wait() })
	defer stopProducer()
	awaitProgress := func(when string) {
		t.Helper()
		before := app.completed.Load()
		eventually(t, "tasks complete "+when, func() bool { return app.completed.Load() >= before+100 })
	}
	awaitProgress("initially")
	leader, _ := awaitLeader(t, members)
	leader.Kill()
	awaitProgress("after the leader was killed")
	stopProducer()

	eventually(t, "a second unique task is refused", func() bool { return errors.Is(unique("second"), asynq.ErrDuplicateTask) })
	if err := app.inspector.RunTask("default", "first"); err != nil {
		t.Error(err)
	}
	app.awaitCompleted("first")
	if err := unique("second"); err != nil {
		t.Errorf("enqueueing a unique task after its duplicate completed: %v", err)
	}

	// Workers receive cancellations through Pub/Sub.
	if err := app.enqueue(ctx, "blocking", "blocking", asynq.MaxRetry(0)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a task is cancelled", func() bool {
		info, err := app.inspector.GetTaskInfo("default", "blocking")
		return app.inspector.CancelProcessing("blocking") == nil && err == nil && info.State == asynq.TaskStateArchived
	})

	// Tasks that the old leader dequeued, but whose replies were lost, are retried when their leases expire. Expire the leases now.
	stopWorkers()
	leased, err := app.client.ZRange(ctx, "asynq:{default}:lease", 0, -1).Result()
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range leased {
		app.client.ZAddXX(ctx, "asynq:{default}:lease", redis.Z{Score: 1, Member: id})
	}
	app.startWorkers()
	for _, id := range enqueued {
		app.awaitCompleted(id)
	}
	t.Logf("%d tasks, of which %d were retried after their lease expired", len(enqueued), len(leased))
}
