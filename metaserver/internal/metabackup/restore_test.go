package metabackup

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
)

// TestBeginRestoreNeedsTheOldID: a restore that cannot read the id of the empty cluster deletes nothing. A later attempt could
// not tell the other metaservers which cluster it replaces.
func TestBeginRestoreNeedsTheOldID(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := storetest.NewTerm(t, testetcd.New(t, "10.0.0.250:2379").Client())
		var b metastore.Batch
		b.Put(clusterTable, "id", "not an id")
		if err := s.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}

		if err := BeginRestore(t.Context(), s, Header{Cluster: "01", Level: int(s.Level())}); err == nil {
			t.Error("the restore has begun")
		}
		if begun, err := RestoreInterrupted(t.Context(), s); begun || err != nil {
			t.Errorf("the restore has changed etcd: %t, %v", begun, err)
		}
	})
}
