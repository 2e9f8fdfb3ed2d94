package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// jobLedger is the record of an application's jobs outside the server. The programs append a line "EVENT JOB" to its file:
// "acked" or "raised" when a producer's call has returned or failed, and "ran" when a worker has done the job.
type jobLedger struct {
	acked  []string
	raised int
	runs   map[string]int
}

// parseLedger parses the complete lines of a ledger's file.
func parseLedger(text string) jobLedger {
	l := jobLedger{runs: map[string]int{}}
	for line := range strings.Lines(text) {
		line, complete := strings.CutSuffix(line, "\n")
		switch event, job, _ := strings.Cut(line, " "); {
		case !complete:
		case event == "acked":
			l.acked = append(l.acked, job)
		case event == "raised":
			l.raised++
		case event == "ran":
			l.runs[job]++
		}
	}
	return l
}

// missing returns the acknowledged jobs that have not run.
func (l jobLedger) missing() []string {
	return slices.DeleteFunc(slices.Clone(l.acked), func(job string) bool { return l.runs[job] > 0 })
}

// repeated returns the number of jobs that have run more than once.
func (l jobLedger) repeated() (count int) {
	for _, runs := range l.runs {
		if runs > 1 {
			count++
		}
	}
	return count
}

// jobName matches the argument of a job. Each framework stores that as plain text somewhere in the job's record.
var jobName = regexp.MustCompile(`job-\d+-end`)

// countStored returns how many of the jobs occur in a value of the database.
func countStored(ctx context.Context, addr string, db int, jobs []string) (int, error) {
	if len(jobs) == 0 {
		return 0, nil
	}
	client := redis.NewClient(&redis.Options{Addr: addr, DB: db})
	defer client.Close()
	absent := map[string]bool{}
	for _, job := range jobs {
		absent[job] = true
	}
	keys := client.Scan(ctx, 0, "", 1000).Iterator()
	for key := range keys.Vals(ctx) {
		values, err := valuesOf(ctx, client, key)
		if err != nil {
			return 0, fmt.Errorf("key %q: %w", key, err)
		}
		for _, job := range jobName.FindAllString(strings.Join(values, " "), -1) {
			delete(absent, job)
		}
	}
	return len(jobs) - len(absent), keys.Err()
}

// valuesOf returns the elements of a key, if its type is one in which the frameworks keep jobs.
func valuesOf(ctx context.Context, client *redis.Client, key string) ([]string, error) {
	kind, err := client.Type(ctx, key).Result()
	switch kind {
	case "list":
		return client.LRange(ctx, key, 0, -1).Result()
	case "zset":
		return client.ZRange(ctx, key, 0, -1).Result()
	case "hash":
		return client.HVals(ctx, key).Result()
	}
	return nil, err
}
