// Package session serves clients: it parses their commands, routes and runs them, and sends the replies in order. Each
// client has a session, which belongs to one event loop. The state of a loop and of its sessions is accessed only on
// the loop's goroutine; other goroutines post functions to it.
//
// # Terms
//
//   - A data command is in the engine's table and runs against a shard. A server command (Descriptor) runs on the event loop.
//   - A call is a request that was added to a batch or forwarded to the leader. It is unfinished until its reply has
//     returned.
//   - A forwarded client is connected to another node, which sends its commands to this one.
//   - A database is whole if one shard has all its keys, and otherwise spread.
//   - A key is due if its TTL has passed but the log has not deleted it yet.
//
// # The path of a request
//
// Every command is a request (request.go), and passes the same four stages. A rule for all commands belongs in one of them:
//
//	start.go    once           quota, argument rewriting, CLIENT REPLY; call count, MONITOR, audit log
//	gate*.go    each attempt   permissions, pause, route, slot; leadership for reads; checkWrite for all writes
//	run*.go     one executor   the loop, a worker, a batch, or the leader (forward.go); internal/readplan chooses for reads
//	finish.go   once           reply, errors, duration, slow log, lookups, keymiss events, hot keys, WAIT position
//
// A function that handles a request returns a step. After retry, the session keeps the request, and attempts it again when its
// wait or its unfinished calls have ended. Executors apply no rules of their own.
//
// # Files
//
//	host, loop*, session*   the state of the process, of an event loop and of a client
//	client*                 the API for handlers of server commands; per-client settings; internal/clientinfo has the line of
//	                        CLIENT LIST and the traits of libraries, and internal/fieldsets the state of HIMPORT
//	console                 the connections of the web console, and its edits
//	command_*               the command table; parsing; commands on several shards
//	route*                  acting on the decisions of package route; internal/stalemap helps cluster clients with an outdated map
//	batch*                  the commands of one event loop iteration as one log entry
//	read*                   the driver of internal/readplan, and its executors, with internal/coldkeys, internal/batchreads and
//	                        internal/viewread; the read lock, leadership confirmation, and the choice of a replica
//	write_unchanged         writes that change nothing, and run as reads; internal/readplan predicts them
//	reply_*                 large replies; internal/replies has their order, and the limits on output
//	wait*                   blocking; wait.go explains how to add a kind of wait; internal/timers has deadlines and polls, and
//	                        internal/acks evaluates WAIT
//	drain                   closing connections between commands when the server stops
//	redelivery              tickets for pops; internal/tickets finds out whether their replies have reached the client
//	worker_*                work that must not run on an event loop, in the pools of package workers
//	transaction*            MULTI, EXEC and WATCH; internal/multi has the queue and its memory
//	script_*                where scripts run; internal/readplan has their allowance in batches, package scriptcache their sources, and
//	                        internal/push the subscribers that their entries list
//	forward*                forwarding commands to leaders, over internal/uplink and traced by internal/witness; the leader keeps
//	                        the state of a forwarded client in package origin
//	acl_*                   applying package accounts: users, logins, permissions, quotas and the audit log
//	cache_*                 leases, locks and rate limits of the CACHE commands
//	pubsub_*                messages; internal/outbox has their order, and internal/push the subscriptions and keyspace notifications
//	tracking*               client-side caching, with package tracking
//	replication_*           replication to and from Redis
//	stats_*                 feeding package stats (INFO, SLOWLOG, COMMANDLOG), internal/responses (response
//	                        times and their waits), HOTKEYS and the load of slots
//	monitor*, traffic       MONITOR, with internal/push; the check before a move, with package traffic
package session
