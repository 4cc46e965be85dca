package metaserver_test

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs/jobstest"
)

// TestMetricNames: a new cluster hides the names of volumes, and one with old metadata shows them. Both have the ids.
func TestMetricNames(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		ctx := t.Context()
		var repositories jobstest.Repositories
		t.Cleanup(jobstest.Start(ctx, c.Client.Node(), "w", repositories.Do))
		must(c.Admin.AddRepository(ctx, offsiteRequest()))(t)
		must(c.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "payroll", Size: 1 << 20}))(t)
		must(c.Admin.CreateBackup(ctx, &metav1.CreateBackupRequest{Volumes: []string{"payroll"}}))(t)
		expect := func(volume string) {
			t.Helper()
			var all string
			var labels []string
			eventually(t, "the metric of the backup", func() bool {
				families := must(c.meta.Metrics().Gather())(t)
				all = fmt.Sprint(families)
				for _, f := range families {
					if f.GetName() != "ashlar_metaserver_backup_last_timestamp_seconds" {
						continue
					}
					for _, l := range f.GetMetric()[0].GetLabel() {
						labels = append(labels, l.GetName()+"="+l.GetValue())
					}
				}
				return len(labels) > 0
			})
			if got, want := strings.Join(labels, " "), "repository=offsite volume="+volume+" volume_id=1"; got != want {
				t.Errorf("the labels are %q, want %q", got, want)
			}
			eventually(t, "the space of the volume", func() bool { return len(must(c.meta.VolumeMetrics().Gather())(t)) == 3 })
			for _, f := range must(c.meta.VolumeMetrics().Gather())(t) {
				all += fmt.Sprint(f)
				if l := f.GetMetric()[0].GetLabel(); l[0].GetValue() != "default" || l[1].GetValue() != volume || l[2].GetValue() != "1" {
					t.Errorf("%s has the labels %v", f.GetName(), l)
				}
			}
			if volume != "payroll" && strings.Contains(all, "payroll") {
				t.Errorf("the name is in %s", all)
			}
		}
		expect("1")

		c.meta.Stop()
		must(etcdClient(t).Delete(ctx, prefix+"setting/", clientv3.WithPrefix()))(t)
		c.meta.Start()
		expect("payroll")

		_, err := c.Client.Trust().SetTrust(ctx, &metav1.SetTrustRequest{HideMetricNames: new(true), EncryptData: new(true)})
		wantCode(t, err, codes.InvalidArgument, "make two calls")
		must(c.Client.Trust().SetTrust(ctx, &metav1.SetTrustRequest{HideMetricNames: new(true)}))(t)
		expect("1")
		c.meta.Stop()
		c.meta.Start()
		expect("1")
	})
}
