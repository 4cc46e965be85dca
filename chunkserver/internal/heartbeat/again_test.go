package heartbeat

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestRegistersAgainWithPosition: a process that has to register again reports how far its log has come, and its origin.
func TestRegistersAgainWithPosition(t *testing.T) {
	m := &fakeMeta{cluster: [16]byte{9}, beatErr: status.Error(codes.NotFound, "register first")}
	position := uint64(20)
	i := run(t, vfstest.NewMem(), &position)
	if err := Register(t.Context(), m, i, config(), 1); err != nil {
		t.Fatal(err)
	}
	position = 50
	_, _ = New(m, &fakeHost{}, i, config()).once(t.Context()) // the heartbeat fails
	if len(m.register) != 2 {
		t.Fatalf("%d registrations", len(m.register))
	}
	if r := m.register[1]; r.GetLogOrigin() != 20 || r.GetLogPosition() != 50 || r.GetRun() != m.register[0].GetRun() {
		t.Errorf("the second registration: %v", r)
	}
}
