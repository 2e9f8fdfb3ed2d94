package commands

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// usage holds the syntax and the time complexity of a command, for COMMAND DOCS.
type usage struct {
	syntax     string // in the format of command.ParseSyntax
	complexity string // empty means O(1)
}

// usages holds the usage of server commands by full name. Commands that are not listed take no arguments and are O(1).
var usages = map[string]usage{
	"acl|cat":                       {syntax: "[categoryname]"},
	"acl|deluser":                   {syntax: "username...", complexity: "O(1)"},
	"acl|dryrun":                    {syntax: "username command [arg...]"},
	"acl|genpass":                   {syntax: "[bits:integer]"},
	"acl|getuser":                   {syntax: "username", complexity: "O(N)"},
	"acl|list":                      {complexity: "O(N)"},
	"acl|load":                      {complexity: "O(N)"},
	"acl|log":                       {syntax: "[operation{count:integer|RESET}]", complexity: "O(N)"},
	"acl|save":                      {complexity: "O(N)"},
	"acl|setuser":                   {syntax: "username [rule...]", complexity: "O(N)"},
	"acl|users":                     {complexity: "O(N)"},
	"auth":                          {syntax: "[username@6.0.0] password", complexity: "O(N)"},
	"bgsave":                        {syntax: "[SCHEDULE@3.2.2]"},
	"cache.list":                    {syntax: "what{LOCKS|BUILDS|LIMITS} [COUNT count:integer]", complexity: "O(N)"},
	"client|caching":                {syntax: "mode{YES|NO}"},
	"client|kill":                   {syntax: "filter{ip:port@-2.8.12|new-format{[ID client-id@2.8.12]|[TYPE normal_master_slave_pubsub{NORMAL|MASTER@3.2.0|SLAVE|REPLICA@5.0.0|PUBSUB}@2.8.12]|[USER username]|[ADDR ip:port]|[LADDR ip:port@6.2.0]|[SKIPME yes/no]|[MAXAGE maxage:integer@7.4.0]}...}", complexity: "O(N)"},
	"client|list":                   {syntax: "[TYPE normal_master_replica_pubsub{NORMAL|MASTER|REPLICA|PUBSUB}@5.0.0] [ID id(client-id...)@6.2.0]", complexity: "O(N)"},
	"client|no-evict":               {syntax: "enabled{ON|OFF}"},
	"client|no-touch":               {syntax: "enabled{ON|OFF}"},
	"client|pause":                  {syntax: "timeout:integer [mode{WRITE|ALL}@6.2.0]"},
	"client|reply":                  {syntax: "on_off_skip{ON|OFF|SKIP}"},
	"client|setinfo":                {syntax: "attr{LIB-NAME libname|LIB-VER libver}"},
	"client|setname":                {syntax: "connection-name"},
	"client|tracking":               {syntax: "status{ON|OFF} [REDIRECT client-id] [PREFIX... prefix] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"},
	"client|unblock":                {syntax: "client-id [timeout_error{TIMEOUT|ERROR}]"},
	"client|unpause":                {complexity: "O(N)"},
	"cluster|addslots":              {syntax: "slot...", complexity: "O(N)"},
	"cluster|addslotsrange":         {syntax: "start-slot_end-slot(start-slot end-slot)...", complexity: "O(N)"},
	"cluster|count-failure-reports": {syntax: "node-id", complexity: "O(N)"},
	"cluster|countkeysinslot":       {syntax: "slot"},
	"cluster|delslots":              {syntax: "slot...", complexity: "O(N)"},
	"cluster|delslotsrange":         {syntax: "start-slot_end-slot(start-slot end-slot)...", complexity: "O(N)"},
	"cluster|failover":              {syntax: "[options{FORCE|TAKEOVER}]"},
	"cluster|forget":                {syntax: "node-id"},
	"cluster|getkeysinslot":         {syntax: "slot count", complexity: "O(log(N))"},
	"cluster|keyslot":               {syntax: "key:string", complexity: "O(N)"},
	"cluster|links":                 {complexity: "O(N)"},
	"cluster|meet":                  {syntax: "ip port [cluster_bus_port@4.0.0]"},
	"cluster|nodes":                 {complexity: "O(N)"},
	"cluster|replicas":              {syntax: "node-id"},
	"cluster|replicate":             {syntax: "node-id"},
	"cluster|reset":                 {syntax: "[hard_soft{HARD|SOFT}]", complexity: "O(N)"},
	"cluster|set-config-epoch":      {syntax: "config-epoch"},
	"cluster|setslot":               {syntax: "slot subcommand{IMPORTING node-id|MIGRATING node-id|NODE node-id|STABLE}"},
	"cluster|shards":                {complexity: "O(N)"},
	"cluster|slaves":                {syntax: "node-id"},
	"cluster|slot-stats":            {syntax: "filter{SLOTSRANGE slotsrange(start-slot:integer end-slot:integer)|ORDERBY orderby(metric [LIMIT limit:integer] [order{ASC|DESC}])}", complexity: "O(N)"},
	"cluster|slots":                 {complexity: "O(N)"},
	"command":                       {complexity: "O(N)"},
	"command|docs":                  {syntax: "[command-name...]", complexity: "O(N)"},
	"command|getkeys":               {complexity: "O(N)"},
	"command|getkeysandflags":       {complexity: "O(N)"},
	"command|info":                  {syntax: "[command-name...]", complexity: "O(N)"},
	"command|list":                  {syntax: "[FILTERBY filterby{MODULE module-name|ACLCAT category|PATTERN pattern}]", complexity: "O(N)"},
	"config|get":                    {syntax: "parameter(parameter)...", complexity: "O(N)"},
	"config|set":                    {syntax: "parameter_value(parameter value)...", complexity: "O(N)"},
	"discard":                       {complexity: "O(N)"},
	"echo":                          {syntax: "message"},
	"exec":                          {complexity: "O(N)"},
	"failover":                      {syntax: "[TO target(host port [FORCE])] [ABORT] [TIMEOUT milliseconds]"},
	"hello":                         {syntax: "[arguments(protover [AUTH username_password(username password)] [SETNAME clientname])]"},
	"hotkeys|get":                   {complexity: "O(K)"},
	"hotkeys|reset":                 {complexity: "O(K)"},
	"hotkeys|start":                 {syntax: "metrics(METRICS count:integer [CPU] [NET]) [COUNT k:integer] [DURATION seconds:integer] [SAMPLE ratio:integer] [SLOTS slots(count:integer slot:integer...)]"},
	"info":                          {syntax: "[section...]"},
	"latency|graph":                 {syntax: "event"},
	"latency|histogram":             {syntax: "[command...]", complexity: "O(N)"},
	"latency|history":               {syntax: "event"},
	"latency|reset":                 {syntax: "[event...]"},
	"lolwut":                        {syntax: "[VERSION version]"},
	"memory|purge":                  {complexity: "O(N)"},
	"migrate":                       {syntax: `host port key_or_empty_string{key|empty_string=""} destination-db timeout:integer [COPY@3.0.0] [REPLACE@3.0.0] [authentication{[AUTH password@4.0.7]|[AUTH2 username_password(username password)@6.0.0]}] [KEYS key...@3.0.6]`, complexity: "O(N)"},
	"module|list":                   {complexity: "O(N)"},
	"module|load":                   {syntax: "path [arg...]"},
	"module|loadex":                 {syntax: "path [CONFIG... configs(name value)] [ARGS args(arg)...]"},
	"module|unload":                 {syntax: "name"},
	"monitor":                       {complexity: "O(N)"},
	"ping":                          {syntax: "[message]"},
	"psync":                         {syntax: "replicationid offset:integer"},
	"psubscribe":                    {syntax: "pattern(pattern)...", complexity: "O(N)"},
	"publish":                       {syntax: "channel message", complexity: "O(N+M)"},
	"pubsub|channels":               {syntax: "[pattern]", complexity: "O(N)"},
	"pubsub|numsub":                 {syntax: "[channel...]", complexity: "O(N)"},
	"pubsub|shardchannels":          {syntax: "[pattern]", complexity: "O(N)"},
	"pubsub|shardnumsub":            {syntax: "[shardchannel...]", complexity: "O(N)"},
	"punsubscribe":                  {syntax: "[pattern...]", complexity: "O(N+M)"},
	"replicaof":                     {syntax: "args{host-port(host port)|no-one(NO ONE)}"},
	"save":                          {complexity: "O(N)"},
	"script|debug":                  {syntax: "mode{YES|SYNC|NO}"},
	"script|exists":                 {syntax: "sha1...", complexity: "O(N)"},
	"script|flush":                  {syntax: "[async{ASYNC|SYNC}@6.2.0]", complexity: "O(N)"},
	"script|load":                   {syntax: "script", complexity: "O(N)"},
	"select":                        {syntax: "index"},
	"shutdown":                      {syntax: "[nosave_save{NOSAVE|SAVE}] [NOW@7.0.0] [FORCE@7.0.0] [ABORT@7.0.0]", complexity: "O(N)"},
	"slaveof":                       {syntax: "args{host-port(host port)|no-one(NO ONE)}"},
	"commandlog|get":                {syntax: "count type{SLOW|LARGE-REQUEST|LARGE-REPLY}", complexity: "O(N)"},
	"commandlog|len":                {syntax: "type{SLOW|LARGE-REQUEST|LARGE-REPLY}"},
	"commandlog|reset":              {syntax: "type{SLOW|LARGE-REQUEST|LARGE-REPLY}", complexity: "O(N)"},
	"slowlog|get":                   {syntax: "[count]", complexity: "O(N)"},
	"slowlog|reset":                 {complexity: "O(N)"},
	"spublish":                      {syntax: "shardchannel message", complexity: "O(N)"},
	"ssubscribe":                    {syntax: "shardchannel...", complexity: "O(N)"},
	"subscribe":                     {syntax: "channel...", complexity: "O(N)"},
	"sunsubscribe":                  {syntax: "[shardchannel...]", complexity: "O(N)"},
	"swapdb":                        {syntax: "index1 index2", complexity: "O(N)"},
	"unsubscribe":                   {syntax: "[channel...]", complexity: "O(N)"},
	"wait":                          {syntax: "numreplicas timeout:integer"},
	"watch":                         {syntax: "key..."},
}

