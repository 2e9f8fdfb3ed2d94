package transfer_test

import (
	"testing"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/lardertest"
)

func TestCacheDeletesKeysOfASpreadDatabase(t *testing.T) {
	long.Test(t, "spreads a database")
	t.Parallel()
	s := lardertest.Start(t, "enable-debug-command yes")
	s.SpreadDatabase(1, 3)
	s.Do("SELECT", 1)
	s.Do("DEBUG", "POPULATE", 10, "row")
	s.Do("DEBUG", "POPULATE", 30, "page")
	cache, err := transfer.ConnectCache(t.Context(), transfer.Dialer{}, s.Addr(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	if deleted, err := cache.Purge("page:"); deleted != 30 || err != nil {
		t.Errorf("Purge: got %d, %v, want 30 keys", deleted, err)
	}
	if _, err := cache.DeleteGroups([][]string{{"row:0", "row:1", "row:2", "row:3", "row:4", "row:5"}}); err != nil {
		t.Error(err)
	}
	if got := s.Do("DBSIZE"); got != int64(4) {
		t.Errorf("%v keys remain, want 4", got)
	}
}
