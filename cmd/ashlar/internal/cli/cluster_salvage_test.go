package cli

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// salvageServer is a metaserver whose first salvage starts a new term, as raising the feature level does.
type salvageServer struct {
	metav1.UnimplementedAdminServer

	mu       sync.Mutex
	young    bool
	requests []*metav1.SalvageRequest
	polls    int
	accepted []string
}

func (s *salvageServer) PlanSalvage(_ context.Context, r *metav1.PlanSalvageRequest) (*metav1.SalvagePlan, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.young:
		s.young = false
		return &metav1.SalvagePlan{Retry: true, Obstacles: []string{"Too young."}}, nil
	case slices.Contains(r.GetLost(), 3):
		return &metav1.SalvagePlan{Obstacles: []string{"Chunkserver 3 is up."}}, nil
	}
	return &metav1.SalvagePlan{
		Lost: r.GetLost(), Needed: true, Volumes: []*metav1.SalvageOfVolume{{Name: "db", LastBackup: testBackupID}},
		Copysets: []*metav1.SalvageOfCopyset{{Id: 7, Survivors: []*metav1.Survivor{{Chunkserver: 3}}}, {Id: 8, WithoutSurvivor: true}},
	}, nil
}

func (s *salvageServer) Salvage(_ context.Context, r *metav1.SalvageRequest) (*metav1.SalvagePlan, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests = append(s.requests, r); len(s.requests) == 1 || s.young {
		s.young = true
		return nil, status.Error(codes.FailedPrecondition, "too young")
	}
	return &metav1.SalvagePlan{}, nil
}

func (s *salvageServer) ListTasks(context.Context, *metav1.ListTasksRequest) (*metav1.ListTasksReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.polls++; s.polls > 1 {
		return &metav1.ListTasksReply{}, nil
	}
	return &metav1.ListTasksReply{Tasks: []*metav1.Task{{Kind: "salvage", Done: 1, Total: 2}}}, nil
}

func (*salvageServer) ListVolumes(context.Context, *metav1.ListVolumesRequest) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{Volumes: []*metav1.Volume{
		{Name: "busy", Withheld: true}, {Name: "db", Withheld: true}, {Name: "restored", State: metav1.VolumeState_VOLUME_STATE_DOUBTED},
	}}, nil
}

func (s *salvageServer) AcceptVolume(_ context.Context, r *metav1.AcceptVolumeRequest) (*metav1.Volume, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.GetName() == "busy" {
		return nil, status.Error(codes.FailedPrecondition, "still being salvaged")
	}
	s.accepted = append(s.accepted, r.GetName())
	return &metav1.Volume{Name: r.GetName(), Salvage: 1}, nil
}

func TestSalvageAndAccept(t *testing.T) {
	s := &salvageServer{}
	address := metatest.Serve(t, s)
	for _, step := range []struct {
		line, out, err string
	}{
		{"cluster salvage --lost 1,x", "", `"x" is not an ID`},
		{"cluster salvage --lost 1,3 --apply", "", "Chunkserver 3 is up."},
		{"cluster salvage --lost 1,2", "ashlar cluster salvage --lost 1,2 --apply", ""},
		{"cluster salvage --lost 1,2", testBackupID, ""},
		{"cluster salvage --lost 1,2 -o json", `"applied": false`, ""},
		{"cluster salvage --lost 1,2 --apply", "1 of 2 copysets are salvaged", ""},
		{"volume accept", "", "NAME is missing"},
		{"volume accept db --all", "", "either"},
		{"volume accept --all", "fsck", "still being salvaged"},
		{"volume accept a b", "volume b accepted", ""},
	} {
		out, err := runLine(t, append(strings.Fields(step.line), "--meta", address)...)
		if !strings.Contains(out, step.out) || (err == nil) != (step.err == "") || err != nil && !strings.Contains(err.Error(), step.err) {
			t.Errorf("%s: %v\n%s", step.line, err, out)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.requests) != 2 || !slices.Equal(s.requests[1].GetWithoutSurvivor(), []uint64{8}) || !slices.Equal(s.accepted, []string{"db", "a", "b"}) {
		t.Errorf("salvages %v, accepted %v", s.requests, s.accepted)
	}
}
