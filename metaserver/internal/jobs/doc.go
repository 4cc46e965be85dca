// Package jobs distributes work to workers. It stores the repositories and the jobs, and tracks workers and their claims.
//
// The package does not know what a backup or a restore is. Each kind of job is registered as a Kind, whose functions
// the Engine calls:
//
//	Start ─► wait for the keys ─► Prepare ─► plan each part ─► slices ─► finish each part ─► End ─► Close
//	                                         └────────── Spec is called for each claim ──┘
//
// A job that fails or is canceled skips to End. Administrators see a job as ended only after Close.
//
// The tables are:
//
//	repository/NAME            a repository, with its secrets sealed
//	ownership/ID               this cluster's right to write to the repository with that id; see ownership.go
//	job/ID                     a job that is not closed
//	jobstep/ID/PART/plan       the plan of a part
//	jobstep/ID/PART/slice/N    the result of a slice
//	jobstep/ID/PART/result     the result of a part
//	jobstep/ID/damaged-STEP    a step that has found damage
//	jobended/ID                the summary of a closed job
//	worker/NAME                a worker, so that one that is down is still listed after a failover
//	ids/jobs                   the next job id, and the last backup id
//
// Claims and questions are in memory only. The section "Workers and jobs" of metaserver/DESIGN.md has the invariants.
package jobs
