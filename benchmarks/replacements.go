package main

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// replacements maps the retired values of each flag to the value that answers the same question, or comes closest.
var replacements = map[string]map[string]string{
	"-only": {
		"backup": "bulk", "catchup": "bulk", "collections": "peers", "cores": "peers", "disk": "scale", "distance": "zones",
		"eviction": "steady", "lease": "zones", "members": "memory", "migration": "reshard", "replication": "writes",
		"smoothness": "steady", "tenfold": "scale", "throughput": "peers", "warmup": "transfer",
	},
	"-steady-workloads": {"json": "cache", "queue": "inserts", "sessions": "cache", "soak": "cache"},
	"-steady-servers":   {"memcached": "larder"},
}

// retiredFlags maps each retired flag to the flag that gets its value, or to "" if it is ignored.
var retiredFlags = map[string]string{
	"cores-duration": "peers-duration", "cores-keys": "peers-keys",
	"disk-scale": "", "disk-sets": "", "disk-workloads": "", "search-python": "", "steady-soak": "",
}

// replaceRetired returns a flag's comma-separated list with the replacements of its retired values, and without duplicates.
func replaceRetired(flagName, list string) string {
	var values []string
	for value := range strings.SplitSeq(list, ",") {
		if replacement, isRetired := replacements[flagName][value]; isRetired {
			fmt.Fprintf(os.Stderr, "%s: %s is retired, so %s runs instead\n", flagName, value, replacement)
			value = replacement
		}
		if !slices.Contains(values, value) {
			values = append(values, value)
		}
	}
	return strings.Join(values, ",")
}

// parseFlags parses the arguments into flags. It also accepts the retired flags, which the usage omits.
func parseFlags(flags *flag.FlagSet, args []string) error {
	all := flag.NewFlagSet(flags.Name(), flags.ErrorHandling())
	all.Usage = flags.Usage
	flags.VisitAll(func(f *flag.Flag) { all.Var(f.Value, f.Name, f.Usage) })
	for _, name := range slices.Sorted(maps.Keys(retiredFlags)) {
		all.Func(name, "", func(value string) error {
			if replacement := retiredFlags[name]; replacement != "" {
				fmt.Fprintf(os.Stderr, "-%s is retired, and sets -%s\n", name, replacement)
				return flags.Set(replacement, value)
			}
			fmt.Fprintf(os.Stderr, "-%s is retired, and has no effect\n", name)
			return nil
		})
	}
	return all.Parse(args)
}
