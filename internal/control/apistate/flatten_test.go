package apistate

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestFlatten(t *testing.T) {
	for _, c := range []struct {
		base              *metav1.Base
		advised, required bool
	}{
		{nil, false, false},
		// The metaserver decides, whatever the depth.
		{&metav1.Base{Depth: 9, Flatten: metav1.FlattenAdvice_FLATTEN_ADVICE_NOT_NEEDED}, false, false},
		{&metav1.Base{Depth: 2, Flatten: metav1.FlattenAdvice_FLATTEN_ADVICE_ADVISED}, true, false},
		{&metav1.Base{Depth: 2, Flatten: metav1.FlattenAdvice_FLATTEN_ADVICE_REQUIRED}, true, true},
	} {
		v := &metav1.Volume{Base: c.base}
		if FlattenAdvised(v) != c.advised || FlattenRequired(v) != c.required {
			t.Errorf("base %v: advised %t, required %t, want %t, %t", c.base, FlattenAdvised(v), FlattenRequired(v), c.advised, c.required)
		}
	}
}
