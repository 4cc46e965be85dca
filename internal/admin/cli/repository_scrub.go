package cli

import (
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// repositoryScrubOut is the scrub of a repository in JSON.
type repositoryScrubOut struct {
	Days           uint32 `json:"days"`
	Percent        uint32 `json:"percent"`
	FinishedUnixMs int64  `json:"finished_unix_ms"`
	DamagedBackups uint64 `json:"damaged_backups"`
	Error          string `json:"error"`
}

// noteScrubCost says what the scrub of an S3 repository downloads, because that can be most of a cloud provider's bill.
func (inv *invocation) noteScrubCost(r *metav1.Repository) {
	days := r.GetScrub().GetDays()
	if days == 0 || !strings.HasPrefix(r.GetUrl(), "s3://") {
		return
	}
	inv.Err.Note("\nA scrub downloads and checks all data of this cluster's backups every %d days.\n"+
		"A cloud provider may charge more for that than for the storage.\n"+
		"To change the period (0 turns the scrub off): ashlar repository update %s --scrub-days N", days, r.GetName())
}

// scrubFlags are the flags of "repository update" that concern damage.
type scrubFlags struct {
	days   uint32
	accept bool
}

func (f *scrubFlags) add(c *cobra.Command) {
	c.Flags().Uint32Var(&f.days, "scrub-days", 0, "download and check all data once in `N` days, at first 30; 0 turns that off")
	c.Flags().BoolVar(&f.accept, "accept-damage", false, "keep the backups that are now marked as damaged, and end their alarm")
}

func (f *scrubFlags) fill(c *cobra.Command, q *metav1.UpdateRepositoryRequest) {
	q.AcceptDamage = f.accept
	if c.Flag("scrub-days").Changed {
		q.ScrubDays = &f.days
	}
}
