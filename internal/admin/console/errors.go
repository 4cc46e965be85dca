package console

import (
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// formAdvice says how to set each field in the console.
var formAdvice = map[action.Field]string{
	action.BackupCluster:    "Enter the id of one in the form",
	action.Confirmed:        "Otherwise, choose “Continue anyway”",
	action.DeleteBackups:    "choose “Also delete backups” and type the volume name in the form",
	action.DeleteSnapshots:  "type the volume name in the form",
	action.EraseDrive:       "use the command line with --erase",
	action.ExistingPrefix:   "choose “The prefix may be in use”",
	action.ForceDeletePool:  "type the pool name in the form",
	action.ForceDrain:       "choose “Drain it even if no other machine can take over its etcd member”",
	action.ForceMaintenance: "choose “Start the maintenance anyway”",
	action.ForceReuse:       "choose “Reuse the LUN”",
	action.ForceSetPool:     "type the pool name in the form",
	action.ForceShutdown:    "choose “Shut down although hosts may be logged in”",
	action.KeepBackups:      "keep more backups",
	action.KeepSnapshots:    "keep more snapshots",
	action.LongSecrets:      "ashlar target allow --long-secrets",
	action.ReplaceUser:      "choose “New token” in the user's row",
	action.RollbackAttached: "choose “Hosts may stay logged in”",
	action.Shared:           "choose “Share the volume”",
}

// advises reports whether an error advises to set one of the fields.
func advises(err error, fields ...action.Field) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		a, _ := detail.(*metav1.Advice)
		return slices.Contains(fields, action.Field(a.GetField()))
	})
}

// sentence returns an error as a sentence. Where the metaserver has marked advice about a command-line flag, the
// sentence has the advice for the console instead.
func sentence(err error) string {
	if status.Code(err) == codes.Unimplemented {
		return "This is not available, because the active metaserver runs an older release."
	}
	text := forConsole(status.Convert(withAdvice(err, formAdvice)).Message())
	return format.Capital(strings.TrimSuffix(text, ".")) + "."
}

// withAdvice rewords the advice about command-line flags in an error, which may be nil.
func withAdvice(err error, words map[action.Field]string) error {
	st, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	p := st.Proto()
	for _, detail := range st.Details() {
		a, _ := detail.(*metav1.Advice)
		if text := words[action.Field(a.GetField())]; text != "" && a.GetText() != "" {
			p.Message = strings.ReplaceAll(p.GetMessage(), a.GetText(), text)
		}
	}
	return status.ErrorProto(p)
}
