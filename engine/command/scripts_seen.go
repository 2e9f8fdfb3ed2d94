package command

// A script in the log sees the commands that there were when it was logged. It may have tried one that came later, and gone on after
// the error; replayed by this release, it has to meet the same error. So commands have generations, and the options of a script say
// how many of these it sees. Options without a generation, and scripts without options, are from before there were any: such a script
// sees the first one, which has all that the last release of that time had. The entries of still earlier releases do not show which
// commands these lacked.
//
// Older releases pass over what the options say of it, and go by the commands that they know.

// generations are the commands that were added since scripts have generations. Add a new command here, to the last generation that no
// release has had, or to a new one. A subcommand is written with its container, as "XINFO|STREAM".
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
	5: {"BF.DEBUG", "CF.DEBUG"},
}

// firstLater is the first generation that the releases before feature level laterCommands lack. They would stop at such a command in the log.
// In a script they would meet an error, so that nobody's scripts see it until all nodes know it.
const firstLater = 4

// Level is the feature level that all nodes need before the command may stand in the log.
func (c *Command) Level() uint8 {
	switch {
	case c.generation > firstLater:
		return exactModules
	case c.generation == firstLater:
		return laterCommands
	}
	return 1
}

// timedPayloads is the generation since which RESTORE takes what Redis 7.4 has written.
const timedPayloads = 1

// generationAt is where options have the generation: above the bits that the first releases with options knew, which drop it.
const generationAt = 8

// latest is the option by which a script sees all commands of this release.
func latest() ScriptOptions { return ScriptOptions(len(generations)-1) << generationAt }

// split tells the generation from what else there is.
func (o ScriptOptions) split() (others, generation ScriptOptions) {
	return o & (1<<generationAt - 1), o >> generationAt
}

// setGeneration says since when scripts know a command, and its subcommands.
func (c *Command) setGeneration() {
	c.generation = generationOf(c.Name)
	for i := range c.Sub {
		c.Sub[i].generation = max(c.generation, generationOf(c.Name+"|"+c.Sub[i].Name))
	}
}

func generationOf(name string) ScriptOptions {
	for g, names := range generations {
		for _, n := range names {
			if n == name {
				return ScriptOptions(g)
			}
		}
	}
	return 0
}

// knows says whether the script knows a command; nil is none.
func (r *runner) knows(row *Command) bool {
	return row != nil && !row.Internal() && row.generation <= r.sees
}

// find is the row of a command that the script calls; nil: it knows none of that name.
func (r *runner) find(args [][]byte) *Command {
	row := Lookup(args[0])
	if row != nil && len(row.Sub) > 0 && len(args) > 1 {
		row = row.Subcommand(args[1])
	}
	switch {
	case !r.knows(row):
		return nil
	case r.sees < timedPayloads && restores(row.Name) && row.RefusedAsLogged(args):
		return row.refusing
	}
	return row
}
