package adminapi

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestNoRatioWithoutCapacity: a disk that other files have filled reports a capacity of 1 byte.
func TestNoRatioWithoutCapacity(t *testing.T) {
	u := &metav1.UsableSpace{Capacity: 1, Provisioned: 400 << 30}
	if text, ratio := UsableText(u), ProvisionedRatio(u); text != "none" || ratio != 0 {
		t.Errorf("the space is %q, and the ratio %v", text, ratio)
	}
	if text := Overcommit(&metav1.Pool{UsableCapacity: 1, Provisioned: 400 << 30}); text != "-" {
		t.Errorf("the overcommit is %q", text)
	}
}
