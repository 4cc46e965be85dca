package console

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// pageTimeout limits the calls that render a page, and actionTimeout those of an action.
	pageTimeout, actionTimeout = 6 * time.Second, time.Minute
	// formMax limits the size of a form in bytes, and publicFormMax that of a form read without authentication.
	formMax, publicFormMax = 64 << 10, 8 << 10
	// rowsMax is the number of table rows per page.
	rowsMax = 100
)

// page describes one page of the console.
type page struct {
	// name is the name of the template.
	name string
	// show fetches the data for the template.
	show    func(context.Context, *visit) (data, error)
	actions actions
	// download replaces actions on a page whose form returns a file. If it returns an error, it has sent nothing.
	download func(context.Context, *visit) error
	// public pages need neither a user nor a metaserver.
	public bool
	// slow pages may have to read a backup repository, so show is limited by actionTimeout.
	slow bool
}

// data holds the values for a template.
type data map[string]any

// actions are the form handlers of a page, keyed by the form field "do". A handler returns the URL to redirect to, or
// "" to render the page directly.
type actions map[string]func(context.Context, *visit) (string, error)

// visit is one request for a page. Templates see the exported fields and methods.
type visit struct {
	c     *Console
	w     http.ResponseWriter
	r     *http.Request
	admin metav1.AdminClient
	trust metav1.TrustClient
	scrub chunkv1.ScrubClient
	// health is nil until status is called.
	health *metav1.ClusterStatusReply
	// disksByID is the cache of knownDisk.
	disksByID map[string]disk
	// diskList is nil until listDisks is called.
	diskList *metav1.ListDisksReply
	// addition is the last reply to the action that adds a disk, or nil.
	addition *metav1.AddDiskReply
	// scan is the reply to the action that scans another SAN, or nil.
	scan *metav1.ScanLunsReply
	// leftOver says for each volume id why an action on several has not changed it. It is nil for other actions.
	leftOver map[uint64]string
	// shownVolume is the volume that the page is about, or nil.
	shownVolume *metav1.Volume
	// repeated means that the posted form has taken effect before. downloads means that the page's form returns a file.
	repeated, downloads bool

	Page string
	// User has no name if the visitor is not signed in.
	User *metav1.User
	Data data
	// Error explains why an action failed or why the page cannot be shown.
	Error string
	// AskDelete means that a schedule was refused because it would delete snapshots or backups.
	AskDelete bool
	// Token is a token that the action has created.
	Token string
	// Warnings come from an action that has succeeded.
	Warnings []string
	// Started is the page that follows the warnings of an action that has started fills.
	Started string
}

// Field returns a form or query value. Templates use it to refill a rejected form.
func (v *visit) Field(name string) string { return strings.TrimSpace(v.r.Form.Get(name)) }

// Done returns the success message of the action that redirected to this page.
func (v *visit) Done() string { return successMessages[v.r.Form.Get("done")] }

// Changes reports whether the visitor's role may change volumes. The metaserver still authorizes every change.
func (v *visit) Changes() bool { return v.User.GetRole() != "viewer" }

// Limited reports whether the visitor is limited to the volumes with a prefix.
func (v *visit) Limited() bool { return v.User.GetPrefix() != "" }

// Administers reports whether the visitor's role may change pools and remove daemons.
func (v *visit) Administers() bool { return v.Changes() && v.User.GetRole() != "operator" }

// May reports whether the visitor may make a call of the service Admin or Trust. The status must have been fetched, because a
// visitor without a token has fewer rights once the cluster has a certificate authority. It is false for a limited
// visitor, so the forms that such a visitor may use depend on Changes instead.
func (v *visit) May(call string) bool {
	right := cmp.Or(trust.Method("/"+metav1.Admin_ServiceDesc.ServiceName+"/"+call, nil), trust.Method("/"+metav1.Trust_ServiceDesc.ServiceName+"/"+call, nil))
	if v.User.GetName() == "" {
		return !right.Always || v.health.GetAccess() == "open" || slices.Contains(v.c.o.LoopbackCalls, call)
	}
	rank, err := trust.ParseRank(v.User.GetRole())
	return err == nil && rank >= right.Least && !v.Limited()
}

// With returns the URL of this page with one query parameter replaced.
func (v *visit) With(name string, value any) string {
	q := v.r.URL.Query()
	q.Del("done")
	q.Set(name, text(value))
	return v.r.URL.Path + "?" + q.Encode()
}

