package cli

import (
	"bytes"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestSendLargeBackup: a file of several messages arrives whole. The metadata of a test cluster fits into one.
func TestSendLargeBackup(t *testing.T) {
	want := bytes.Repeat([]byte("records"), restorePieceBytes)
	var got []byte
	err := sendBackup(func(r *metav1.RestoreRequest) error {
		if len(r.GetData()) > restorePieceBytes || !r.GetOlder() {
			t.Errorf("a message has %d bytes, and older is %v", len(r.GetData()), r.GetOlder())
		}
		got = append(got, r.GetData()...)
		return nil
	}, bytes.NewReader(want), true)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("sent %d of %d bytes: %v", len(got), len(want), err)
	}
}
