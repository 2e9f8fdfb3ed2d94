package control

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
)

// Followers fetch the list of hot keys that their leader maintains (server/internal/storage/warmup). It is streamed like a
// snapshot.

// pathHot is the control API's path for hot key lists, followed by a shard ID.
const pathHot = "/v1/hot/"

// HotQuery is a request for a shard's hot key list.
type HotQuery struct {
	Known string // identifies the caller's copy; if that is current, the response is empty
	Ages  bool   // asks for the order in which all keys were used instead
}

func parseHotQuery(r *http.Request) *HotQuery {
	query := r.URL.Query()
	return &HotQuery{Known: query.Get("known"), Ages: query.Has("ages")}
}

// Hot fetches a shard's hot key list from its leader at address, and writes it to to. It writes nothing if the list
// matches q.Known.
func (c *Client) Hot(ctx context.Context, address string, shard uint32, q HotQuery, to io.Writer) error {
	query := url.Values{"known": {q.Known}}
	if q.Ages {
		query.Set("ages", "")
	}
	s, err := c.stream(ctx, address, pathHot+strconv.FormatUint(uint64(shard), 10)+"?"+query.Encode())
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // read errors are checked
	return s.Write(ctx, to)
}