// usageOf returns the usage of a data or server command. It is empty for a command that only contains subcommands.
func usageOf(e *session.Entry) usage {
	if e.Own == nil {
		return usage{e.Descriptor.Syntax, e.Descriptor.Complexity}
	}
	u := usages[e.Name]
	if u.complexity == "" && (e.Own.Run != nil || e.Own.Denied != nil) {
		u.complexity = "O(1)"
	}
	return u
}

func commandDocs(c session.Client, args [][]byte, w *resp.Writer) {
	t := c.Host().Table
	var list []*session.Entry
	if len(args) == 2 {
		list = t.All()
	}
	for _, name := range args[2:] {
		if e := t.ByFullName(name); e != nil {
			list = append(list, e)
		}
	}
	writeDocs(t, w, list)
}

// writeDocs writes the COMMAND DOCS map for the given commands, including their subcommands.
func writeDocs(t *session.Table, w *resp.Writer, list []*session.Entry) {
	w.Map(len(list))
	for _, e := range list {
		w.BulkString(e.Name)
		u := usageOf(e)
		arguments, err := command.ParseSyntax(u.syntax)
		if err != nil { // an invalid syntax string, which the tests catch
			arguments = nil
		}
		subs := t.Subs(e)
		m := replyMap{w: w}
		m.text("summary", e.Descriptor.Summary)
		m.text("since", e.Descriptor.Since)
		m.text("group", e.Descriptor.Group)
		m.text("complexity", u.complexity)
		m.add("arguments", len(arguments) > 0, func() { writeArguments(w, arguments) })
		m.add("subcommands", len(subs) > 0, func() { writeDocs(t, w, subs) })
		m.write()
	}
}

