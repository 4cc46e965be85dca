package console

import (
	"net/http"
	"net/http/httptest"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestLabels(t *testing.T) {
	f := newFake(t)
	const labeled = `id: 1 name: "pvc-1" labels { key: "claim" value: "Orders" }`
	f.reply("ListVolumes", `volumes {`+labeled+`} volumes { id: 2 name: "web" }`)
	f.reply("ShowVolume", labeled)
	f.see("/volumes?find=order", "", "pvc-1 claim=Orders", "!web")
	f.see("/volumes?find=claim%3DOrders", "", "pvc-1", "!web")
	f.called("ListVolumes", "limit: 1000 ids: 1") // only what the page shows is fetched in full
	f.see("/volumes?find=claim%3DOrd", "", "No volumes match")
	f.called("ListVolumes", "limit: 1000 brief: true")
	f.see("/volumes?find=!claim", "", "web", "!pvc-1")
	f.see("/volume?name=pvc-1", "do=label&key=team&value=shop", "Labels saved", "claim=Orders")
	f.called("LabelVolume", `name: "pvc-1" set { key: "team" value: "shop" }`)
	f.see("/volume?name=pvc-1", "do=unlabel&removed=claim", "Labels saved")
	f.called("LabelVolume", `name: "pvc-1" remove: "claim"`)
}

func TestCreateLimitedUser(t *testing.T) {
	f := newFake(t)
	const form = "do=create&user=k8s&role=operator&days=0&prefix=k8s-&quota=1G"
	f.reply("CreateUser", `invitation: "new-token"`)
	f.reply("ListUsers", `users { name: "k8s" prefix: "k8s-" quota: 1073741824 }`)
	f.see("/users", form, "new-token", "volumes that begin with k8s-")
	f.called("CreateUser", `name: "k8s" role: "operator" prefix: "k8s-" quota: 1073741824`)
}

// TestLimitedVisitorHasNoClusterCharts: the console collects the history with its own credentials.
func TestLimitedVisitorHasNoClusterCharts(t *testing.T) {
	v := &visit{c: newFake(t).c, User: &metav1.User{Prefix: "t-"}, r: httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)}
	for kind, shown := range map[string]bool{"volume": true, "cluster": false, "gateway": false, "disk": false} {
		if got := v.charts(kind, 1).Charts; (len(got) > 0) != shown {
			t.Errorf("%s: %d charts", kind, len(got))
		}
	}
}
