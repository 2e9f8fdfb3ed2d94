package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// DatabaseSettings holds the options of db-config and DB.CONFIG. A nil field was not given.
type DatabaseSettings struct {
	MaxBytes  *int64  // 0 for no limit
	Policy    *string // the name of a Policy, or "" for the node's maxmemory-policy
	Redeliver *bool
}

// Database is one db-config directive.
type Database struct {
	DB        int
	MaxBytes  int64
	Policy    string
	Redeliver bool
}

const (
	// MinDatabaseBytes is the lowest size limit of a database. A lower one is probably a number without its unit.
	MinDatabaseBytes = 64 << 10
	// DefaultPolicyName selects the node's maxmemory-policy for a database.
	DefaultPolicyName = "default"

	maxDatabases = 128
)

// ParsePolicy returns the policy with the given name, and reports whether there is one.
func ParsePolicy(name string) (Policy, bool) {
	p, err := policyKind.parse(0, input{args: []string{name}})
	return p, err == nil
}

// ParseDatabaseSettings parses pairs of an option, MAXBYTES, POLICY or REDELIVER, and its value.
func ParseDatabaseSettings(args []string) (s DatabaseSettings, err error) {
	for pair := range slices.Chunk(args, 2) {
		switch option := strings.ToUpper(pair[0]); {
		case option != "MAXBYTES" && option != "POLICY" && option != "REDELIVER":
			return s, fmt.Errorf("unknown option %.50q: use MAXBYTES, POLICY or REDELIVER", pair[0])
		case len(pair) < 2:
			return s, fmt.Errorf("%s needs a value", option)
		case option == "MAXBYTES" && s.MaxBytes == nil:
			s.MaxBytes, err = parseDatabaseBytes(pair[1])
		case option == "POLICY" && s.Policy == nil:
			s.Policy, err = parseDatabasePolicy(pair[1])
		case option == "REDELIVER" && s.Redeliver == nil:
			s.Redeliver, err = parseRedeliver(pair[1])
		default:
			return s, fmt.Errorf("%s is given twice", option)
		}
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

func parseDatabaseBytes(s string) (*int64, error) {
	n, err := ParseSize(s)
	if err != nil || n > 0 && n < MinDatabaseBytes {
		return nil, fmt.Errorf("MAXBYTES must be a size of at least %s, such as 10gb, or 0 for no limit", formatMemory(MinDatabaseBytes))
	}
	return &n, nil
}

func parseDatabasePolicy(s string) (*string, error) {
	if strings.EqualFold(s, DefaultPolicyName) {
		return new(string), nil
	}
	p, ok := ParsePolicy(s)
	if !ok {
		return nil, fmt.Errorf("POLICY: %w, %s", policyKind.errInvalidChoice(), DefaultPolicyName)
	}
	name := p.String()
	return &name, nil
}

func parseRedeliver(s string) (*bool, error) {
	on := strings.EqualFold(s, "yes")
	if !on && !strings.EqualFold(s, "no") {
		return nil, errors.New("REDELIVER must be yes or no")
	}
	return &on, nil
}

// databaseList is the kind of db-config. A later line for the same database replaces an earlier one.
type databaseList struct{}

func (databaseList) list() {}

func (databaseList) parse(old []Database, in input) ([]Database, error) {
	args := in.args
	if len(args) == 1 { // on the command line or in the environment
		args = strings.Fields(args[0])
	}
	if len(args) < 2 {
		return nil, errors.New("expected a database number, followed by any of MAXBYTES size, POLICY name and REDELIVER yes")
	}
	db, err := strconv.Atoi(args[0])
	if err != nil || db < 0 || db >= maxDatabases {
		return nil, fmt.Errorf("the database must be a number from 0 to %d", maxDatabases-1)
	}
	s, err := ParseDatabaseSettings(args[1:])
	if err != nil {
		return nil, err
	}
	d := Database{DB: db, Redeliver: s.Redeliver != nil && *s.Redeliver}
	if s.MaxBytes != nil {
		d.MaxBytes = *s.MaxBytes
	}
	if s.Policy != nil {
		d.Policy = *s.Policy
	}
	return append(slices.DeleteFunc(slices.Clone(old), func(e Database) bool { return e.DB == db }), d), nil
}

func (databaseList) show([]Database) string { return "" }

func (databaseList) file(v []Database) []string {
	lines := make([]string, len(v))
	for i, d := range v {
		lines[i] = fmt.Sprintf("%d maxbytes %s", d.DB, formatMemory(d.MaxBytes))
		if d.Policy != "" {
			lines[i] += " policy " + d.Policy
		}
		if d.Redeliver {
			lines[i] += " redeliver yes"
		}
	}
	return lines
}
