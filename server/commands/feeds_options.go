package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/resp"
)

// defaultFeedMaxValue is the default of MAXVALUE, in bytes.
const defaultFeedMaxValue = 64 << 10

var (
	feedOptionNames = []string{"PREFIX", "EVENTS", "VALUES", "MAXVALUE", "MAXLEN", "RETAIN", "ONFULL"}
	feedValueNames  = []string{"none", "new", "old", "both"} // indexed by a bit for new values and a bit for old ones
	feedPolicyNames = []string{"trim", "reject"}
)

// feedClassLetters are the letters of notify-keyspace-events for feedClasses.
const feedClassLetters = "g$lshzxetd"

var feedClasses = [len(feedClassLetters)]keyspace.Class{
	keyspace.ClassGeneric, keyspace.ClassString, keyspace.ClassList, keyspace.ClassSet, keyspace.ClassHash, keyspace.ClassZSet,
	keyspace.ClassExpired, keyspace.ClassEvicted, keyspace.ClassStream, keyspace.ClassModule,
}

// parseFeed parses and validates the arguments of FEED.CREATE.
func parseFeed(db int, args [][]byte) (keyspace.FeedDefinition, error) {
	d := keyspace.FeedDefinition{DB: db, Name: string(args[1]), Classes: keyspace.FeedClasses, NewValues: true, MaxValue: defaultFeedMaxValue}
	for rest := args[2:]; len(rest) > 0; rest = rest[2:] {
		i := indexOfWord(feedOptionNames, rest[0])
		switch {
		case i < 0:
			return d, fmt.Errorf("unknown option '%s'; the options are %s, each with one argument", resp.Shortened(rest[0], resp.ShownBytes), strings.Join(feedOptionNames, ", "))
		case len(rest) == 1:
			return d, fmt.Errorf("%s needs an argument", feedOptionNames[i])
		}
		if err := setFeedOption(&d, feedOptionNames[i], rest[1]); err != nil {
			return d, err
		}
	}
	if len(d.Prefixes) == 0 {
		d.Prefixes = []string{""}
	}
	slices.Sort(d.Prefixes)
	d.Prefixes = slices.Compact(d.Prefixes)
	return d, d.Validate()
}

func indexOfWord(words []string, arg []byte) int {
	return slices.IndexFunc(words, func(word string) bool { return strings.EqualFold(string(arg), word) })
}

func setFeedOption(d *keyspace.FeedDefinition, option string, arg []byte) (err error) {
	n, isInt := value.ParseInt(arg)
	switch {
	case option == "PREFIX":
		d.Prefixes = append(d.Prefixes, string(arg))
	case option == "EVENTS":
		d.Classes, err = parseFeedClasses(arg)
	case option == "VALUES":
		i := indexOfWord(feedValueNames, arg)
		if i < 0 {
			return errors.New("VALUES must be NEW, OLD, BOTH or NONE")
		}
		d.NewValues, d.OldValues = i&1 != 0, i&2 != 0
	case option == "ONFULL":
		i := indexOfWord(feedPolicyNames, arg)
		if i < 0 {
			return errors.New("ONFULL must be TRIM or REJECT")
		}
		d.Reject = i == 1
	case !isInt || n < 0:
		return fmt.Errorf("%s must be an integer that is not negative", option)
	case option == "MAXVALUE":
		d.MaxValue = int(n)
	case option == "MAXLEN":
		d.MaxLen = n
	default:
		d.Retain = n
	}
	return err
}

var errFeedClasses = errors.New("EVENTS must consist of the classes " + feedClassLetters + " of notify-keyspace-events, or A for all")

func parseFeedClasses(letters []byte) (classes keyspace.Class, err error) {
	for _, c := range letters {
		switch i := strings.IndexByte(feedClassLetters, c); {
		case c == 'A':
			classes |= keyspace.FeedClasses
		case i < 0:
			return 0, errFeedClasses
		default:
			classes |= feedClasses[i]
		}
	}
	if classes == 0 {
		return 0, errFeedClasses
	}
	return classes, nil
}

func formatFeedClasses(classes keyspace.Class) string {
	if classes == keyspace.FeedClasses {
		return "A"
	}
	var letters []byte
	for i, class := range feedClasses {
		if classes&class != 0 {
			letters = append(letters, feedClassLetters[i])
		}
	}
	return string(letters)
}
