package metaserver_test

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestPasswordInEtcdURL: the metaserver works with such a URL, warns about it, and shows the password nowhere.
func TestPasswordInEtcdURL(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Etcd = []string{"http://root:hush@" + etcdAddress}
		core, logged := observer.New(zap.DebugLevel)
		d := start(t, cfg, metaserver.Options{Log: zap.New(core)})
		admin := dial(t, d.address).Admin()
		var status *metav1.ClusterStatusReply
		eventually(t, "the status lists etcd", func() bool {
			status = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
			return len(status.GetEtcd()) == 1
		})
		if all := fmt.Sprint(status, d.ExternalEtcd(), logged.All()); strings.Contains(all, "hush") {
			t.Errorf("the password appears in %s", all)
		}
		if logged.FilterMessageSnippet("in an etcd URL is ignored").Len() != 1 {
			t.Errorf("no warning in %v", logged.All())
		}
	})
}
