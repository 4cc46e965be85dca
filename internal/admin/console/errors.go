package console

import (
	"strings"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/advice"
)

// formAdvice says how to set each field in the console.
var formAdvice = map[advice.Field]string{
	advice.BackupCluster:    "Enter the id of one in the form",
	advice.DeleteBackups:    "choose “Also delete backups” and type the volume name in the form",
	advice.DeleteSnapshots:  "type the volume name in the form",
	advice.ForceDeletePool:  "type the pool name in the form",
	advice.ForceDrain:       "choose “Drain it even if no other machine can take over its etcd member”",
	advice.ForceMaintenance: "choose “Start the maintenance anyway”",
	advice.ForceSetPool:     "type the pool name in the form",
	advice.ForceShutdown:    "choose “Shut down although hosts may be logged in”",
	advice.KeepBackups:      "enter a backup retention that keeps them",
	advice.KeepSnapshots:    "enter a retention that keeps them",
	advice.LongSecrets:      "ashlar target allow --long-secrets",
	advice.ReplaceUser:      "choose “New token” in the user's row",
	advice.RollbackAttached: "choose “Hosts may stay logged in”",
}

// sentence returns an error as a sentence. Where the metaserver has marked advice about a command-line flag, the
// sentence has the advice for the console instead.
func sentence(err error) string {
	if older(err) {
		return "This is not available, because the active metaserver runs an older release."
	}
	st := status.Convert(err)
	text := st.Message()
	for _, detail := range st.Details() {
		a, _ := detail.(*metav1.Advice)
		words, known := formAdvice[advice.Field(a.GetField())]
		if known && a.GetText() != "" {
			text = strings.ReplaceAll(text, a.GetText(), words)
		}
	}
	return capital(strings.TrimSuffix(text, ".")) + "."
}
