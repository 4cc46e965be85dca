package console

import (
	"context"
	"mime"
	"net/http"
	"time"

	"github.com/ashlar-storage/ashlar/internal/admin/report"
)

// reportTimeout limits the download of a report. Collecting it takes two minutes at most.
const reportTimeout = 5 * time.Minute

func reportPage(ctx context.Context, v *visit) (data, error) {
	_, err := v.status(ctx)
	return data{}, err
}

// download is a response that becomes an attachment with its first byte. Until then it can still be a page with an error.
type download struct {
	w                 http.ResponseWriter
	name, contentType string
	began             bool
}

func (d *download) Write(p []byte) (int, error) {
	if !d.began {
		d.began = true
		d.w.Header().Set("Content-Type", d.contentType)
		d.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": d.name}))
	}
	return d.w.Write(p)
}

// sendReport streams the archive of "ashlar cluster report".
func sendReport(ctx context.Context, v *visit) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_ = http.NewResponseController(v.w).SetWriteDeadline(time.Now().Add(reportTimeout)) // otherwise the server's own timeout applies
	d := &download{w: v.w, name: report.FileName(time.Now()), contentType: "application/gzip"}
	_, err := report.Write(ctx, d, report.Options{Admin: v.admin, Trust: v.trust})
	if err != nil && d.began {
		panic(http.ErrAbortHandler) // the browser must not keep a truncated archive as a complete one
	}
	return err
}
