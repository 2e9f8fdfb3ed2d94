package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
)

// defaultFeedMaxValue is the default of MAXVALUE, in bytes.
const defaultFeedMaxValue = 64 << 10

var (
	feedLimitNames  = []string{"MAXVALUE", "MAXLEN", "MAXBYTES", "RETAIN", "ONFULL"}
	feedOptionNames = slices.Concat([]string{"PREFIX", "EVENTS", "VALUES"}, feedLimitNames, []string{"ADOPT"})
	feedValueNames  = []string{"none", "new", "old", "both"} // indexed by a bit for new values and a bit for old ones
	feedPolicyNames = []string{"trim", "reject"}
)

// feedClassLetters are the letters of notify-keyspace-events for feedClasses.
const feedClassLetters = "g$lshzxetd"

var feedClasses = [len(feedClassLetters)]keyspace.Class{
	keyspace.ClassGeneric, keyspace.ClassString, keyspace.ClassList, keyspace.ClassSet, keyspace.ClassHash, keyspace.ClassZSet,
	keyspace.ClassExpired, keyspace.ClassEvicted, keyspace.ClassStream, keyspace.ClassModule,
}

// maxAdoptedStreams limits the ADOPT options of FEED.CREATE.
const maxAdoptedStreams = 1024

// parseFeed parses and validates the arguments of FEED.CREATE. adopt has the streams that the feed is to continue.
func parseFeed(db int, args [][]byte) (d keyspace.FeedDefinition, adopt []string, err error) {
	d = keyspace.FeedDefinition{DB: db, Name: string(args[1]), Classes: keyspace.FeedClasses, NewValues: true, MaxValue: defaultFeedMaxValue}
	err = eachFeedOption(feedOptionNames, args[2:], func(option string, arg []byte) error {
		switch {
		case option != "ADOPT":
			return setFeedOption(&d, option, arg)
		case !d.IsStreamName(string(arg)):
			return errors.New("ADOPT needs the name of the feed, or that name followed by a number in braces")
		case len(adopt) == maxAdoptedStreams:
			return fmt.Errorf("a feed can adopt at most %d streams", maxAdoptedStreams)
		}
		adopt = append(adopt, string(arg))
		return nil
	})
	if err != nil {
		return d, nil, err
	}
	if len(d.Prefixes) == 0 {
		d.Prefixes = []string{""}
	}
	d.Prefixes = slices.Compact(slices.Sorted(slices.Values(d.Prefixes)))
	return d, slices.Compact(slices.Sorted(slices.Values(adopt))), d.Validate()
}

// parseFeedLimits applies the arguments of FEED.ALTER to d, and validates the result.
func parseFeedLimits(d *keyspace.FeedDefinition, args [][]byte) error {
	if err := eachFeedOption(feedLimitNames, args[2:], func(option string, arg []byte) error { return setFeedOption(d, option, arg) }); err != nil {
		return err
	}
	return d.Validate()
}

// eachFeedOption calls set for each option in args, which must be one of names and have one argument.
func eachFeedOption(names []string, args [][]byte, set func(option string, arg []byte) error) error {
	for ; len(args) > 0; args = args[2:] {
		i := indexOfWord(names, args[0])
		switch {
		case i < 0:
			return fmt.Errorf("unknown option '%s'; the options are %s, each with one argument", resp.Shortened(args[0], resp.ShownBytes), strings.Join(names, ", "))
		case len(args) == 1:
			return fmt.Errorf("%s needs an argument", names[i])
		}
		if err := set(names[i], args[1]); err != nil {
			return err
		}
	}
	return nil
}

// saveFeeds describes the feeds of a shard in an RDB file, by the arguments of the FEED.CREATE that continues each.
func saveFeeds(out *rdb.FileWriter, feeds *keyspace.FeedSet) error {
	for i, d := range feeds.Definitions() {
		saved := rdb.Feed{DB: d.DB, Name: d.Name, Streams: feeds.Streams(i), Options: []string{
			"EVENTS", formatFeedClasses(d.Classes), "VALUES", formatFeedValues(&d), "MAXVALUE", fmt.Sprint(d.MaxValue), "MAXLEN", fmt.Sprint(d.MaxLen),
			"MAXBYTES", fmt.Sprint(d.MaxBytes), "RETAIN", fmt.Sprint(d.Retain), "ONFULL", feedPolicyNames[boolInt(d.Reject)],
		}}
		for _, prefix := range d.Prefixes {
			saved.Options = append(saved.Options, "PREFIX", prefix)
		}
		if err := out.Feed(saved); err != nil {
			return err
		}
	}
	return nil
}

func formatFeedValues(d *keyspace.FeedDefinition) string {
	return feedValueNames[boolInt(d.NewValues)+2*boolInt(d.OldValues)]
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
	case option == "MAXBYTES":
		if d.MaxBytes, err = config.ParseSize(string(arg)); err != nil {
			return errors.New("MAXBYTES must be a size, such as 100mb")
		}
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