// writeArguments writes the arguments field of COMMAND DOCS.
func writeArguments(w *resp.Writer, list []command.Argument) {
	w.Array(len(list))
	for i := range list {
		a := &list[i]
		m := replyMap{w: w}
		m.text("name", a.Name)
		m.text("type", a.Type)
		m.add("key_spec_index", a.KeySpec >= 0, func() { w.Int(int64(a.KeySpec)) })
		m.add("token", a.HasToken, func() { w.BulkString(a.Token) })
		m.text("since", a.Since)
		m.text("deprecated_since", a.Deprecated)
		flags := a.Flags()
		m.add("flags", len(flags) > 0, func() { writeStatusSet(w, flags, "") })
		m.add("arguments", len(a.Parts) > 0, func() { writeArguments(w, a.Parts) })
		m.write()
	}
}

// replyMap collects the fields of a map reply, so that their number can be written first.
type replyMap struct {
	w      reply.Writer
	names  []string
	values []func()
}

// add adds a field if present is true. value writes the field's value.
func (m *replyMap) add(name string, present bool, value func()) {
	if present {
		m.names, m.values = append(m.names, name), append(m.values, value)
	}
}

// text adds a string field unless it is empty.
func (m *replyMap) text(name, text string) {
	m.add(name, text != "", func() { m.w.BulkString(text) })
}

func (m *replyMap) write() {
	m.w.Map(len(m.names))
	for i, name := range m.names {
		m.w.BulkString(name)
		m.values[i]()
	}
}
