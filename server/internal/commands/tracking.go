package commands

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/tracking"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

func clientTracking(c session.Client, args [][]byte, w *resp.Writer) {
	o, ok := parseTrackingOptions(args[3:], w)
	if !ok {
		return
	}
	if o.Redirect == 0 {
		setTracking(c, args[2], o, w)
		return
	}
	args = resp.CloneArgs(args)
	session.Gather(c, func(l *session.Loop) bool { return l.Pin(o.Redirect) }, func(parts []bool, w *resp.Writer) {
		if o.Loop = slices.Index(parts, true); o.Loop < 0 {
			w.Error("ERR The client ID you want redirect to does not exist")
			return
		}
		setTracking(c, args[2], o, w)
	})
}

// parseTrackingOptions parses the options after CLIENT TRACKING ON or OFF. If they are invalid, it writes an error and
// returns false.
func parseTrackingOptions(args [][]byte, w *resp.Writer) (o tracking.Options, ok bool) {
	for ; len(args) > 0; args = args[1:] {
		more := len(args) > 1
		switch option := args[0]; {
		case resp.IsWord(option, "REDIRECT") && more:
			if o.Redirect != 0 {
				w.Error("ERR A client can only redirect to a single other client")
				return o, false
			}
			id, ok := value.ParseInt(args[1])
			if !ok {
				w.Error(reply.NotInteger)
				return o, false
			}
			if o.Redirect, args = uint64(id), args[1:]; id <= 0 {
				w.Error("ERR The client ID you want redirect to does not exist")
				return o, false
			}
		case resp.IsWord(option, "PREFIX") && more:
			o.Prefixes, args = append(o.Prefixes, string(args[1])), args[1:]
		case resp.IsWord(option, "BCAST"):
			o.Broadcast = true
		case resp.IsWord(option, "OPTIN"):
			o.OptIn = true
		case resp.IsWord(option, "OPTOUT"):
			o.OptOut = true
		case resp.IsWord(option, "NOLOOP"):
			o.NoLoop = true
		default:
			w.Error(reply.Syntax)
			return o, false
		}
	}
	return o, true
}

// setTracking turns tracking on or off, depending on mode, and writes the reply.
func setTracking(c session.Client, mode []byte, o tracking.Options, w *resp.Writer) {
	switch {
	case resp.IsWord(mode, "OFF"):
		c.Untrack()
	case !resp.IsWord(mode, "ON"):
		w.Error(reply.Syntax)
		return
	default:
		if fault := validateTracking(c, o); fault != "" {
			w.Error("ERR " + fault)
			return
		}
		c.Track(o)
	}
	w.Simple(reply.OK)
}

// validateTracking returns an error text if the options conflict with each other or with the client's current tracking
// settings, or "".
func validateTracking(c session.Client, o tracking.Options) string {
	const switchSuffix = " mode before disabling tracking for this client, and then re-enabling it with a different mode."
	old, _, _, on := c.Tracking()
	switch {
	case !o.Broadcast && len(o.Prefixes) > 0:
		return "PREFIX option requires BCAST mode to be enabled"
	case on && old.Broadcast != o.Broadcast:
		return "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
	case o.Broadcast && (o.OptIn || o.OptOut):
		return "OPTIN and OPTOUT are not compatible with BCAST"
	case o.OptIn && o.OptOut:
		return "You can't specify both OPTIN mode and OPTOUT mode"
	case o.OptIn && old.OptOut || o.OptOut && old.OptIn:
		return "You can't switch OPTIN/OPTOUT" + switchSuffix
	}
	for i, p := range o.Prefixes {
		const rule = "Prefixes for a single client must not overlap."
		if other, found := tracking.FindOverlap(p, old.Prefixes); found {
			return fmt.Sprintf("Prefix '%s' overlaps with an existing prefix '%s'. %s", p, other, rule)
		}
		if other, found := tracking.FindOverlap(p, o.Prefixes[i+1:]); found {
			return fmt.Sprintf("Prefix '%s' overlaps with another provided prefix '%s'. %s", p, other, rule)
		}
	}
	return ""
}

func clientCaching(c session.Client, args [][]byte, w *resp.Writer) {
	o, _, _, on := c.Tracking()
	switch yes, no := resp.IsWord(args[2], "YES"), resp.IsWord(args[2], "NO"); {
	case !on:
		w.Error("ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
	case yes && !o.OptIn:
		w.Error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
	case no && !o.OptOut:
		w.Error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
	case !yes && !no:
		w.Error(reply.Syntax)
	default:
		c.SetCaching()
		w.Simple(reply.OK)
	}
}

func clientGetRedir(c session.Client, _ [][]byte, w *resp.Writer) { w.Int(trackingRedirectID(c)) }

// trackingRedirectID returns the ID of the client that receives this client's invalidations: 0 without REDIRECT, and -1
// if tracking is off.
func trackingRedirectID(c session.Client) int64 {
	o, _, _, on := c.Tracking()
	if !on {
		return -1
	}
	return int64(o.Redirect)
}

func clientTrackingInfo(c session.Client, _ [][]byte, w *resp.Writer) {
	o, caching, broken, on := c.Tracking()
	flags := []string{"on"}
	if !on {
		flags[0] = "off"
	}
	for _, f := range []struct {
		on   bool
		word string
	}{
		{o.Broadcast, "bcast"}, {o.OptIn, "optin"}, {o.OptIn && caching, "caching-yes"}, {o.OptOut, "optout"},
		{o.OptOut && caching, "caching-no"}, {o.NoLoop, "noloop"}, {broken, "broken_redirect"},
	} {
		if f.on {
			flags = append(flags, f.word)
		}
	}
	w.Map(3)
	w.BulkString("flags")
	w.Set(len(flags))
	for _, f := range flags {
		w.BulkString(f)
	}
	w.BulkString("redirect")
	w.Int(trackingRedirectID(c))
	w.BulkString("prefixes")
	w.Array(len(o.Prefixes))
	for _, p := range o.Prefixes {
		w.BulkString(p)
	}
}
