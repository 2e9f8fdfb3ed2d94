package commands

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// migrateDescriptors returns the descriptor of MIGRATE. See migrate_transfer.go for how keys are moved.
func (p *Process) migrateDescriptors() []session.Descriptor {
	return []session.Descriptor{{
		Name: "MIGRATE", Arity: -6, Flags: command.Write | command.MovableKeys, Traits: command.KeyPlaceholder, Group: "generic", Since: "2.6.0", Extra: "keyspace dangerous",
		Keys: []command.KeySpec{
			{First: 3, Last: 3, Step: 1, Use: command.RW | command.Access | command.Delete},
			{
				Keyword: "KEYS", From: -2, Last: -1, Step: 1, Use: command.RW | command.Access | command.Delete | command.Incomplete,
				Over: []command.Operands{{Word: "AUTH", Count: 1}, {Word: "AUTH2", Count: 2}}, Shown: true, Begin: 6,
			},
		},
		Summary: "Moves or copies keys to another server.", Tips: []string{"nondeterministic_output"},
		Run: p.migrate, KeysOf: migrateKeys, Secret: migrateSecret, Alone: true,
	}}
}

// migrateOptions holds the parsed arguments of MIGRATE.
type migrateOptions struct {
	toHost, port  string
	db            []byte // the target database
	timeout       time.Duration
	copy, replace bool
	login         [][]byte // the AUTH command for the target, or nil
	keys          [][]byte
}

// defaultMigrateTimeout replaces a timeout of zero or less, as in Redis.
const defaultMigrateTimeout = time.Second

// parseMigrate parses the arguments of MIGRATE. On failure it returns an error text.
func parseMigrate(args [][]byte) (t migrateOptions, errText string) {
	t = migrateOptions{toHost: string(args[1]), port: string(args[2]), db: args[4], keys: args[3:4]}
	for i := 6; i < len(args); i++ {
		switch more := len(args) - i - 1; {
		case resp.IsWord(args[i], "COPY"):
			t.copy = true
		case resp.IsWord(args[i], "REPLACE"):
			t.replace = true
		case resp.IsWord(args[i], "AUTH") && more >= 1:
			t.login = [][]byte{[]byte("AUTH"), args[i+1]}
			i++
		case resp.IsWord(args[i], "AUTH2") && more >= 2:
			t.login = [][]byte{[]byte("AUTH"), args[i+1], args[i+2]}
			i += 2
		case resp.IsWord(args[i], "KEYS"):
			if len(args[3]) > 0 {
				return t, "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
			}
			t.keys = args[i+1:]
			i = len(args)
		default:
			return t, reply.Syntax
		}
	}
	ms, ok := value.ParseInt(args[5])
	if _, dbOK := value.ParseInt(args[4]); !ok || !dbOK {
		return t, reply.NotInteger
	}
	if t.timeout = time.Duration(min(ms, maxTimeoutMillis)) * time.Millisecond; ms <= 0 {
		t.timeout = defaultMigrateTimeout
	}
	return t, ""
}

// migrateSecret marks the credentials in the AUTH and AUTH2 options of MIGRATE as secret.
func migrateSecret(args [][]byte) func(i int) bool {
	secret := map[int]bool{}
	for i := 6; i < len(args); i++ {
		switch {
		case resp.IsWord(args[i], "AUTH"):
			secret[i+1] = true
			i++
		case resp.IsWord(args[i], "AUTH2"):
			secret[i+1], secret[i+2] = true, true
			i += 2
		case resp.IsWord(args[i], "KEYS"):
			i = len(args)
		}
	}
	return func(i int) bool { return secret[i] }
}

// migrateKeys returns the keys of a MIGRATE command, or nil if its arguments are invalid.
func migrateKeys(args [][]byte) [][]byte {
	t, errText := parseMigrate(args)
	if errText != "" {
		return nil
	}
	return t.keys
}

// migrate implements MIGRATE. It suspends the client while a goroutine transfers the keys.
func (p *Process) migrate(c session.Client, args [][]byte, w *resp.Writer) {
	args = resp.CloneArgs(args)
	t, errText := parseMigrate(args)
	if errText != "" {
		w.Error(errText)
		return
	}
	if len(t.keys) == 0 {
		w.Simple(noKey)
		return
	}
	sh, why := c.Route(session.KeysDescriptor, append([][]byte{args[0]}, t.keys...))
	if why != nil { // the routing has changed since the command was admitted
		w.Error(why.Error())
		return
	}
	if refused := session.WriteRefusal(sh, c.DB(), c.Command().Descriptor, c.IsImporter()); refused != "" && !t.copy {
		w.Error(refused)
		return
	}
	out := &resp.Writer{RESP3: c.RESP3()}
	x := &keyMigration{migrateOptions: t, host: c.Host(), shard: sh, resets: sh.Engine.Keys().Anew(), sourceDB: c.DB()}
	end := c.Begin(args)
	p.migrations.Run(func() {
		x.run(p.migrations.ctx)
		switch {
		case x.err != nil:
			out.Error(x.err.Error())
		case x.target == nil: // none of the keys exist
			out.Simple(noKey)
		default:
			out.Simple(reply.OK)
		}
		end(out, func() {
			if x.removed {
				c.Wrote(sh)
			}
		})
	})
}

const noKey = "NOKEY"

// changedError returns the error for a key that was not deleted because it was modified during the migration.
func changedError(key []byte) error {
	return fmt.Errorf("ERR the key '%s' was modified during the transfer, so it was not deleted here; the target has its earlier value", resp.Shortened(key, resp.ShownBytes))
}
