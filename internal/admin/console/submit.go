package console

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// The hidden fields that forms share.
const (
	// keyField is random, and new each time a page is rendered.
	keyField = "form-key"
	// volumeField has the id and the name of a volume that the form shows. It may be repeated.
	volumeField = "volume-id"
	// versionField has the state that the form shows: see version.
	versionField = "version"
)

// earlierPoll is the time between two looks at an earlier submission of a form.
const earlierPoll = 100 * time.Millisecond

var volumeForm = regexp.MustCompile(`^\d+ [!-~]+$`)

// volumeValue returns the value of volumeField.
func volumeValue(m *metav1.Volume) string { return text(m.GetId()) + " " + m.GetName() }

// submit runs the action of a form, unless the same submission has already taken effect.
func (v *visit) submit(ctx context.Context, f func(context.Context, *visit) (string, error)) (next string, err error) {
	if f == nil {
		return "", status.Error(codes.InvalidArgument, "this page has no such form")
	}
	// A second click cancels the first request, which must not stop between two of its calls.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), actionTimeout)
	defer cancel()
	if v.admin == nil || !v.r.PostForm.Has(keyField) {
		return f(ctx, v)
	}
	for _, value := range v.r.PostForm[volumeField] {
		if !volumeForm.MatchString(value) {
			return "", status.Error(codes.InvalidArgument, "the form is malformed: open the page again")
		}
		ctx = metadata.AppendToOutgoingContext(ctx, metaclient.VolumeKey, value)
	}
	name := v.requestName()
	if v.repeated, err = v.awaitEarlier(ctx, name); err != nil || v.repeated {
		return "", err
	}
	return f(metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, name), v)
}

// requestName returns the idempotency key for the calls of a submission. A form that is sent again with other entries
// gets another one.
func (v *visit) requestName() string {
	sum := sha256.Sum256([]byte(v.r.URL.RequestURI() + " " + v.r.PostForm.Encode()))
	return hex.EncodeToString(sum[:16])
}

// awaitEarlier waits until no call with a name is in progress, and reports whether one has changed something.
func (v *visit) awaitEarlier(ctx context.Context, name string) (applied bool, err error) {
	for {
		r, err := v.admin.ShowAwaited(ctx, &metav1.ShowAwaitedRequest{Request: name})
		if !r.GetRunning() {
			return r.GetApplied(), err
		}
		if err := wait.Sleep(ctx, earlierPoll); err != nil {
			return false, status.FromContextError(err).Err()
		}
	}
}

// repeatedPage replaces the page of a form that has been sent twice. It leads to the result.
func repeatedPage(ctx context.Context, v *visit) (data, error) {
	out := data{"Next": "/", "IssuesTokens": v.Page == "users" || v.Page == "machines"}
	for _, s := range v.Menu() {
		if at := slices.IndexFunc(s.Tabs, func(t tab) bool { return v.Current(t) != "" }); at >= 0 {
			out["Next"] = s.Tabs[at].URL
		}
	}
	if v.Field("name") != "" && v.r.PostForm.Has(volumeField) {
		if m, err := v.volume(ctx); err == nil {
			out["Next"] = address("/volume", "name", m.GetName())
		}
	}
	v.Page = "repeated"
	return out, nil
}
