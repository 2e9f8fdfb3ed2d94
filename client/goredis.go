package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// FromGoRedis returns a DB that uses an existing go-redis client. Close does not close that client. Unlike a DB from
// Open, it has no near cache, and callers that wait for a lock are not served in order.
func FromGoRedis(client redis.UniversalClient) *DB { return fromGoRedis(client, defaultTimeout) }

func fromGoRedis(client redis.UniversalClient, timeout time.Duration) *DB {
	return newDB(timeout, func(context.Context, func([]string)) (conn, error) { return goRedisConn{client}, nil })
}

// goRedisConn is a conn over go-redis.
type goRedisConn struct {
	client redis.UniversalClient
}

// noRetryCmd is a command that go-redis does not retry.
type noRetryCmd struct{ *redis.Cmd }

func (noRetryCmd) NoRetry() bool { return true }

func (c goRedisConn) do(ctx context.Context, commands []command, answers []answer) {
	cmds := make([]*redis.Cmd, len(commands))
	cmders := make([]redis.Cmder, len(commands))
	for i, cmd := range commands {
		cmds[i] = goRedisCommand(ctx, cmd)
		cmders[i] = cmds[i]
		if !cmd.idempotent {
			cmders[i] = noRetryCmd{cmds[i]}
		}
	}
	if len(cmders) == 1 {
		_ = c.client.Process(ctx, cmders[0]) // the error is also stored in the command
	} else {
		_, _ = c.client.Pipelined(ctx, func(p redis.Pipeliner) error {
			for _, cmder := range cmders {
				if err := p.Process(ctx, cmder); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for i, cmd := range cmds {
		value, err := cmd.Result()
		var reply redis.Error
		switch {
		case errors.Is(err, redis.Nil):
			err = nil
		case errors.As(err, &reply):
			err = newReplyError(reply.Error())
		}
		answers[i] = answer{value: value, err: err}
	}
}

// goRedisCommand builds a go-redis command. It sets the key's position, because go-redis does not know Larder's
// commands.
func goRedisCommand(ctx context.Context, cmd command) *redis.Cmd {
	args := make([]any, len(cmd.args))
	for i, arg := range cmd.args {
		args[i] = arg
	}
	built := redis.NewCmd(ctx, args...)
	if cmd.key != "" {
		built.SetFirstKeyPos(int8(1 + slices.Index(cmd.args[1:], cmd.key)))
	}
	return built
}

func (goRedisConn) tracks() bool { return false }

// maxBlock stays below the default read timeout of go-redis.
func (goRedisConn) maxBlock() time.Duration { return time.Second }

func (goRedisConn) close() {}
