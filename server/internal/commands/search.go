package commands

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// StartCoordinator creates the coordinator of searches, feeds and purges, which the caller must close. It must be called before
// clients connect.
func (p *Process) StartCoordinator(host *session.Host) *coordinator.Service {
	p.coordinator = coordinator.NewService(host)
	p.coordinator.CacheLister = func(kind string, limit int) ([]cacheListItem, error) { return listCache(host, kind, limit) }
	host.PurgeOn = p.coordinator.PurgeOn
	p.coordinator.WatchFeeds()
	p.coordinator.ExpireIndexes()
	return p.coordinator
}

const (
	searchReadFlags  = command.ReadOnly | command.NoScript
	searchWriteFlags = command.Write | command.NoScript
	searchParams     = "[PARAMS nargs:integer parameter(name value)...] [DIALECT dialect:integer] [TIMEOUT milliseconds:integer]"
)

// searchDescriptors describes the FT.* commands. They name no keys, so cluster clients may send them to any node.
func (p *Process) searchDescriptors() []session.Descriptor {
	return []session.Descriptor{
		p.searchDescriptor((*coordinator.Service).Alter, command.Command{
			Name: "FT.ALTER", Arity: -5, Flags: searchWriteFlags | command.DenyOOM, Summary: "Adds fields to a search index.",
			Syntax: "index [SKIPINITIALSCAN] SCHEMA ADD field...", Complexity: "O(1), then O(N) in the background",
		}),
		p.searchDescriptor((*coordinator.Service).AddAlias, command.Command{
			Name: "FT.ALIASADD", Arity: 3, Flags: searchWriteFlags, Summary: "Gives a search index another name.", Syntax: "alias index", Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).UpdateAlias, command.Command{
			Name: "FT.ALIASUPDATE", Arity: 3, Flags: searchWriteFlags, Summary: "Points an alias at a search index, and creates the alias if necessary.", Syntax: "alias index", Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).DeleteAlias, command.Command{
			Name: "FT.ALIASDEL", Arity: 2, Flags: searchWriteFlags, Summary: "Deletes an alias of a search index.", Syntax: "alias", Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).Hybrid, command.Command{
			Name: "FT.HYBRID", Arity: -7, Flags: searchReadFlags, Traits: command.RunsQuery, Summary: "Combines the best hits of a text query and a vector query.", Complexity: "O(N)",
			Syntax: "index SEARCH query [SCORER scorer] VSIM field vector [clause...] [step...] " + searchParams,
		}),
		p.searchDescriptor((*coordinator.Service).TagValues, command.Command{
			Name: "FT.TAGVALS", Arity: 3, Flags: searchReadFlags, Traits: command.RunsQuery, Extra: "dangerous", Summary: "Lists the distinct tags of a field.", Syntax: "index field", Complexity: "O(N)",
		}),
		p.searchDescriptor((*coordinator.Service).Explain, command.Command{
			Name: "FT.EXPLAIN", Arity: -3, Flags: searchReadFlags, Summary: "Shows how a query is parsed.", Syntax: "index query " + searchParams, Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).ExplainLines, command.Command{
			Name: "FT.EXPLAINCLI", Arity: -3, Flags: searchReadFlags, Summary: "Shows how a query is parsed, as an array of lines.", Syntax: "index query " + searchParams, Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).Create, command.Command{
			Name: "FT.CREATE", Arity: -2, Flags: searchWriteFlags | command.DenyOOM, Summary: "Creates a search index on hashes or JSON documents.",
			Syntax: "index [ON type{HASH|JSON}] [PREFIX count:integer prefix...] [LANGUAGE language] [TEMPORARY seconds:integer] [STOPWORDS count:integer stopword...] SCHEMA field...", Complexity: "O(1), then O(N) in the background",
		}),
		p.searchDescriptor((*coordinator.Service).DropIndex, command.Command{
			Name: "FT.DROPINDEX", Arity: -2, Flags: searchWriteFlags, Extra: "dangerous", Summary: "Deletes a search index and, with DD, its documents.",
			Syntax: "index [DD]", Complexity: "O(1), or O(N) with DD",
		}),
		p.searchDescriptor((*coordinator.Service).Drop, command.Command{
			Name: "FT.DROP", Arity: -2, Flags: searchWriteFlags, Extra: "dangerous", Summary: "Deletes a search index and its documents. Superseded by FT.DROPINDEX.",
			Syntax: "index [KEEPDOCS]", Complexity: "O(N), or O(1) with KEEPDOCS",
		}),
		p.searchDescriptor((*coordinator.Service).List, command.Command{
			Name: "FT._LIST", Arity: 1, Flags: searchReadFlags, Summary: "Lists the search indexes.", Complexity: "O(N)",
		}),
		p.searchDescriptor((*coordinator.Service).Info, command.Command{
			Name: "FT.INFO", Arity: 2, Flags: searchReadFlags, Summary: "Returns the definition and the statistics of a search index.", Syntax: "index", Complexity: "O(1)",
		}),
		p.searchDescriptor((*coordinator.Service).Search, command.Command{
			Name: "FT.SEARCH", Arity: -3, Flags: searchReadFlags, Traits: command.RunsQuery, Summary: "Returns the documents that match a query.", Complexity: "O(N)",
			Syntax: "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [RETURN count:integer field...] [SCORER scorer] [SORTBY field] [order{ASC|DESC}] [LIMIT limit(offset:integer count:integer)] " + searchParams,
		}),
		p.searchDescriptor((*coordinator.Service).Aggregate, command.Command{
			Name: "FT.AGGREGATE", Arity: -3, Flags: searchReadFlags, Traits: command.RunsQuery, Summary: "Groups, transforms and sorts the documents that match a query.", Complexity: "O(N)",
			Syntax: "index query [VERBATIM] [ADDSCORES] [step...] [WITHCURSOR] " + searchParams,
		}),
		{
			Name: "FT.CURSOR", Arity: -2, Group: "search", Since: "8.0.0", Summary: "Reads and deletes the cursors of FT.AGGREGATE.",
			Sub: []session.Descriptor{
				p.searchDescriptor((*coordinator.Service).DeleteCursor, command.Command{
					Name: "DEL", Arity: 4, Flags: searchReadFlags, Summary: "Deletes a cursor.", Syntax: "index cursor-id:integer", Complexity: "O(1)",
				}),
				{
					Name: "HELP", Arity: 2, Flags: command.Loading | command.Stale, Group: "search", Since: "8.0.0", Summary: "Lists the subcommands.",
					Run: cursorHelp,
				},
				withoutResend(p.searchDescriptor((*coordinator.Service).ReadCursor, command.Command{
					Name: "READ", Arity: -4, Flags: searchReadFlags, Traits: command.RunsQuery, Summary: "Returns the next rows of a cursor.",
					Syntax: "index cursor-id:integer [COUNT count:integer]", Complexity: "O(M)",
				})),
			},
		},
		searchConfigDescriptor(),
	}
}

func cursorHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "FT.CURSOR",
		"DEL <index> <cursor-id>",
		"    Deletes a cursor.",
		"READ <index> <cursor-id> [COUNT <count>]",
		"    Returns the next rows of a cursor that FT.AGGREGATE WITHCURSOR opened, and its ID, or 0 after the last row.")
}

// withoutResend sets session.Descriptor.NoResend. A repeated read of a cursor would silently skip rows.
func withoutResend(desc session.Descriptor) session.Descriptor {
	desc.NoResend = true
	return desc
}

// documentAccess has session.Descriptor.AccessesData for the commands that read or delete documents.
var documentAccess = map[string]func(args [][]byte) bool{
	"FT.SEARCH":    func([][]byte) bool { return true },
	"FT.AGGREGATE": func([][]byte) bool { return true },
	"FT.HYBRID":    func([][]byte) bool { return true },
	"FT.TAGVALS":   func([][]byte) bool { return true },
	"FT.DROP":      func(args [][]byte) bool { return len(args) < 3 || !resp.IsWord(args[2], "KEEPDOCS") },
	"FT.DROPINDEX": func(args [][]byte) bool { return resp.IsWord(args[len(args)-1], "DD") },
}

// searchDescriptor completes the descriptor of a command that runs on a worker of the leader.
func (p *Process) searchDescriptor(h coordinator.Handler, c command.Command) session.Descriptor {
	c.Group, c.Since = "search", "8.0.0"
	start := session.Client.Coordinate // so that an index can be inspected and dropped while queries wait for it
	if c.Has(command.RunsQuery) {
		start = session.Client.Search
	}
	accessesData := documentAccess[c.Name]
	if c.Name == "FT.DROP" || c.Name == "FT.DROPINDEX" {
		accessesData = func(args [][]byte) bool {
			return documentAccess[c.Name](args) || p.coordinator.IsTemporary(string(args[1]))
		}
	}
	return session.Descriptor{Command: c, AccessesData: accessesData, Run: func(c session.Client, args [][]byte, _ *resp.Writer) {
		caller := coordinator.Caller{User: c.UserName(), Limits: c.Limits(), DB: c.DB(), Importer: c.IsImporter(), Arrived: time.Now(), Gone: c.Gone()}
		caller.NoTouch, caller.Console = c.Traits().NoTouch, c.Traits().Console
		start(c, args, func(args [][]byte, w *resp.Writer) { p.coordinator.Run(h, caller, args, w) })
	}}
}
