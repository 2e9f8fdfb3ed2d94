package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/push"
)

// audienceOf describes the current subscribers for a script command in a shard. p is nil for a function.
func audienceOf(hub *pubsub.Hub, sh *node.Shard, desc *command.Command, args [][]byte, p *script.Program) command.Audience {
	return push.AudienceOf(hub, args[3:], func() bool { return mayUsePubSub(sh, desc, args, p) })
}

// mayUsePubSub reports whether a script's source or arguments name PUBLISH, SPUBLISH or PUBSUB.
func mayUsePubSub(sh *node.Shard, desc *command.Command, args [][]byte, p *script.Program) bool {
	if desc.ByFunction() {
		p = command.FunctionLibrary(sh.Engine.Keys().Libraries(), args[1])
	}
	return push.MentionsPubSub(p, args[3:])
}

// mayPublish reports whether a command runs a script that may publish messages. sh is the local replica of its shard, or nil.
func (s *session) mayPublish(sh *node.Shard, desc *command.Command, args [][]byte) bool {
	return desc.Flags&command.RunsScript != 0 && (sh == nil && desc.ByFunction() || mayUsePubSub(sh, desc, args, s.program(desc, args)))
}
