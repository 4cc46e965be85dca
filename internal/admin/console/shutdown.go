package console

import (
	"context"
	"errors"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// shutdownHostsMax limits the hosts that the confirmation names.
const shutdownHostsMax = 20

// shutdownPage asks for the confirmation of a shutdown, or follows one. The field "started" marks the page that stays
// open while the cluster is down, so that it never turns into the form again.
func shutdownPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	out := data{"Shutdown": s.GetShutdown(), "Follow": s.GetShutdown() != nil || v.ShutdownStarted()}
	if s.GetShutdown() != nil || v.ShutdownStarted() || !v.May("ShutdownCluster") {
		return out, nil
	}
	plan, err := v.admin.ShutdownCluster(ctx, &metav1.ShutdownClusterRequest{Check: true, Force: true})
	if err != nil {
		return nil, err
	}
	hosts := plan.GetHosts()
	out["Plan"] = plan
	out["Hosts"] = hosts[:min(len(hosts), shutdownHostsMax)]
	out["MoreHosts"] = max(len(hosts)-shutdownHostsMax, 0)
	out["Force"] = len(hosts) > 0
	if len(hosts) == 0 { // without force, the check also fails if a gateway cannot say who is logged in
		_, err = v.admin.ShutdownCluster(ctx, &metav1.ShutdownClusterRequest{Check: true})
		out["Force"] = err != nil
	}
	return out, nil
}

// ShutdownStarted reports whether this is the page to which a shutdown has led.
func (v *visit) ShutdownStarted() bool {
	return v.r.URL.Path == "/shutdown" && v.r.URL.Query().Has("started")
}

// shutDown redirects, so that reloading the last page after the next start cannot shut the cluster down again.
func shutDown(ctx context.Context, v *visit) (string, error) {
	if v.r.PostForm.Get("typed") != "shut down" {
		return "", errors.New("nothing was changed: to confirm, type “shut down”")
	}
	_, err := v.admin.ShutdownCluster(ctx, &metav1.ShutdownClusterRequest{Force: v.Checked("force", "yes")})
	return "/shutdown?started=yes", err
}

func cancelShutdown(ctx context.Context, v *visit) (string, error) {
	_, err := v.admin.ShutdownCluster(ctx, &metav1.ShutdownClusterRequest{Cancel: true})
	return "/machines?done=shutdown-canceled", err
}