// successMessages are shown after actions. The URL carries only the key, so a link cannot inject text into the page.
var successMessages = map[string]string{
	"created": "Volume created. Now bind it to a host.", "resized": "Volume resized. Hosts see the new size after they rescan their disks.",
	"snapshot": "Snapshot created.", "cloned": "Clone created.", "flatten": "Flatten started.", "limit": "Limits saved.",
	"reserved": "Space reserved.", "thin": "The volume is thin now.",
	"undeleted-thin": "Volume restored. It is thin now, because its reserved space is gone.",
	"rollback":       "Volume rolled back. Its previous content was saved as a new snapshot.", "delete-snapshot": "Snapshot deleted.",
	"unbind": "Host unbound.", "delete": "Volume moved to the trash.", "purge": "Volume deleted permanently.",
	"unbind-pending": "Host unbound. Some data has too few replicas, so writes that were in flight may still take effect there.",
	"undeleted":      "Volume restored.", "drain": "Drain started. Its progress is under Activity, Tasks.", "undrain": "Drain canceled.",
	"pool-created": "Pool created.", "pool-set": "Pool changed.", "pool-deleted": "Pool deleted.",
	"salvage": "Salvage started.", "accepted": "Volume accepted. Check its file system before you mount it.",
	"removed": "User removed.", "password": "Password set.", "renamed": "Volume renamed. Hosts are not affected.",
	"labeled": "Labels saved.", "move": "Move started.", "move-canceled": "Move canceled. The volume is unchanged.",
	"schedule": "Schedule saved.", "unschedule": "Schedule stopped. The snapshots are kept.",
	"target-created": "Target created. Now map volumes and allow hosts.", "target-deleted": "Target deleted.",
	"mapped": "Volume mapped. Hosts see it after they rescan their disks.", "unmapped": "Volume unmapped.",
	"allowed": "Host allowed.", "denied": "Host removed.", "host-renamed": "Host renamed.",
	"group-created": "Host group created. Now choose its volumes.", "hosts-added": "Hosts added. Now run the script on them.",
	"volumes-added":       "Volumes added. Run the script on new hosts. Connected hosts only need to rescan their disks.",
	"reservation-cleared": "Reservation cleared.",
	"reservation-pending": "Reservation cleared. Some gateways have not confirmed that yet, and may still apply the old one.",
	"revoke-pending":      "Target changed. Some data has too few replicas, so revoked writes that were in flight may still take effect there.",
	"disk-added":          "Disk added.", "gateway-removed": "Gateway removed.",
	"disk-replaced": "The new disk is in service.", "disk-kept": "Removal canceled. The disk stays in the cluster.",
	"scrub": "Scrub started.", "snapshots": "Snapshots created.", "delete-several": "Volumes moved to the trash.", "purge-several": "Volumes deleted permanently.",
	"machine-erasing": "The machine stays until its drives are erased. Remove it again then.",
	"machine-removed": "The machine is being removed. Its disks stay listed until their replicas are rebuilt.",
	"maintenance":     "Maintenance set. Stop the machine only when it is ready, and ok to stop.", "maintenance-ended": "Maintenance ended.",
	"machine-drain": "Drain started.", "finished": "Upgrade finished.", "shutdown-canceled": "The shutdown has ended.",
	"channel-added": "Channel added. Now test it.", "channel-tested": "The receiver has accepted the test message.", "channel-removed": "Channel removed.",
	"repository-created": "Repository created. To back up a volume, open it under Volumes.", "repository-added": "Repository added.",
	"repository-updated": "Repository settings saved.", "repository-removed": "Repository removed. Its backups are kept.", "prune": "Prune started.",
	"backup": "Backup started.", "verify": "Verification started.", "backup-deleted": "Backup deleted.", "job-canceled": "The job has ended.",
	"orphans-deleted": "Backups deleted.",
	"restore":         "Restore started. Hosts can use the new volumes once the job is done.",
	"standby-created": "Standby created.", "standby-deleted": "Standby deleted.", "standby-tested": "Test clones created. Delete them after the test.",
	"restored-live": "Restore started. Hosts can use the data now.", "restored-in-place": "Volume restored. Its previous content was saved as a new snapshot.",
	"moved-in": "The copy has started. Hosts can use the data once it is mapped.", "released": "Reservation released.", "fill-changed": "Fill changed.",
	"created-large":          "Volume created. It is larger than the free space of its pool, so add disks before hosts fill it. Now bind it to a host.",
	"undeleted-several":      "Volumes restored.",
	"undeleted-several-thin": "Volumes restored. Some are thin now, because their reserved space is gone.",

	"promoted": "Standby promoted. Bind the volumes that are not mapped, and schedule their backups.",
}

// identify connects the visit to the metaservers and looks up its user.
func (v *visit) identify(ctx context.Context) (context.Context, error) {
	secret := v.secret()
	ask, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	ask, conn, err := v.c.connect(ask, secret)
	if err != nil {
		return ctx, err
	}
	v.admin = metav1.NewAdminClient(conn)
	v.trust = metav1.NewTrustClient(conn)
	v.scrub = chunkv1.NewScrubClient(conn)
	if v.User, err = v.trust.ShowCaller(ask, &metav1.ShowCallerRequest{}); err != nil {
		return ctx, err
	}
	ctx, _, err = v.c.connect(ctx, secret)
	return ctx, err
}

