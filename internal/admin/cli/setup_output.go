package cli

import (
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/admin/console"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// setupOut is the result of "setup" in JSON.
type setupOut struct {
	// Outcome is created, joined, recovered, moved, reset or unchanged.
	Outcome            string   `json:"outcome"`
	Changed            bool     `json:"changed"`
	ClusterID          string   `json:"cluster_id"`
	Name               string   `json:"name"`
	Zone               string   `json:"zone"`
	Address            string   `json:"address"`
	Roles              []string `json:"roles"`
	Portals            []string `json:"portals"`
	Unannounced        bool     `json:"unannounced,omitempty"`
	Disks              []string `json:"disks"`
	Redundancy         string   `json:"redundancy"`
	ConsoleURL         string   `json:"console_url"`
	ConsoleFingerprint string   `json:"console_fingerprint"`
	// The next five are set only for a new or recovered cluster.
	AdminUser         string   `json:"admin_user"`
	AdminPassword     string   `json:"admin_password"`
	JoinTokens        []string `json:"join_tokens"`
	JoinCommands      []string `json:"join_commands"`
	JoinExpiresUnixMs int64    `json:"join_expires_unix_ms"`
	// WitnessJoinCommand is set for a new cluster with the built-in etcd.
	WitnessJoinCommand string `json:"witness_join_command,omitempty"`
	// RecoveryKeyFile is set if that file was written. MetadataUnixMs is the time of the metadata that a recovery has restored.
	RecoveryKeyFile string   `json:"recovery_key_file,omitempty"`
	MetadataUnixMs  int64    `json:"metadata_unix_ms,omitempty"`
	Next            []string `json:"next"`
}

func newSetupOut(r *setup.Result) setupOut {
	o := setupOut{
		Outcome: string(r.Outcome), Changed: r.Outcome != setup.Unchanged, ClusterID: hex.EncodeToString(r.ClusterID), Roles: []string{},
		Portals: orEmpty(r.Portals), Disks: []string{}, Redundancy: r.Redundancy, ConsoleURL: r.ConsoleURL,
		AdminPassword: r.Password, JoinTokens: []string{}, JoinCommands: []string{}, Next: orEmpty(r.Next), Unannounced: r.Unannounced,
		RecoveryKeyFile: r.RecoveryKeyFile, WitnessJoinCommand: r.WitnessCommand,
	}
	if !r.MetadataTime.IsZero() {
		o.MetadataUnixMs = r.MetadataTime.UnixMilli()
	}
	if cfg := r.Config; cfg != nil {
		o.Name = cfg.Name
		o.Zone = cfg.Zone
		o.Address = cfg.Address
		o.Roles = cfg.Roles
		o.ConsoleFingerprint = consoleFingerprint(cfg)
		for _, d := range cfg.Disks {
			o.Disks = append(o.Disks, d.Dir)
		}
	}
	if r.Password != "" {
		o.AdminUser = setup.AdminUser
	}
	for _, v := range r.Invitations {
		o.JoinTokens = append(o.JoinTokens, v.Token)
		o.JoinCommands = append(o.JoinCommands, v.Command)
		o.JoinExpiresUnixMs = v.ExpiresUnixMs
	}
	return o
}

// consoleFingerprint returns "" unless the machine's console has a self-signed certificate.
func consoleFingerprint(cfg *machine.Config) string {
	if !cfg.Has(trust.Metaserver) || cfg.Overrides["console"]["tls-cert"] != nil {
		return ""
	}
	fingerprint, _ := console.StoredFingerprint(cfg.ConsoleDir()) // the console may never have run
	return fingerprint
}

// setupHeadlines has the first line of the output for each outcome.
var setupHeadlines = map[setup.Outcome]string{
	setup.Created:      "The cluster is ready.",
	setup.Joined:       "This machine has joined the cluster.",
	setup.Recovered:    "The cluster is recovered.",
	setup.Moved:        "The addresses are changed.",
	setup.Adopted:      "The service now runs this machine's daemons.",
	setup.SwitchedEtcd: "This machine now uses the built-in etcd.",
	setup.Unchanged:    "This machine is already set up. Nothing was changed.",
	setup.WasReset:     "This machine is no longer set up.",
}

func (inv *invocation) printSetup(r *setup.Result) error {
	o := newSetupOut(r)
	return inv.Print(o, setupTable(r, o))
}

// setupTable returns the function that writes a result as text.
func setupTable(r *setup.Result, o setupOut) func(io.Writer) {
	return func(w io.Writer) {
		if r.Config == nil && !o.Changed {
			writeRow(w, "This machine is not set up. Nothing was changed.")
			return
		}
		writeRow(w, setupHeadlines[r.Outcome])
		if r.Config != nil {
			o.writeMachine(w)
		}
		writeKeyAdvice(w, r)
		if len(o.JoinCommands) > 0 && r.Outcome == setup.Recovered {
			fmt.Fprint(w, "\nThe volumes need the disks of the other machines. Run each of these commands as\n"+
				"root on the machine that it names. It finds the disks and keeps their data.\n"+
				"After an hour, \"ashlar machine token\" prints a new token.\n")
		} else if len(o.JoinCommands) > 0 {
			fmt.Fprintf(w, "\nRun one of these commands as root on each of the next two machines. It asks for\n"+
				"the disks, unless you add --disk. Each works once, until %s;\n\"ashlar machine token\" prints another.\n", utcTime(o.JoinExpiresUnixMs))
		}
		for _, command := range o.JoinCommands {
			writeRow(w)
			writeRow(w, "  "+command)
		}
		if o.WitnessJoinCommand != "" {
			fmt.Fprint(w, "\nIf only two machines have disks, run this command on a small third one instead.\n"+
				"It becomes a witness, which lets you choose two replicas. Three are safer.\n\n")
			writeRow(w, "  "+o.WitnessJoinCommand)
		}
		for _, line := range o.Next {
			if !strings.HasPrefix(line, " ") {
				writeRow(w)
			}
			writeRow(w, line)
		}
	}
}

// writeKeyAdvice says what to do with the recovery key file, if one was written.
func writeKeyAdvice(w io.Writer, r *setup.Result) {
	if r.RecoveryKeyFile == "" {
		return
	}
	fmt.Fprintf(w, "\nCopy the recovery key %s to a safe place\noutside the cluster. ", r.RecoveryKeyFile)
	if r.KeyOpensDisks {
		fmt.Fprint(w, "If all system disks are lost, only this file opens the\nencrypted disks: without it, ALL DATA IS LOST.\n")
	} else {
		fmt.Fprint(w, "If all system disks are lost, only this file brings back\nthe CHAP secrets, passwords and keys of repositories. The volumes do not need it.\n")
	}
	writeRow(w, "Then check your copy: ashlar metadata recovery-key --verify FILE")
	if r.KeyReplaced {
		writeRow(w, "The key is new, and so is the certificate authority. Earlier key files are void.")
	}
}

func (o *setupOut) writeMachine(w io.Writer) {
	writeRow(w)
	writeField(w, "Machine", fmt.Sprintf("%s at %s, in the zone %s", o.Name, o.Address, o.Zone))
	writeField(w, "Disks", format.List(o.Disks))
	if o.MetadataUnixMs != 0 {
		writeField(w, "Metadata", "as of "+time.UnixMilli(o.MetadataUnixMs).Local().Format(time.DateTime))
	}
	portals := format.List(o.Portals)
	if o.Unannounced {
		portals += " (not announced)"
	}
	writeField(w, "Portals", portals)
	for _, field := range [][2]string{{"Redundancy", o.Redundancy}, {"Console", o.ConsoleURL}, {"Fingerprint", o.ConsoleFingerprint}, {"User", o.AdminUser}} {
		if field[1] != "" {
			writeField(w, field[0], field[1])
		}
	}
	if o.AdminPassword != "" {
		writeField(w, "Password", o.AdminPassword+" (shown only once)")
	}
}
