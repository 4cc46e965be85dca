package console

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestDiskScrub(t *testing.T) {
	const page = "/charts?kind=disk&id=3"
	f := newFake(t)
	f.reply("ClusterStatus", `chunkservers {id: 3 state: CHUNKSERVER_STATE_UP} chunkservers {id: 4 state: CHUNKSERVER_STATE_DOWN}`)
	f.see(page, "", "No scrub has ended yet", "Scrub now", "ashlar chunkserver scrub 3")
	f.called("Scrub", "chunkserver: 3")
	f.see("/charts?kind=disk&id=4", "", "cannot be scrubbed", "!Scrub now")
	f.called("Scrub", "none")

	f.reply("Scrub", `running: true used: 4194304 tally {verified_blocks: 256} unrepairable {}
		ended_unix_ms: 1 last {verified_blocks: 512 damaged_blocks: 3 repaired_blocks: 2 skipped_chunks: 4}`)
	f.see(page, "do=scrub", "Scrub started", "25 %", "1 MiB verified, no damaged blocks.", "2 MiB verified, damaged blocks: 3, repaired: 2, unreadable chunks: 4.",
		"Blocks without a good copy: 1")

	f.as("viewer")
	f.see(page, "", "25 %", "!Scrub now")

	f.as("operator")
	f.reply("Scrub", status.Error(codes.Aborted, "does not answer"))
	f.see(page, "", "Last heartbeat", "The chunkserver does not answer.")
	f.see("/charts?kind=disk&id=4", "do=scrub", "The chunkserver does not answer.", "!Scrub started")
	f.called("Scrub", "chunkserver: 4 start: true")
}
