package rdb

import (
	"testing"

	"github.com/larder-db/larder/engine/value"
)

func TestEveryModuleTypeHasAFormat(t *testing.T) {
	for kind := value.None; kind <= value.Newest; kind++ {
		format := &moduleTypes[kind]
		complete := len(format.ids) > 0 && format.read != nil && (format.appendWhole == nil) != (format.appendSketch == nil)
		if complete != kind.IsModule() {
			t.Errorf("%s: has a complete format = %v, want %v", kind, complete, kind.IsModule())
		}
		for _, id := range format.ids {
			if name := moduleName(id); name != kind.String() || findModuleType(id) != format {
				t.Errorf("%s: the module ID %#x belongs to %s", kind, id, name)
			}
		}
	}
}
