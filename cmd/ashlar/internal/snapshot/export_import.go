package snapshot

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// shellWord matches an argument that a shell takes literally.
var shellWord = regexp.MustCompile(`^[\w./@:+-]+$`)

// noteImport prints the command that imports the export as the same disk. A raw image records neither its format nor its block size.
func (x *exporter) noteImport(ctx context.Context) {
	from := x.out.File
	if from == "-" {
		from = fmt.Sprint("- --size ", x.m.GetSize())
	} else if !shellWord.MatchString(from) {
		from = "'" + strings.ReplaceAll(from, "'", `'\''`) + "'"
	}
	ctx, cancel := context.WithTimeout(ctx, progressEvery) // the export is complete, and does not wait long for a hint
	defer cancel()
	block := "BLOCK-SIZE-OF-THE-VOLUME"
	if v, err := x.s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: x.m.GetVolume()}); err == nil && v.GetId() == x.m.GetVolumeId() {
		block = fmt.Sprint(v.GetLogicalBlock())
	}
	x.s.Err.Note("To import it: ashlar volume create %.50s-copy --from %s --format raw --block-size %s", x.m.GetVolume(), from, block)
}
