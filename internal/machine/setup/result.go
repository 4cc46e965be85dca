package setup

import (
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine"
)

// Outcome says what a command has done.
type Outcome string

// The outcomes.
const (
	Created      Outcome = "created"
	Joined       Outcome = "joined"
	Recovered    Outcome = "recovered"
	Moved        Outcome = "moved"
	Adopted      Outcome = "adopted"
	SwitchedEtcd Outcome = "switched-etcd"
	Unchanged    Outcome = "unchanged"
	WasReset     Outcome = "reset"
)

// Result describes the machine after a command.
type Result struct {
	Outcome Outcome
	// Config is nil after a reset.
	Config    *machine.Config
	ClusterID []byte
	Portals   []string
	// Unannounced is true if the gateway serves only this machine.
	Unannounced bool
	ConsoleURL  string
	// Password is that of AdminUser. It and Invitations are set only for a new or recovered cluster.
	Password    string
	Invitations []Invitation
	// WitnessCommand lets a machine join with only the role metaserver. It is set for a new cluster with the built-in etcd.
	WitnessCommand string
	// RecoveryKeyFile is the path of that file, if it was written. KeyReplaced means that it has a new key for an old cluster.
	RecoveryKeyFile string
	KeyReplaced     bool
	// KeyOpensDisks means that the file has a disk key.
	KeyOpensDisks bool
	// MetadataTime is the time of the metadata from which the cluster was recovered, or zero.
	MetadataTime time.Time
	// Redundancy says which failures the cluster survives. It is empty if this machine cannot tell.
	Redundancy string
	// Next has sentences that say what is left to do. Lines that start with a space are commands.
	Next []string
}

// Invitation lets one further machine join.
type Invitation struct {
	Token, Command string
	ExpiresUnixMs  int64
}

func (r *run) newResult(cfg *machine.Config, outcome Outcome) *Result {
	result := &Result{
		Outcome: outcome, Config: cfg, ClusterID: identity(cfg).State().GetClusterId(), Portals: portals(cfg), ConsoleURL: cfg.ConsoleURL(),
		Unannounced: !announced(cfg),
	}
	switch {
	case !running(cfg):
		result.Next = []string{"The service is not running. Start it:", "  " + r.service.StartCommand()}
	case !r.service.Systemd && (outcome == Joined || outcome == Recovered):
		result.Next = []string{"This machine has no systemd with the unit ashlar.service. Make it run this command at every boot:", "  " + r.service.StartCommand()}
	}
	return result
}
