package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"strconv"
	"time"
)

// The queues benchmark runs a producer and a worker of each job framework while the leader of three nodes fails again and again.
// One group of applications uses a follower that stays up. The other uses the leader through a load balancer.
// Each runs with the default of REDELIVER and with yes, in databases of their own.
// The two other nodes lead and fail in turn, so that the balancer has always just moved its clients to the next victim.

const (
	queuesCalm = 8 * time.Second // before each fault; workers reconnect in that time
	// A frozen node gets new connections until three health checks have failed, as in docs/production.md. It is killed later.
	queuesHealthChecks = 3 * time.Second
	queuesFreeze       = 6 * time.Second
	// queuesDrain is the minimum time for which workers run after the producers. BullMQ takes up a stalled job within a minute.
	queuesDrain = 70 * time.Second
	// queuesIdle is the time without progress after which a worker is assumed to have no backlog.
	queuesIdle = 3 * time.Second
)

// queuesOptions are the flags of the queues benchmark.
type queuesOptions struct {
	python, nodeModules string
	faults              int
}

func (o *queuesOptions) register() {
	flag.StringVar(&o.python, "queues-python", "bin/queues/bin/python", "queues: a Python with Celery, RQ and Huey")
	flag.StringVar(&o.nodeModules, "queues-node", cmp.Or(os.Getenv("LARDER_IOREDIS"), "bin/node"), "queues: directory with the node_modules that contain BullMQ")
	flag.IntVar(&o.faults, "queues-faults", 0, "queues: number of faults, which kill and freeze the leader in turn; default 20, or 2 with -quick")
}

// complete fills in the defaults and validates the options.
func (o *queuesOptions) complete(quick bool) error {
	if quick {
		o.faults = cmp.Or(o.faults, 2)
	}
	if o.faults = cmp.Or(o.faults, 20); o.faults < 1 {
		return errors.New("-queues-faults must be at least 1")
	}
	return nil
}

// queuesRun is the state of the queues benchmark.
type queuesRun struct {
	*cluster
	survivor     *server
	victim, next *server // the node that fails next, and the one after it
	balancer     *balancer
}

// queues runs the queues benchmark.
func (b *bench) queues() error {
	frameworks, err := b.findFrameworks()
	if err != nil {
		return err
	}
	c, err := b.startCluster(voters, voters, "--databases", "32")
	if err != nil {
		return err
	}
	defer c.destroy()
	r := &queuesRun{cluster: c, victim: c.nodes[0], survivor: c.nodes[1], next: c.nodes[2]}
	if r.balancer, err = startBalancer(r.victim.addr(), r.next.addr()); err != nil {
		return err
	}
	defer r.balancer.close()

	groups, err := r.newGroups(frameworks)
	if err != nil {
		return err
	}
	var all []*queueApp
	for _, g := range groups {
		all = append(all, g.apps...)
	}
	for _, app := range all {
		defer app.stop()
		if err := app.start(b); err != nil {
			return fmt.Errorf("%s: %w", app.name, err)
		}
	}
	for fault := range b.queuesOptions.faults {
		fmt.Fprintf(os.Stderr, "fault %d of %d\n", fault+1, b.queuesOptions.faults)
		if err := r.failLeader(fault%2 == 1); err != nil {
			return fmt.Errorf("fault %d: %w; %s", fault+1, err, c.logs())
		}
	}
	if err := errors.Join(b.sleep(queuesCalm), b.drainQueues(all)); err != nil {
		return err
	}
	for _, g := range groups {
		err = errors.Join(err, r.reportGroup(g.name, g.apps, g.exact))
	}
	return err
}

// queueGroup has one application of each framework.
type queueGroup struct {
	name  string
	exact bool // all failures must be hidden from it
	apps  []*queueApp
}

// newGroups configures a database for each framework, node and value of REDELIVER.
func (r *queuesRun) newGroups(frameworks []*framework) (groups []queueGroup, err error) {
	db := 0
	for _, redeliver := range []string{"default", "yes"} {
		for _, survives := range []bool{true, false} {
			node, addr := "the failing node", r.balancer.addr()
			if survives {
				node, addr = "a surviving node", r.survivor.addr()
			}
			g := queueGroup{name: fmt.Sprintf("on %s with REDELIVER %s", node, redeliver), exact: survives}
			for _, f := range frameworks {
				db++
				if err := r.survivor.probe(fmt.Sprintf("DB.CONFIG %d REDELIVER %s\r\n", db, redeliver), "+OK"); err != nil {
					return nil, err
				}
				g.apps = append(g.apps, &queueApp{framework: f, addr: addr, db: db})
			}
			groups = append(groups, g)
		}
	}
	return groups, nil
}

