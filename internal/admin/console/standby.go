package console

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// standby is a group of standby volumes in a page.
type standby struct{ *metav1.Standby }

// Name returns the name of the first volume, which identifies the standby in addresses.
func (s standby) Name() string {
	name, _, _ := strings.Cut(s.List(), ",")
	return name
}

// List returns the volumes in the form of the command line.
func (s standby) List() string { return strings.Join(s.GetVolumes(), ",") }

// Behind reports whether the standby has yet to apply its newest backup.
func (s standby) Behind() bool { return adminapi.StandbyBehind(s.Standby) }

// Interval returns how often the other cluster should back up the volumes.
func (s standby) Interval() string { return format.Seconds(uint64(s.GetIntervalSeconds())) }

// Badge returns the standby's state.
func (s standby) Badge() badge {
	switch {
	case s.GetError() != "":
		return badge{"delayed", "warning"}
	case s.GetOverdue():
		return badge{"overdue", "warning"}
	case s.GetState() != apistate.StandbyFollowing:
		return badge{s.GetState(), "idle"}
	case s.GetJob() != 0 || s.Behind():
		return badge{Word: "updating"}
	}
	return badge{Word: "following"}
}

func (v *visit) standbys(ctx context.Context) (out []standby, err error) {
	r, err := v.admin.ListStandbys(ctx, &metav1.ListStandbysRequest{})
	for _, s := range r.GetStandbys() {
		out = append(out, standby{s})
	}
	return out, err
}

// standby returns the standby that has the volume in the field "name".
func (v *visit) standby(ctx context.Context) (standby, error) {
	all, err := v.standbys(ctx)
	if err != nil {
		return standby{}, err
	}
	if at := slices.IndexFunc(all, func(s standby) bool { return slices.Contains(s.GetVolumes(), v.Field("name")) }); at >= 0 {
		return all[at], nil
	}
	return standby{}, status.Error(codes.NotFound, "no standby has a volume with this name")
}

func standbyPage(ctx context.Context, v *visit) (data, error) {
	all, err := v.standbys(ctx)
	if err != nil {
		return nil, err
	}
	repositories, err := v.repositories(ctx)
	return data{"Standbys": paged(v, all), "Repositories": repositories}, err
}

func createStandby(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.CreateStandby(ctx, &metav1.CreateStandbyRequest{
		Volumes: strings.Fields(strings.ReplaceAll(v.Field("volumes"), ",", " ")), Repository: v.Field("repository"), Cluster: v.Field("cluster"),
		Pool: v.Field("pool"), ReplaceLocal: v.r.PostForm.Get("replace-local") != "",
	})
	return "/standby?done=standby-created", err
}

// standbyStepPage is the form that tests or promotes a standby.
func standbyStepPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.standby(ctx)
	return data{"Standby": s}, err
}

func testStandby(ctx context.Context, v *visit) (string, error) {
	s, err := v.standby(ctx)
	if err != nil {
		return "", err
	}
	_, err = v.admin.TestStandby(ctx, &metav1.TestStandbyRequest{Volumes: s.GetVolumes(), Suffix: v.Field("suffix")})
	return address("/volumes", "find", v.Field("suffix"), "done", "standby-tested"), err
}

func promoteStandby(ctx context.Context, v *visit) (string, error) {
	s, err := v.standby(ctx)
	if err != nil {
		return "", err
	}
	if v.r.PostForm.Get("typed") != s.Name() {
		return "", fmt.Errorf("nothing was changed: to confirm, type %s", s.Name())
	}
	_, err = v.admin.PromoteStandby(ctx, &metav1.PromoteStandbyRequest{Volumes: s.GetVolumes()})
	return "/volumes?done=promoted", err
}

func (v *visit) standbyRemoval(ctx context.Context) (*removal, error) {
	s, err := v.standby(ctx)
	return &removal{s, "Delete standby " + s.List(), s.Name(), "/standby", func(ctx context.Context) (string, error) {
		_, err := v.admin.DeleteStandby(ctx, &metav1.DeleteStandbyRequest{Volumes: s.GetVolumes(), WithSnapshots: v.r.PostForm.Get("with-snapshots") != ""})
		return "/standby?done=standby-deleted", err
	}}, err
}
