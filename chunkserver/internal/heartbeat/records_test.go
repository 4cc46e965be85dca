package heartbeat

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestRecords: who keeps copies of the records says so, and hears of new ones.
func TestRecords(t *testing.T) {
	i, err := OpenIdentity(vfstest.NewMem(), "d")
	if err != nil {
		t.Fatal(err)
	}
	m := &fakeMeta{reply: &metav1.ChunkserverHeartbeatReply{Records: []byte("12345678")}}
	for _, keeps := range []bool{false, true} {
		var heard []recordcopy.Content
		c := config()
		if keeps {
			c.Records = func(c recordcopy.Content) { heard = append(heard, c) }
		}
		if _, err := New(m, &fakeHost{}, i, c).once(t.Context()); err != nil {
			t.Fatal(err)
		}
		if m.beats[len(m.beats)-1].GetKeepsRecords() != keeps {
			t.Errorf("it says %v", !keeps)
		}
		if keeps && (len(heard) != 1 || string(heard[0][:]) != "12345678") {
			t.Errorf("it has heard %q", heard)
		}
	}
}
