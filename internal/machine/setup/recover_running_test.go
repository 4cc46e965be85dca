package setup

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestClusterReturnsDuringQuestion: the plan says to start the other machines first. If one starts before the administrator
// answers, the recovery changes nothing.
func TestClusterReturnsDuringQuestion(t *testing.T) {
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	r := &run{Options: &Options{Recover: &RecoverOptions{}}}
	r.Recover.Confirm = func(*RecoverySummary) error {
		r.Meta = []string{other.Listener.Addr().String()}
		return nil
	}
	err := r.confirmRecovery(t.Context(), &recoveryPlan{source: &metadataCopy{BackupInfo: &metaserver.BackupInfo{}}})
	if err == nil || !strings.Contains(err.Error(), "listens") {
		t.Errorf("the recovery continues: %v", err)
	}
}
