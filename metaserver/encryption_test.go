package metaserver_test

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

func (c *cluster) expectEncryption(when string, want bool) {
	c.t.Helper()
	time.Sleep(3 * time.Second)
	if got := must(c.Client.Trust().ShowTrust(c.t.Context(), &metav1.ShowTrustRequest{}))(c.t).GetTrust().GetEncryptData(); got != want {
		c.t.Errorf("%s, encrypt-data is %v", when, got)
	}
}

// TestEncryptionIsTheDefault: a new cluster encrypts volume data until an administrator turns that off. TestKeptClusters and
// TestKeptTwoReplicas have upgraded ones.
func TestEncryptionIsTheDefault(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 1})
		c.expectEncryption("in a new cluster", true)
		must(c.Client.Trust().SetTrust(t.Context(), &metav1.SetTrustRequest{EncryptData: new(false)}))(t)
		c.restart()
		c.expectEncryption("after it was turned off", false)
	})
}
