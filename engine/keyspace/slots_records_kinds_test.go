package keyspace

import (
	"testing"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

func TestEveryModuleTypeIsChecked(t *testing.T) {
	for kind := value.None; kind <= value.Newest; kind++ {
		if kind.IsModule() && checkItem(front.Item{Kind: kind, Value: []byte("\xff\xff\xff")}) == nil {
			t.Errorf("checkItem accepts a malformed value of type %s", kind)
		}
	}
}
