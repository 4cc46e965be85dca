package cli

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// shownVolume shows one volume under any name, or does not respond if it is nil.
type shownVolume struct {
	metav1.AdminClient
	volume  *metav1.Volume
	deleted bool
}

func (s *shownVolume) ShowVolume(context.Context, *metav1.ShowVolumeRequest, ...grpc.CallOption) (*metav1.Volume, error) {
	if s.volume == nil {
		return nil, context.DeadlineExceeded
	}
	return s.volume, nil
}

func (s *shownVolume) DeleteVolume(context.Context, *metav1.DeleteVolumeRequest, ...grpc.CallOption) (*metav1.DeleteVolumeReply, error) {
	s.deleted = true
	return &metav1.DeleteVolumeReply{}, nil
}

func TestFailedImportDeletesOnlyItsVolume(t *testing.T) {
	own := &metav1.Volume{Id: 1, Name: "v"}
	for _, shown := range []*metav1.Volume{own, {Id: 2, Name: "v"}, nil} {
		admin := &shownVolume{volume: shown}
		inv := &invocation{Admin: admin, Err: &statusWriter{quiet: true}}
		inv.discardImport(t.Context(), own)
		if admin.deleted != (shown == own) {
			t.Errorf("with %v: deleted is %v", shown, admin.deleted)
		}
	}
}