// authenticate authenticates the visitor, and then reads the form. If it returns false, it has sent the response.
func (v *visit) authenticate(p page) (context.Context, bool) {
	ctx := v.r.Context()
	limit := int64(publicFormMax)
	if !p.public {
		if v.linked() {
			v.redirect(address("/link", "to", v.r.URL.RequestURI()))
			return ctx, false
		}
		var err error
		if ctx, err = v.identify(ctx); status.Code(err) == codes.Unauthenticated {
			v.toSignIn()
			return ctx, false
		} else if err != nil {
			v.renderError(err)
			return ctx, false
		}
		limit = formMax
	}
	v.r.Body = http.MaxBytesReader(v.w, v.r.Body, limit)
	if err := v.r.ParseForm(); err != nil {
		v.renderError(status.Error(codes.InvalidArgument, "the form or URL is malformed or too long"))
		return ctx, false
	}
	return ctx, true
}

// serve returns the handler of a page.
func (c *Console) serve(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := &visit{c: c, w: w, r: r, Page: p.name, downloads: p.download != nil}
		ctx, ok := v.authenticate(p)
		if !ok {
			return
		}
		if v.Limited() && r.URL.Path == "/" {
			v.redirect("/volumes")
			return
		}
		code := http.StatusOK
		if r.Method == http.MethodPost && p.download != nil {
			err := p.download(ctx, v)
			if err == nil {
				return
			}
			v.Error, code = sentence(err), statusOf(err)
		} else if r.Method == http.MethodPost {
			next, err := v.submit(ctx, p.actions[v.r.PostForm.Get("do")])
			if err != nil {
				v.Error, code = sentence(err), statusOf(err)
			} else if next != "" {
				v.redirect(next)
				return
			}
		}
		timeout := pageTimeout
		if p.slow {
			timeout = actionTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		show := p.show
		if v.repeated {
			show = repeatedPage
		}
		var err error
		if v.Data, err = show(ctx, v); err != nil {
			v.renderError(err)
			return
		}
		if !p.public && !v.Limited() {
			ctx, cancel := context.WithTimeout(ctx, pageTimeout)
			defer cancel()
			_, _ = v.status(ctx) // the page is useful even without the health badge
		}
		v.render(code)
	}
}

// statusOf returns the HTTP status for an error. Errors that are not gRPC statuses concern the visitor's input.
func statusOf(err error) int {
	if _, ok := status.FromError(err); !ok {
		return http.StatusBadRequest
	}
	return adminapi.HTTPStatus(err)
}

// renderError renders the error page. The error of a failed action takes precedence over err.
func (v *visit) renderError(err error) {
	code := status.Code(err)
	v.Error = cmp.Or(v.Error, sentence(err))
	v.Page = "trouble"
	v.Data = troubleOf(err)
	if view := v.c.outage.Load(); view != nil && code != codes.NotFound && !v.ShutdownStarted() {
		v.Data["Outage"] = view
	}
	if v.r.Method == http.MethodPost { // an automatic retry would replace the error with an empty form
		v.Data["Form"] = v.r.URL.RequestURI()
	}
	v.render(statusOf(err))
}

func missing(context.Context, *visit) (data, error) {
	return nil, status.Error(codes.NotFound, "page not found")
}

// rendering limits the pages that are built at the same time. Its holders wait for neither a client nor a change.
var rendering = make(chan struct{}, 32)

// build returns the page.
func (v *visit) build() (page string, err error) {
	rendering <- struct{}{}
	defer func() { <-rendering }()
	var out strings.Builder
	if err := v.c.pages[v.Page].ExecuteTemplate(&out, "layout", v); err != nil {
		return "", err
	}
	page = out.String()
	if v.Error != "" && v.r.Method == http.MethodPost {
		page, err = withRefusedForm(page, v.r.PostForm)
	}
	if !v.downloads {
		page = v.withSharedFields(page)
	}
	return v.relative(page), err
}

func (v *visit) render(code int) {
	page, err := v.build()
	if err != nil {
		http.Error(v.w, "Cannot render the page: "+err.Error(), http.StatusInternalServerError)
		return
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.WriteHeader(code)
	_, _ = io.WriteString(v.w, page) // fails only if the browser is gone
}

// rows is one page of a table.
type rows[T any] struct {
	Rows []T
	// Total counts the rows of all pages. Before and After are the URLs of the adjacent pages, or empty.
	Total         int
	Before, After string
}

// paged returns the page of a table that starts at the row given by the field "from".
func paged[T any](v *visit, all []T) rows[T] { return pagedBy(v, "from", all) }

// pagedBy is paged for the further tables of a page, which need a field of their own.
func pagedBy[T any](v *visit, field string, all []T) rows[T] {
	from, _ := strconv.Atoi(v.Field(field)) // 0 if missing or invalid
	from = min(max(from, 0), len(all))
	out := rows[T]{Rows: all[from:min(from+rowsMax, len(all))], Total: len(all)}
	if from > 0 {
		out.Before = v.With(field, max(from-rowsMax, 0))
	}
	if from+rowsMax < len(all) {
		out.After = v.With(field, from+rowsMax)
	}
	return out
}
