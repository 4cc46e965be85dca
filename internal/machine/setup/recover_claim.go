package setup

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// ClaimAdvice introduces the result of ClaimCommands. A recovery cannot tell whether it is a rehearsal, so it never claims by itself.
const ClaimAdvice = "On other hardware than before, the cluster makes no backups until it has claimed its repositories. Unless this is a rehearsal, run:"

// claimWait bounds the call of ClaimCommands.
const claimWait = 10 * time.Second

// ClaimCommands returns the command that claims each writable repository of a recovered cluster. The cluster may not know yet
// whether it needs them, and they do no harm otherwise.
func ClaimCommands(ctx context.Context, admin metav1.AdminClient) (commands []string) {
	ctx, cancel := context.WithTimeout(ctx, claimWait)
	defer cancel()
	reply, _ := admin.ListRepositories(ctx, &metav1.ListRepositoriesRequest{}) // the alarm repository-unclaimed names the command too
	for _, r := range reply.GetRepositories() {
		if !r.GetReadOnly() {
			commands = append(commands, "ashlar repository update "+quote(r.GetName())+" --claim")
		}
	}
	return commands
}

// claimLines returns the lines of Result.Next about claims.
func claimLines(ctx context.Context, admin metav1.AdminClient) (lines []string) {
	for i, command := range ClaimCommands(ctx, admin) {
		if i == 0 {
			lines = append(lines, ClaimAdvice)
		}
		lines = append(lines, "  "+command)
	}
	return lines
}
