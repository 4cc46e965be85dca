package scenario

import (
	"fmt"
	"testing"
)

// TestPurgeUnrecordedVolume runs the remedy for a volume that restored metadata lacks, and that nobody wants back.
func TestPurgeUnrecordedVolume(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.DropDescriptions.Store(true)
		r.run("volume create kept --size 4MiB")
		r.script.Must("write kept one")
		r.run("metadata backup $DIR/before")
		r.run("volume create unwanted --size 4MiB")
		r.script.Must("write unwanted two")
		purge := fmt.Sprint("volume purge ", r.shown("unwanted").GetId())

		r.loseUndescribed("before")
		r.awaitBack("kept")
		says(t, r.AwaitAlarm("volume-unrecorded", waitMax).GetRemedy(), "ashlar volume purge ID")
		r.run("%s", purge)
		r.healthy()
		r.script.Must("verify kept one")
	})
}
