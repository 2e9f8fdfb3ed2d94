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

	"github.com/larder-db/larder/internal/test/long"
)

// office is an application that enqueues asynq tasks and processes them.
type office struct {
	t         *testing.T
	client    *redis.Client
	enqueuer  *asynq.Client
	inspector *asynq.Inspector
	done      atomic.Int64
}

func newOffice(t *testing.T, nodes []*server) *office {
	client := sentinelClientOf(t, nodes)
	return &office{t: t, client: client, enqueuer: asynq.NewClientFromRedisClient(client), inspector: asynq.NewInspectorFromRedisClient(client)}
}

// ProcessTask processes a task, whose payload is the time at which it is due.
func (o *office) ProcessTask(ctx context.Context, task *asynq.Task) error {
	retried, _ := asynq.GetRetryCount(ctx)
	switch task.Type() {
	case "late":
		var due time.Time
		if err := due.UnmarshalBinary(task.Payload()); err != nil || time.Now().Unix() < due.Unix() { // asynq has a resolution of one second
			o.t.Errorf("a task ran before its due time %v (%v)", due, err)
		}
	case "stubborn":
		if retried < 2 {
			return errors.New("not yet")
		}
	case "endless":
		<-ctx.Done()
		return ctx.Err()
	}
	if _, err := task.ResultWriter().Write([]byte("done: " + task.ResultWriter().TaskID())); err != nil {
		return err
	}
	o.done.Add(1)
	return nil
}

// open starts workers. The returned function stops them, and waits for their running tasks.
func (o *office) open() (end func()) {
	o.t.Helper()
	workers := asynq.NewServerFromRedisClient(o.client, asynq.Config{
		Concurrency: 8, TaskCheckInterval: 10 * time.Millisecond, DelayedTaskCheckInterval: 10 * time.Millisecond,
		RetryDelayFunc:  func(int, error, *asynq.Task) time.Duration { return 0 },
		ShutdownTimeout: patience, LogLevel: asynq.FatalLevel,
	})
	if err := workers.Start(o); err != nil {
		o.t.Fatal(err)
	}
	end = sync.OnceFunc(workers.Shutdown)
	o.t.Cleanup(end)
	return end
}

// give enqueues a task, and retries on errors. The task's ID prevents duplicates.
func (o *office) give(ctx context.Context, id, kind string, options ...asynq.Option) error {
	due := time.Now()
	if kind == "late" {
		due = due.Add(time.Second)
	}
	payload, err := due.MarshalBinary()
	if err != nil {
		return err
	}
	options = append([]asynq.Option{asynq.TaskID(id), asynq.ProcessAt(due), asynq.MaxRetry(100), asynq.Retention(time.Hour)}, options...)
	return persist(ctx, func() error {
		_, err := o.enqueuer.EnqueueContext(ctx, asynq.NewTask(kind, payload), options...)
		if errors.Is(err, asynq.ErrTaskIDConflict) {
			return nil
		}
		return err
	})
}

// isDone waits until a task has completed and its result is stored.
func (o *office) isDone(id string) {
	o.t.Helper()
	eventually(o.t, "the task "+id+" is done", func() bool {
		info, err := o.inspector.GetTaskInfo("default", id)
		return err == nil && info.State == asynq.TaskStateCompleted && string(info.Result) == "done: "+id
	})
}

// The leader is killed while plain, delayed and retried tasks are processed. Every task must complete and store its result.
func TestAsynqAcrossFailover(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	nodes := startMembers(t, 3, failover)
	o := newOffice(t, nodes)
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	end := o.open()

	// A unique task blocks duplicates until it has completed.
	unique := func(id string) error {
		_, err := o.enqueuer.EnqueueContext(ctx, asynq.NewTask("unique", nil), asynq.TaskID(id), asynq.Unique(time.Hour),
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
			for _, kind := range []string{"plain", "late", "stubborn"} {
				select {
				case <-stop:
					return
				default:
				}
				id := fmt.Sprint(kind, i)
				if err := o.give(ctx, id, kind); err != nil {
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
		before := o.done.Load()
		eventually(t, "tasks complete "+when, func() bool { return o.done.Load() >= before+100 })
	}
	awaitProgress("initially")
	leader, _ := leaderOf(t, nodes)
	leader.kill()
	awaitProgress("after the leader was killed")
	stopProducer()

	eventually(t, "a second unique task is refused", func() bool { return errors.Is(unique("second"), asynq.ErrDuplicateTask) })
	if err := o.inspector.RunTask("default", "first"); err != nil {
		t.Error(err)
	}
	o.isDone("first")
	if err := unique("second"); err != nil {
		t.Errorf("enqueueing a unique task after its duplicate completed: %v", err)
	}

	// Workers receive cancellations through Pub/Sub.
	if err := o.give(ctx, "endless", "endless", asynq.MaxRetry(0)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a task is cancelled", func() bool {
		info, err := o.inspector.GetTaskInfo("default", "endless")
		return o.inspector.CancelProcessing("endless") == nil && err == nil && info.State == asynq.TaskStateArchived
	})

	// Tasks that the old leader dequeued, but whose replies were lost, are retried when their leases expire. Expire the leases now.
	end()
	leased, err := o.client.ZRange(ctx, "asynq:{default}:lease", 0, -1).Result()
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range leased {
		o.client.ZAddXX(ctx, "asynq:{default}:lease", redis.Z{Score: 1, Member: id})
	}
	o.open()
	for _, id := range enqueued {
		o.isDone(id)
	}
	t.Logf("%d tasks, of which %d were retried after their lease expired", len(enqueued), len(leased))
}
