package cluster

import (
	"reflect"
	"testing"
)

// TestAdd: whatever is counted is summed up.
func TestAdd(t *testing.T) {
	var one, sum Stats
	for i, v := 0, reflect.ValueOf(&one).Elem(); i < v.NumField(); i++ {
		v.Field(i).SetInt(int64(i + 1))
	}
	sum.Add(&one)
	sum.Add(&one)
	if sum.Time != 2*one.Time || sum.Time == 0 {
		t.Errorf("%v", sum.Time)
	}
	for i, v := 0, reflect.ValueOf(sum); i < v.NumField(); i++ {
		if got := v.Field(i).Int(); got != 2*int64(i+1) {
			t.Errorf("%s: %d", v.Type().Field(i).Name, got)
		}
	}
}