// failLeader makes the victim the leader, kills or freezes it, and restarts it.
func (r *queuesRun) failLeader(freeze bool) error {
	if err := errors.Join(r.b.sleep(queuesCalm), r.transferToVictim()); err != nil {
		return err
	}
	if freeze {
		if err := errors.Join(r.freeze(r.victim), r.b.sleep(queuesHealthChecks)); err != nil {
			return err
		}
		r.balancer.swap()
		if err := r.b.sleep(queuesFreeze - queuesHealthChecks); err != nil {
			return err
		}
	} else {
		r.balancer.swap() // open connections stay on the victim
	}
	r.victim.kill()
	if err := r.b.sleep(time.Second); err != nil {
		return err
	}
	if err := r.victim.launch(); err != nil {
		return err
	}
	if err := r.victim.await(r.b.ctx, "PING\r\n", "+PONG"); err != nil {
		return err
	}
	r.victim, r.next = r.next, r.victim
	return r.awaitCaughtUp()
}

// transferToVictim waits until the victim has led for a second.
func (r *queuesRun) transferToVictim() error {
	return r.b.poll(clusterTimeout, time.Second, func() (bool, error) {
		leader, err := r.leader()
		if err != nil {
			return false, err
		}
		if leader != r.victim {
			_ = leader.probe("FAILOVER TO 127.0.0.1 "+strconv.Itoa(r.victim.port)+"\r\n", "+OK") // the next poll tries again
			return false, nil
		}
		if err := r.b.sleep(time.Second); err != nil {
			return false, err
		}
		leader, err = r.leader()
		return leader == r.victim, err
	})
}

// drainQueues stops the producers, lets the workers run the remaining jobs, and stops them too.
func (b *bench) drainQueues(apps []*queueApp) error {
	for _, app := range apps {
		if err := app.stopProducer(); err != nil {
			return fmt.Errorf("%s: %w", app.name, err)
		}
	}
	if err := b.sleep(queuesDrain); err != nil {
		return err
	}
	for _, app := range apps {
		if err := b.awaitBacklog(app); err != nil {
			return fmt.Errorf("%s: %w", app.name, err)
		}
		app.stop()
	}
	return nil
}

// awaitBacklog waits while the number of missing jobs falls. RQ's worker forks for each job, and can be slower than its producer.
func (b *bench) awaitBacklog(app *queueApp) error {
	previous := math.MaxInt
	for {
		l, err := app.readLedger()
		if err != nil {
			return err
		}
		missing := len(l.missing())
		if missing == 0 || missing >= previous {
			return nil
		}
		fmt.Fprintf(os.Stderr, "%s in database %d: %d jobs have not run yet\n", app.name, app.db, missing)
		previous = missing
		if err := b.sleep(queuesIdle); err != nil {
			return err
		}
	}
}

// reportGroup reports the sums of a group's counts, and notes those of each framework. exact is set if all failures must be hidden.
func (r *queuesRun) reportGroup(group string, apps []*queueApp, exact bool) error {
	titles := []string{"acknowledged jobs", "lost", "stored, but not run", "run twice", "exceptions in producers", "exits of workers"}
	sums := make([]int, len(titles))
	for _, app := range apps {
		l, err := app.readLedger()
		if err != nil {
			return err
		}
		missing := l.missing()
		stored, err := countStored(r.b.ctx, r.survivor.addr(), app.db, missing)
		if err != nil {
			return fmt.Errorf("%s: %w", app.name, err)
		}
		lost, twice := len(missing)-stored, l.repeated()
		for i, n := range []int{len(l.acked), lost, stored, twice, l.raised, app.exits} {
			sums[i] += n
		}
		r.b.report.note("%s %s %s: %d acknowledged, %d lost, %d stored but not run, %d run twice, %d exceptions, %d exits.",
			app.name, app.version, group, len(l.acked), lost, stored, twice, l.raised, app.exits)
	}
	for i, title := range titles {
		if exact && i > 0 {
			r.b.report.wantZero(group+": "+title, sums[i])
		} else {
			r.b.report.value(group+": "+title, "", float64(sums[i]), 0, 0)
		}
	}
	return nil
}
