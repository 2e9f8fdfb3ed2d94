package command

// A logged script can call only the commands that existed when it was logged. It may have called a command that was
// added later, and continued after the error; on replay it must get the same error. Commands therefore belong to
// generations, and a script's options record the newest generation that it can call.
//
// A script without a generation, or without options, predates this scheme. It gets generation 0, which has all commands
// of the last release before the scheme. Entries of still earlier releases do not record which commands they lacked.
// Older releases ignore the generation and use the commands that they have.

import "slices"

// generations lists the commands that each generation added. Add a new command to the last generation if that is
// unreleased, and otherwise to a new one. Write a subcommand with its container, as in "XINFO|STREAM".
var generations = [][]string{
	1: {
		"HEXPIRE", "HEXPIREAT", "HEXPIRETIME", "HGETDEL", "HGETEX", "HPERSIST", "HPEXPIRE", "HPEXPIREAT", "HPEXPIRETIME", "HPTTL", "HSETEX", "HTTL",
		"CACHE.LIMIT", "CL.THROTTLE",
	},
	2: {"CACHE.FETCH", "CACHE.FILL", "CACHE.LOCK"},
	3: {"IMPORT.GET", "IMPORT.SET"},
	4: {
		"BITRANGEINTARRAY", "BLESS", "BLMOVEM", "BZMOVE", "HIMPORT", "LMOVEM", "SDIFFCARD", "SUNIONCARD",
		"SADDEX", "SEXPIRE", "SEXPIREAT", "SEXPIRETIME", "SPERSIST", "SPEXPIRE", "SPEXPIREAT", "SPEXPIRETIME", "SPTTL", "STTL", "XCFGSET", "XNACK", "ZMOVE", "ZMOVEMEMBER",
		"BF.ADD", "BF.CARD", "BF.EXISTS", "BF.INFO", "BF.INSERT", "BF.LOADCHUNK", "BF.MADD", "BF.MEXISTS", "BF.RESERVE", "BF.SCANDUMP",
		"CF.ADD", "CF.ADDNX", "CF.COMPACT", "CF.COUNT", "CF.DEL", "CF.EXISTS", "CF.INFO", "CF.INSERT", "CF.INSERTNX",
		"CF.LOADCHUNK", "CF.MEXISTS", "CF.RESERVE", "CF.SCANDUMP",
		"CMS.INCRBY", "CMS.INFO", "CMS.INITBYDIM", "CMS.INITBYPROB", "CMS.MERGE", "CMS.QUERY",
		"TDIGEST.ADD", "TDIGEST.BYRANK", "TDIGEST.BYREVRANK", "TDIGEST.CDF", "TDIGEST.CREATE", "TDIGEST.INFO", "TDIGEST.MAX", "TDIGEST.MERGE",
		"TDIGEST.MIN", "TDIGEST.QUANTILE", "TDIGEST.RANK", "TDIGEST.RESET", "TDIGEST.REVRANK", "TDIGEST.TRIMMED_MEAN",
		"TOPK.ADD", "TOPK.COUNT", "TOPK.INCRBY", "TOPK.INFO", "TOPK.LIST", "TOPK.QUERY", "TOPK.RESERVE",
		"JSON.ARRAPPEND", "JSON.ARRINDEX", "JSON.ARRINSERT", "JSON.ARRLEN", "JSON.ARRPOP", "JSON.ARRTRIM", "JSON.CLEAR", "JSON.DEBUG", "JSON.DEL",
		"JSON.FORGET", "JSON.GET", "JSON.MERGE", "JSON.MGET", "JSON.MSET", "JSON.NUMINCRBY", "JSON.NUMMULTBY", "JSON.NUMPOWBY", "JSON.OBJKEYS", "JSON.OBJLEN", "JSON.RESP",
		"JSON.SET", "JSON.STRAPPEND", "JSON.STRLEN", "JSON.TOGGLE", "JSON.TYPE",
	},
	5: {"BF.DEBUG", "CF.DEBUG", CreateIndex, DropIndex},
	6: {AlterIndex, SetAlias, DropAlias, CreateFeed, DropFeed, TrimFeeds},
	7: {AdoptFeed, AlterFeed, LimitFeeds, ResetFeeds, ShrinkFeed, setDatabases},
	8: {ResetClock},
}

// generationLevels has the feature level that each generation needs. Older releases would stop at such a command in the
// log, or return an error to a script. The commands are therefore unavailable until all nodes support their level.
var generationLevels = [...]uint8{1, 1, 1, 1, levelGatedCommands, levelExactModules, levelGeneration6, levelGeneration7, levelGeneration8}

// Level returns the feature level that all nodes must support before the command may be logged.
func (c *Command) Level() uint8 { return generationLevels[c.generation] }

// newestGeneration returns the newest generation that scripts can call at a feature level.
func newestGeneration(level uint8) ScriptOptions {
	g := len(generationLevels) - 1
	for generationLevels[g] > max(level, 1) {
		g--
	}
	return ScriptOptions(g)
}

// redis74PayloadGeneration is the first generation in which RESTORE accepts Redis 7.4 payloads.
const redis74PayloadGeneration = 1

// generationShift is the bit position of the generation in ScriptOptions. It lies above the bits that the first
// releases with options read, so they discard it.
const generationShift = 8

// currentGeneration returns the option bits that let a script call every command of this release.
func currentGeneration() ScriptOptions { return ScriptOptions(len(generations)-1) << generationShift }

// split separates the generation from the other options.
func (o ScriptOptions) split() (others, generation ScriptOptions) {
	return o & (1<<generationShift - 1 | SeveralShards), o &^ SeveralShards >> generationShift
}

// initGeneration sets the generation of c and its subcommands.
func (c *Command) initGeneration() {
	c.generation = generationOf(c.Name)
	for i := range c.Sub {
		c.Sub[i].generation = max(c.generation, generationOf(c.Name+"|"+c.Sub[i].Name))
	}
}

// generationOf returns the generation that added the named command, or 0 if it is not listed.
func generationOf(name string) ScriptOptions {
	for g, names := range generations {
		if slices.Contains(names, name) {
			return ScriptOptions(g)
		}
	}
	return 0
}

// canSee reports whether cmd exists for the script: it is not nil, not internal, and not newer than the script's
// generation.
func (r *scriptRunner) canSee(cmd *Command) bool {
	return cmd != nil && !cmd.Internal() && cmd.generation <= r.generation
}

// findCommand returns the descriptor for a call by the script, or nil if the script cannot see such a command.
func (r *scriptRunner) findCommand(args [][]byte) *Command {
	cmd := Lookup(args[0])
	if cmd != nil && len(cmd.Sub) > 0 && len(args) > 1 {
		cmd = cmd.Subcommand(args[1])
	}
	switch {
	case !r.canSee(cmd):
		return nil
	case cmd.extended != nil && r.generation < cmd.extended.generation && cmd.RefusedAsLogged(args):
		return cmd.legacyRejection
	}
	return cmd
}
